"""One HTTP/1.1 request and its response, on a connected socket.

``http.client`` makes the connections, but its requests cost more CPU time than all the rest of a task: it reads headers
with the email parser, and sends the head and the body of a request separately.

A ``Line`` is a socket with a time limit: see :mod:`.line`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from operator import methodcaller
from typing import NamedTuple

from .line import Line


class Response(NamedTuple):
    status: int
    #: The names are in lower case.
    headers: dict[str, str]
    body: bytes
    #: True if the connection can carry another request.
    is_reusable: bool


def exchange(connection: Line, method: str, path: str, headers: Mapping[str, str], body: bytes) -> Response:
    """Send a request and read its response. Raises :class:`OSError` if that is missing or is not HTTP."""
    try:
        connection.sendall(_head(method, path, headers, len(body)) + body)
    except (BrokenPipeError, ConnectionResetError):
        # A server that refuses a large body may respond before it has read it.
        return _Reader(connection).response()._replace(is_reusable=False)
    return _Reader(connection).response()


def _head(method: str, path: str, headers: Mapping[str, str], length: int) -> bytes:
    lines = [f"{method} {path} HTTP/1.1", *[f"{name}: {value}" for name, value in headers.items()]]
    # Without this header, a proxy may use any compression (RFC 9110, 12.5.3).
    lines.append("Accept-Encoding: identity")
    if length or method in ("POST", "PUT"):
        lines.append(f"Content-Length: {length}")
    if " " in path or _CONTROL.search("".join(lines)):
        del lines  # Error trackers show the variables of a frame, and a line may have the token.
        raise ValueError("a path or a header has a space or a control character in the wrong place")
    return "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n"


class _Reader:
    def __init__(self, connection: Line) -> None:
        self._connection = connection
        self._buffer = bytearray()

    def response(self) -> Response:
        status = 100
        # Skips interim responses, such as `100 Continue`.
        while status < 200:
            first, *lines = self._read_until(b"\r\n\r\n").split("\r\n")
            if not _STATUS.match(first):
                raise ConnectionError("the answer is not valid HTTP")
            status = int(first[9:12])
        headers = {name.lower(): value.strip() for name, _, value in map(_NAME_AND_VALUE, lines)}
        is_reusable = first.startswith("HTTP/1.1") and "close" not in headers.get("connection", "").lower()
        if status in (204, 304):
            body = b""
        elif "chunked" in headers.get("transfer-encoding", "").lower():
            body = self._read_chunked_body()
        elif "content-length" in headers:
            body = self._take(_number(headers["content-length"], 10))
        else:
            body, is_reusable = self._read_until_closed(), False
        return Response(status, headers, body, is_reusable and not self._buffer)

    def _read_chunked_body(self) -> bytes:
        body = bytearray()
        while size := _number(self._read_until(b"\r\n").partition(";")[0].strip(), 16):
            body += self._take(size)
            if self._read_until(b"\r\n") or len(body) > BODY_MAX:
                raise ConnectionError("the answer is too large, or its chunked encoding is invalid")
        while self._read_until(b"\r\n"):
            pass  # A trailer.
        return bytes(body)

    def _read_until_closed(self) -> bytes:
        while data := self._connection.recv(READ_MAX):
            self._buffer += data
            if len(self._buffer) > BODY_MAX:
                raise ConnectionError("the answer is too large")
        return self._take(len(self._buffer))

    def _read_until(self, end: bytes) -> str:
        while (at := self._buffer.find(end)) < 0:
            if len(self._buffer) > HEAD_MAX:
                raise ConnectionError("the answer is not valid HTTP")
            self._fill()
        return self._take(at + len(end))[:at].decode("latin-1")

    def _take(self, count: int) -> bytes:
        while len(self._buffer) < count:
            self._fill()
        taken = bytes(self._buffer[:count])
        del self._buffer[:count]
        return taken

    def _fill(self) -> None:
        data = self._connection.recv(READ_MAX)
        if not data:
            raise ConnectionError("the connection was closed before the end of the answer")
        self._buffer += data


def _number(text: str, base: int) -> int:
    try:
        number = int(text, base)
    except ValueError:
        number = -1
    if not 0 <= number <= BODY_MAX:
        raise ConnectionError("the answer has an invalid length, or is too large")
    return number


_NAME_AND_VALUE = methodcaller("partition", ":")
_STATUS = re.compile(r"HTTP/1\.[01] [0-9]{3}")
_CONTROL = re.compile(r"[\x00-\x1f\x7f]")

#: Sizes in bytes: of one read, and the limits of the head and of the body of a response.
READ_MAX = 64 * 1024
HEAD_MAX = 64 * 1024
BODY_MAX = 256 * 1024 * 1024
