"""Serves the site on the loopback address, and looks for new runs at every request.

An address is only ever a key into the site's own tables, never a path. The `Host` header must name the loopback
address, so that a page from elsewhere can't reach the server through a DNS name of its own.
"""

import contextlib
import re
import socketserver
import threading
from collections.abc import Iterable, Iterator, Sequence
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler

from harness.errors import AckedError, UsageError
from harness.report.html import REPORT_FILE
from harness.site.contents import HOME, Site
from harness.site.index import RunIndex
from harness.text import escaped

RELOAD_S = 30
"""The browser loads the home page again after this time."""

_LOOPBACK = re.compile(r"(127\.0\.0\.1|localhost|\[::1\])(:\d+)?", re.IGNORECASE)
"""Any port is allowed, because an SSH tunnel may use another one."""

_ALWAYS = {
    "X-Content-Type-Options": "nosniff",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "Cache-Control": "no-cache",
}
_PAGE = {"Content-Type": "text/html; charset=utf-8", "Content-Security-Policy": "frame-ancestors 'none'"}
_TEXT = {"Content-Type": "text/plain; charset=utf-8", "Content-Security-Policy": "sandbox"}


class SiteServer(socketserver.ThreadingTCPServer):
    """Listens on `port` of 127.0.0.1, or on a free port if that is 0. Raises UsageError if it can't."""

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, indexes: Sequence[RunIndex], port: int, *, trust: bool) -> None:
        try:
            super().__init__(("127.0.0.1", port), _Handler)
        except OSError as error:
            raise UsageError(f"--port {port}: {error.strerror}; --port 0 chooses a free port") from error
        self.url = f"http://127.0.0.1:{self.server_address[1]}/"
        self.site = Site(indexes)
        self._indexes = indexes
        self._trust = trust
        self._lock = threading.Lock()

    def find(self, address: str) -> str | Iterator[bytes] | None:
        """Return a page, the content of a run's file, or None. Raises AckedError for a damaged run."""
        with self._lock:
            if [index for index in self._indexes if index.refresh()]:
                self.site = Site(self._indexes)
            site = self.site
        if render := site.pages.get(address):
            return render()
        match = re.fullmatch(r"runs/([^/]+/[^/]+)/([^/]+)", address)
        if match and (run := site.runs.get(match[1])):
            if match[2] == REPORT_FILE:
                return run.page(trust=self._trust)
            if path := run.attachments().get(match[2]):
                return run.content(path)
        return None


class _Handler(BaseHTTPRequestHandler):
    server: SiteServer
    timeout = 60

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):  # the reader has left
            super().handle()

    def do_GET(self) -> None:
        status, headers, body = self._answer()
        self.send_response(status)
        for name, value in (_ALWAYS | headers).items():
            self.send_header(name, value)
        self.end_headers()
        if self.command == "GET":
            self.wfile.writelines(body)

    def do_HEAD(self) -> None:
        self.do_GET()

    def log_message(self, *_: object) -> None:
        """Only the command line prints."""

    def _answer(self) -> tuple[HTTPStatus, dict[str, str], Iterable[bytes]]:
        if not _LOOPBACK.fullmatch(",".join(self.headers.get_all("Host", ()))):
            return _message(HTTPStatus.FORBIDDEN, f"This site is only at {self.server.url}")
        address = self.path.partition("?")[0].removeprefix("/") or HOME
        if address == "favicon.ico":  # browsers ask for it beside a text file
            return HTTPStatus.NO_CONTENT, {}, ()
        try:
            found = self.server.find(address)
            if isinstance(found, Iterator):
                return HTTPStatus.OK, _TEXT, found
        except Exception as error:  # the reader should learn why, and the other pages still work
            reason = error if isinstance(error, AckedError) else repr(error)
            return _message(HTTPStatus.INTERNAL_SERVER_ERROR, f"This page can't be shown: {reason}")
        if found is None:
            return _message(HTTPStatus.NOT_FOUND, "The site has no such page. Its run may have been pruned.")
        reload = {"Refresh": str(RELOAD_S)} if address == HOME else {}
        return HTTPStatus.OK, _PAGE | reload, [found.encode()]


def _message(status: HTTPStatus, text: str) -> tuple[HTTPStatus, dict[str, str], Iterable[bytes]]:
    return status, _TEXT, [f"{escaped(text)}\n".encode()]
