"""Takes pictures of reports: `python docs/pictures/take.py KIND DIRECTORY`.

| KIND     | DIRECTORY holds the result of                                                                |
| failed | acked run docs/examples/lagging-replica.yaml --set settings.bug=promote-the-shortest-log  |
| clean    | acked run docs/examples/many-failovers.yaml                                               |
| vm       | make vm                                                                                   |
| history  | acked nightly, run several times, with that bug in the newest runs of one test case       |
"""

import shutil
import sys
from pathlib import Path

from playwright.sync_api import sync_playwright

WIDTH = 1080

PICTURES = {  # each picture's first and last element
    "failed": {
        "failed-run": (".kicker", ".statistics"),
        "failed-timeline": ("#timeline", "#timeline"),
        "failed-steps": ("#steps", ".sequence"),
    },
    "clean": {"clean-run": (".kicker", "#timeline")},
    "vm": {"vm-report": (".kicker", "#matrix")},
    "history": {"history": (".kicker", "main > :last-child")},
}
kind, directory = sys.argv[1:]

with sync_playwright() as playwright:
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
    page = browser.new_page(viewport={"width": WIDTH, "height": 900})
    page.goto(Path(directory, "index.html" if kind == "history" else "report.html").resolve().as_uri())
    if page.locator("#timeline").count():
        page.wait_for_selector(".tl-live")
    for name, ends in PICTURES[kind].items():
        first, last = (page.locator(end).first.bounding_box() for end in ends)
        top, bottom = max(0, first["y"] - 16), last["y"] + last["height"] + 8
        area = {"x": 0, "y": top, "width": WIDTH, "height": bottom - top}
        page.screenshot(path=Path(__file__).with_name(f"{name}.png"), full_page=True, clip=area)
