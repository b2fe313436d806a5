"""A page from a bundle runs Acked's own scripts, and cannot make the browser request anything."""

import re
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from harness.report import pages


def test_the_hash_of_an_own_script_does_not_permit_a_request(browser, tmp_path):
    requested = []

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            requested.append(self.path)
            self.send_error(404)

    own = pages.render("base.html", scripts=["uplot/uPlot.iife.min.js"])
    digest = re.search(r"sha256-[^']+", own)[0]
    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        url = f"http://127.0.0.1:{server.server_port}/"
        script = f'<script src="{url}" integrity="{digest}" crossorigin></script>'
        (tmp_path / "report.html").write_bytes(pages.confine((own + script).encode()))
        with browser.new_context() as context:
            page = context.new_page()
            page.goto((tmp_path / "report.html").as_uri())
            own_script_ran = page.evaluate("typeof uPlot") == "function"
        server.shutdown()
    assert own_script_ran
    assert requested == []
