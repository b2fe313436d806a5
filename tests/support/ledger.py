"""The ledger of the manual, and variants of it."""

from pathlib import Path

LEDGER = Path(__file__).parents[2] / "docs/examples/ledger.yaml"


def write_ledger(directory: Path, old: str = "", new: str = "") -> Path:
    """Save a copy of the ledger in which `old` is replaced."""
    text = LEDGER.read_text()
    assert old in text
    path = directory / LEDGER.name
    path.write_text(text.replace(old, new))
    return path


def write_split_ledger(directory: Path, sleep: str) -> Path:
    """Save a ledger with two transactions. The SQL expression `sleep` keeps the clients between the two."""
    return write_ledger(directory, "  UPDATE", f"  COMMIT;\n  SELECT {sleep};\n  UPDATE")
