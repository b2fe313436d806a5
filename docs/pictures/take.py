"""Takes the pictures of reports: `python docs/pictures/take.py VIOLATED-RUN CLEAN-RUN RUN-OF-MAKE-VM`.

reading-a-report.md names the commands for the first two runs. It quotes their figures, so update its text too.
"""

import shutil
import sys
from pathlib import Path

from playwright.sync_api import sync_playwright

WIDTH = 1080
VIOLATED, CLEAN, VM = (Path(folder, "report.html").resolve().as_uri() for folder in sys.argv[1:])

PICTURES = {  # the page, and the picture's first and last element
    "violated-run": (VIOLATED, ".kicker", ".figures"),
    "violated-timeline": (VIOLATED, "#timeline", "#timeline"),
    "violated-steps": (VIOLATED, "#steps", ".sequence"),
    "violated-checks": (VIOLATED, "#checks", ".meanings"),
    "clean-run": (CLEAN, ".kicker", "#timeline"),
    "vm-report": (VM, ".kicker", "#matrix"),
}

with sync_playwright() as playwright:
    browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
    page = browser.new_page(viewport={"width": WIDTH, "height": 900})
    for name, (address, *ends) in PICTURES.items():
        page.goto(address)
        if address != VM:
            page.wait_for_selector(".tl-live")
        first, last = (page.locator(end).bounding_box() for end in ends)
        top, bottom = first["y"] - 16, last["y"] + last["height"] + 16
        area = {"x": 0, "y": top, "width": WIDTH, "height": bottom - top}
        page.screenshot(path=Path(__file__).with_name(f"{name}.png"), full_page=True, clip=area)
