"""A ZooKeeper client on a plain socket, for requests and orders of frames that kazoo hides.

It sends no pings and never reconnects. Each function in the second half returns one encoded request.
"""

from __future__ import annotations

import socket
import struct
from collections.abc import Callable, Iterable, Sequence
from enum import IntEnum
from typing import Any, NamedTuple

from cluster import PATIENCE
from kazoo.protocol.states import ZnodeStat
from processes import HOST

Error = IntEnum(
    "Error",
    {
        "OK": 0,
        "OTHER_PART_FAILED": -2,
        "MARSHALLING": -5,
        "UNIMPLEMENTED": -6,
        "BAD_ARGUMENTS": -8,
        "NO_NODE": -101,
        "NO_AUTH": -102,
        "BAD_VERSION": -103,
        "EPHEMERAL_PARENT": -108,
        "NODE_EXISTS": -110,
        "NOT_EMPTY": -111,
        "INVALID_ACL": -114,
        "AUTH_FAILED": -115,
        "SESSION_MOVED": -118,
        "NO_WATCHER": -121,
    },
)
CREATED, DELETED, CHANGED, CHILDREN = 1, 2, 3, 4
EPHEMERAL, SEQUENTIAL, CONTAINER, TTL = 1, 2, 4, 5
READ, WRITE, CREATE, DELETE, ADMIN, ALL = 1, 2, 4, 8, 16, 31
EVENT_XID = -1

Acl = Sequence[tuple[int, str, str]]
OPEN: Acl = [(ALL, "world", "anyone")]


def int32(*numbers: int) -> bytes:
    return struct.pack(f">{len(numbers)}i", *numbers)


def int64(number: int) -> bytes:
    return struct.pack(">q", number)


def buffer(data: bytes | None) -> bytes:
    return int32(-1) if data is None else int32(len(data)) + data


def string(text: str) -> bytes:
    return buffer(text.encode())


def vector(items: Iterable[bytes]) -> bytes:
    encoded = list(items)
    return int32(len(encoded)) + b"".join(encoded)


def access_list(acl: Acl) -> bytes:
    return vector(int32(permissions) + string(scheme) + string(name) for permissions, scheme, name in acl)


class Reader:
    """The unread rest of a frame."""

    def __init__(self, frame: bytes) -> None:
        self.rest = frame

    def unpack(self, layout: str) -> tuple[Any, ...]:
        size = struct.calcsize(f">{layout}")
        head, self.rest = self.rest[:size], self.rest[size:]
        return struct.unpack(f">{layout}", head)

    def int32(self) -> int:
        return self.unpack("i")[0]

    def buffer(self) -> bytes | None:
        length = self.int32()
        return None if length < 0 else self.unpack(f"{length}s")[0]

    def string(self) -> str:
        return self.unpack(f"{self.int32()}s")[0].decode()

    def names(self) -> list[str]:
        return sorted(self.string() for _ in range(self.int32()))

    def stat(self) -> ZnodeStat:
        return ZnodeStat(*self.unpack("qqqqiiiqiiq"))

    def acl(self) -> Acl:
        return [(self.int32(), self.string(), self.string()) for _ in range(self.int32())]

    def identities(self) -> list[tuple[str, str]]:
        return sorted((self.string(), self.string()) for _ in range(self.int32()))

    def parts(self) -> list[tuple[int, Any]]:
        """Return the type and the body of each part of a `multi`. A failed part has type -1 and its error code."""
        parts = []
        while (header := self.unpack("i?i")) != (-1, True, -1):
            kind, _, error = header
            body = BODIES.get(kind, Reader.nothing)(self)
            assert error == (body if kind == -1 else 0), f"part {kind} has error {error} and body {body}"
            parts.append((kind, body))
        return parts

    def nothing(self) -> None:
        pass


# The decoder of the reply to each type of request that has a body.
BODIES: dict[int, Callable[[Reader], Any]] = {
    **dict.fromkeys((1, 9), Reader.string),
    **dict.fromkeys((15, 19, 21), lambda reader: (reader.string(), reader.stat())),
    **dict.fromkeys((3, 5, 7), Reader.stat),
    **dict.fromkeys((8, 103), Reader.names),
    **dict.fromkeys((14, 22), Reader.parts),
    **dict.fromkeys((-1, 104, 106), Reader.int32),
    4: lambda reader: (reader.buffer(), reader.stat()),
    6: lambda reader: (reader.acl(), reader.stat()),
    12: lambda reader: (reader.names(), reader.stat()),
    107: Reader.identities,
}


class Request(NamedTuple):
    kind: int
    body: bytes = b""
    xid: int | None = None


class Reply(NamedTuple):
    zxid: int
    error: int
    body: Any


class Session(NamedTuple):
    timeout_ms: int = 30_000
    id: int = 0
    password: bytes = bytes(16)


NEW_SESSION = Session()


