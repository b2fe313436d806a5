"""Retakes the pictures of reports: `.venv/bin/python docs/pictures/take.py DIRECTORY...`.

The results in each directory determine which pictures are replaced:

    report.png      acked verify --quick
    failed-*.png    acked run docs/examples/lagging-replica.yaml --set settings.bug=promote-the-shortest-log
    clean-run.png   acked run docs/examples/many-failovers.yaml
    history.png     several runs of `acked nightly`, the newest ones with that bug in one test case

Activate `.venv` before these commands, because a report otherwise shows the full path of `acked`.
"""

import shutil
import sys
from pathlib import Path

from playwright.sync_api import sync_playwright

# For each picture: an element that identifies its page, and the first and the last element that it shows.
PICTURES = {
    "report": ("#modes", "h1", "#noticed"),
    "failed-run": ("#steps", "h1", ".statistics"),
    "failed-timeline": ("#steps", "#timeline", "#timeline"),
    "failed-steps": ("#steps", "#steps", ".sequence"),
    "clean-run": (".verdict.passed ~ #timeline", "h1", "#timeline"),
    "history": ("#history", ".kicker", "main > :last-child"),
}

with sync_playwright() as playwright:
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
    page = browser.new_page(viewport={"width": 1280, "height": 800})
    for directory in map(Path, sys.argv[1:]):
        report = directory / "report.html"
        page.goto((report if report.exists() else directory / "index.html").resolve().as_uri())
        if page.locator("#timeline").count():
            page.wait_for_selector(".tl-live")
        for name, (marker, *ends) in PICTURES.items():
            if page.locator(marker).count():
                main, first, last = (page.locator(each).first.bounding_box() for each in ("main", *ends))
                top, bottom = max(0, first["y"] - 16), last["y"] + last["height"] + 8
                area = main | {"y": top, "height": bottom - top}
                page.screenshot(path=Path(__file__).with_name(f"{name}.png"), full_page=True, clip=area)
