"""Replaces the generated parts of a page of the documentation, and leaves the text around them alone."""

_END = "<!-- end -->"


def replace_part(text: str, mark: str, content: str) -> str:
    """Return the text with `content` between the lines `<!-- MARK -->` and `<!-- end -->`.

    If the text lacks these lines, they are added at its end.
    """
    begin = f"<!-- {mark} -->"
    before, _, rest = text.partition(begin)
    after = rest.partition(_END)[2] or "\n"
    return f"{before}{begin}\n\n{content}\n{_END}{after}"