class Connection:
    """A connection to one server. Every method raises ConnectionError if the server has closed it."""

    def __init__(self, port: int) -> None:
        self.socket = socket.create_connection((HOST, port), PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.input = self.socket.makefile("rb")
        self.session = NEW_SESSION
        self.xid = 0
        self.events: list[tuple[int, str]] = []

    def close(self) -> None:
        self.input.close()
        self.socket.close()

    def handshake(self, session: Session = NEW_SESSION, zxid: int = 0, read_only: bytes = b"\0") -> bytes:
        """Open or resume a session, and return the bytes of the response that follow the password."""
        head = struct.pack(">iqiq", 0, zxid, session.timeout_ms, session.id)
        self.socket.sendall(buffer(head + buffer(session.password) + read_only))
        reader = self._frame()
        version, timeout_ms, session_id, length, password = reader.unpack("iiqi16s")
        assert (version, length) == (0, 16), f"version {version}, password of {length} bytes"
        self.session = Session(timeout_ms, session_id, password)
        return reader.rest

    def pipeline(self, requests: Sequence[Request]) -> list[Reply]:
        """Send all requests together, and return their replies. Events that precede a reply are kept in `events`."""
        xids = [request.xid or self.xid + number for number, request in enumerate(requests, 1)]
        self.xid += len(requests)
        self.socket.sendall(b"".join(buffer(int32(xid, each.kind) + each.body) for xid, each in zip(xids, requests)))
        return [self._reply(xid, request.kind) for xid, request in zip(xids, requests)]

    def call(self, request: Request) -> Reply:
        return self.pipeline([request])[0]

    def error(self, request: Request) -> int:
        return self.call(request).error

    def do(self, *requests: Request) -> Any:
        """Send requests that must succeed, and return the body of the last reply."""
        replies = self.pipeline(requests)
        for request, reply in zip(requests, replies):
            assert reply.error == 0, f"error {reply.error} for type {request.kind}: {request.body[:200]!r}"
        return replies[-1].body

    def take_events(self) -> list[tuple[int, str]]:
        """Return the events of all changes that are committed, and forget them."""
        self.do(sync("/"), exists("/"))
        events, self.events = self.events, []
        return events

    def is_closed(self) -> bool:
        """Wait for the next byte, and return true if the connection ends instead."""
        try:
            return not self.input.read(1)
        except ConnectionError:
            return True

    def _reply(self, expected_xid: int, kind: int) -> Reply:
        while True:
            reader = self._frame()
            xid, zxid, error = reader.unpack("iqi")
            if xid != EVENT_XID:
                break
            event, state = reader.unpack("ii")
            assert (zxid, error, state) == (-1, 0, 3), f"event with zxid {zxid}, error {error}, state {state}"
            self.events.append((event, reader.string()))
        assert xid == expected_xid, f"the reply has xid {xid} instead of {expected_xid}"
        body = None if error else BODIES.get(kind, Reader.nothing)(reader)
        assert error or not reader.rest, f"the reply to type {kind} ends with {reader.rest!r}"
        return Reply(zxid, error, body)

    def _frame(self) -> Reader:
        return Reader(self._read(Reader(self._read(4)).int32()))

    def _read(self, length: int) -> bytes:
        data = self.input.read(length)
        if len(data) < length:
            raise ConnectionResetError("the server closed the connection")
        return data


PING = Request(11, xid=-2)
CLOSE_SESSION = Request(-11)
WHO_AM_I = Request(107)


def create(path: str, data: bytes | None = b"", flags: int = 0, acl: Acl = OPEN, kind: int = 1) -> Request:
    return Request(kind, string(path) + buffer(data) + access_list(acl) + int32(flags))


def create_container(path: str) -> Request:
    return create(path, flags=CONTAINER, kind=19)


def create_ttl(path: str, ttl_ms: int, flags: int = TTL) -> Request:
    return Request(21, create(path, flags=flags).body + int64(ttl_ms))


def delete(path: str, version: int = -1) -> Request:
    return Request(2, string(path) + int32(version))


def exists(path: str, watch: bool = False) -> Request:
    return Request(3, string(path) + bytes([watch]))


def get_data(path: str, watch: bool = False) -> Request:
    return Request(4, string(path) + bytes([watch]))


def set_data(path: str, data: bytes | None = b"", version: int = -1) -> Request:
    return Request(5, string(path) + buffer(data) + int32(version))


def get_acl(path: str) -> Request:
    return Request(6, string(path))


def set_acl(path: str, acl: Acl, version: int = -1) -> Request:
    return Request(7, string(path) + access_list(acl) + int32(version))


def get_children(path: str, watch: bool = False, kind: int = 8) -> Request:
    return Request(kind, string(path) + bytes([watch]))


def sync(path: str) -> Request:
    return Request(9, string(path))


def check(path: str, version: int) -> Request:
    return Request(13, string(path) + int32(version))


def multi(*parts: Request, kind: int = 14) -> Request:
    body = b"".join(struct.pack(">i?i", part.kind, False, -1) + part.body for part in parts)
    return Request(kind, body + struct.pack(">i?i", -1, True, -1))


def check_watches(path: str, table: int) -> Request:
    return Request(17, string(path) + int32(table))


def remove_watches(path: str, table: int) -> Request:
    return Request(18, string(path) + int32(table))


def auth(credentials: str, scheme: str = "digest") -> Request:
    return Request(100, int32(0) + string(scheme) + string(credentials), xid=-4)


def set_watches(zxid: int, *lists: Sequence[str]) -> Request:
    """Return `setWatches` for three lists of paths, and `setWatches2` for five."""
    body = int64(zxid) + b"".join(vector(map(string, paths)) for paths in lists)
    return Request({3: 101, 5: 105}[len(lists)], body, xid=-8)


def get_ephemerals(prefix: str) -> Request:
    return Request(103, string(prefix))


def count_descendants(path: str) -> Request:
    return Request(104, string(path))


def add_watch(path: str, recursive: bool = False) -> Request:
    return Request(106, string(path) + int32(recursive))
