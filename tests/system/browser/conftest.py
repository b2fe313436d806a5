"""Opens pages in the host's Chromium. A console error or a request for anything but a page fails the test."""

import contextlib
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from axe_playwright_python.sync_playwright import Axe
from playwright.sync_api import Browser, Page, Request, expect, sync_playwright

from tests.support.host_capabilities import lacks

PATIENCE_MS = 60_000
WIDTHS = (360, 1280, 1920)

# Chromium's own background services must not reach the network either.
ONLY_LOOPBACK = "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost"


@pytest.fixture(scope="module")
def browser() -> Iterator[Browser]:
    """Playwright keeps an event loop running in this thread, so tests start `acked` as a process."""
    if why := lacks("chromium"):
        pytest.skip(why)
    chromium = shutil.which("chromium")
    expect.set_options(timeout=PATIENCE_MS)
    with sync_playwright() as playwright:
        launched = playwright.chromium.launch(executable_path=chromium, args=["--disable-gpu", ONLY_LOOPBACK])
        with contextlib.closing(launched):
            yield launched


@pytest.fixture
def visit(browser: Browser) -> Iterator[Callable[..., Page]]:
    """Return `visit(file or address, width=1280, **options of Playwright's context)`."""
    problems: list[str] = []

    def requested(request: Request) -> None:
        local = urlsplit(request.url).hostname in (None, "127.0.0.1", "localhost")
        if not (local and request.is_navigation_request()):
            problems.append(f"request: {request.url}")

    def visit(where: Path | str, *, width: int = 1280, **options: object) -> Page:
        context = contexts.enter_context(
            browser.new_context(viewport={"width": width, "height": 900}, **options)
        )
        context.set_default_timeout(PATIENCE_MS)
        page = context.new_page()
        page.on("request", requested)
        page.on("pageerror", lambda error: problems.append(f"exception: {error}"))
        page.on("console", lambda line: line.type == "error" and problems.append(f"console: {line.text}"))
        page.on("dialog", lambda dialog: (problems.append(f"dialog: {dialog.message}"), dialog.dismiss()))
        page.goto(where.resolve().as_uri() if isinstance(where, Path) else where)
        return page

    with contextlib.ExitStack() as contexts:
        yield visit
    assert problems == []


@pytest.fixture
def audit() -> Callable[[Page], None]:
    """Return a function that asserts that a page fits each width, and that axe-core finds nothing in it."""

    def audit(page: Page) -> None:
        for width, scheme in zip(WIDTHS, ("light", "dark", None), strict=True):
            page.set_viewport_size({"width": width, "height": 900})
            page.emulate_media(color_scheme=scheme)
            page.evaluate("new Promise(done => requestAnimationFrame(() => requestAnimationFrame(done)))")
            assert page.evaluate("document.documentElement.scrollWidth") <= width
            if scheme:
                results = Axe().run(page)
                assert not results.violations_count, f"{width} px, {scheme}: {results.generate_report()}"

    return audit
