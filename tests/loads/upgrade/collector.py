"""A collector that drops all spans. A node stores the trace of a task only if it has a collector."""

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

from client import HOST


@contextmanager
def collector() -> Iterator[str]:
    """Yield the URL of a running collector."""
    with ThreadingHTTPServer((HOST, 0), Export) as server:
        Thread(target=server.serve_forever).start()
        try:
            yield f"http://{HOST}:{server.server_port}"
        finally:
            server.shutdown()


class Export(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        # A node may be killed during an export.
        with suppress(ConnectionError):
            self.rfile.read(int(self.headers["content-length"]))
            self.send_response_only(200)
            self.send_header("content-length", "0")
            self.end_headers()
