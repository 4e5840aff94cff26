"""A proxy that counts the traffic between a worker and its node."""

import socket
import threading
from contextlib import suppress
from socketserver import BaseRequestHandler, ThreadingTCPServer

from client import HOST

# The worker writes the head of a request in one piece, and a JSON body has no line break.
REQUEST_MARK = b" HTTP/1.1\r\n"
READ_BYTES = 1 << 20


class Meter(ThreadingTCPServer):
    """Forwards its connections to a port of this machine, until `shutdown`."""

    daemon_threads = True
    request_queue_size = 256

    def __init__(self, target: int) -> None:
        super().__init__((HOST, 0), Forwarder)
        self.target, self.port = target, self.server_address[1]
        self.lock = threading.Lock()
        self.requests = self.answer_bytes = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def take(self) -> tuple[int, int]:
        """Return the requests and the bytes of the answers since the last call."""
        with self.lock:
            counts, self.requests, self.answer_bytes = (self.requests, self.answer_bytes), 0, 0
        return counts

    def copy(self, source: socket.socket, sink: socket.socket, is_answer: bool) -> None:
        with suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while data := source.recv(READ_BYTES):
                with self.lock:
                    self.requests += 0 if is_answer else data.count(REQUEST_MARK)
                    self.answer_bytes += len(data) if is_answer else 0
                sink.sendall(data)
        with suppress(OSError):
            sink.shutdown(socket.SHUT_WR)


class Forwarder(BaseRequestHandler):
    server: Meter

    def handle(self) -> None:
        with suppress(OSError), socket.create_connection((HOST, self.server.target)) as node:
            threading.Thread(target=self.server.copy, args=(self.request, node, False), daemon=True).start()
            self.server.copy(node, self.request, True)
