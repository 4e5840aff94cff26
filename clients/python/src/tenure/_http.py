"""Requests to a cluster through any node that answers.

A request that may have been executed is sent again only if it is safe to repeat: a read, or a write with a once key.
"""

from __future__ import annotations

import http.client
import ipaddress
import json
import random
import select
import socket
import ssl
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any, ClassVar, NamedTuple
from urllib.parse import quote

from ._exchange import exchange
from ._find import Place
from ._fork import PerProcess
from ._tokens import Hidden, masked
from .errors import TenureError, Unavailable, of_problem


class Reply(NamedTuple):
    """An answer with a status below 400."""

    status: int
    #: The names are in lower case.
    headers: Mapping[str, str]
    body: bytes
    #: The address of the node that answered.
    node: str

    def json(self) -> Any:
        try:
            return json.loads(self.body)
        except ValueError as error:
            raise _NoJson(f"{self.node} sent invalid JSON: {error}") from None


class _NoJson(TenureError, ValueError):
    """An answer is no JSON. It is usually a page of a proxy."""


class _Unreached(Exception):
    """A node gave no answer."""

    def __init__(self, why: str, *, sent: bool, hint: str | None = None) -> None:
        super().__init__(why)
        self.sent = sent
        self.hint = hint


class HungUp(Exception):
    """Another thread has ended the request."""


class Hangup:
    """Lets another thread end a request that waits."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None
        self._has_hung_up = False

    def hang_up(self) -> None:
        """Let the request raise :class:`HungUp`."""
        with self._lock, suppress(OSError):
            self._has_hung_up = True
            if self._socket is not None:
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)  # That of TLS is not safe between threads.

    def use(self, used: socket.socket | None) -> None:
        """Note the socket on which the request waits, or that it has none."""
        with self._lock:
            self._socket = used
            if self._has_hung_up:
                raise HungUp


class _UnixConnection(http.client.HTTPConnection):
    """A connection to the Unix socket of a node."""

    def __init__(self, path: str, timeout: float) -> None:
        super().__init__("localhost", timeout=timeout)
        self._path = path

    def connect(self) -> None:
        self.sock = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        self.sock.settimeout(self.timeout)
        self.sock.connect(self._path)


class _Connections:
    """The idle connections of one process, and its settings for TLS."""

    def __init__(self, place: Place) -> None:
        self.lock = threading.Lock()
        self.idle: dict[str, list[http.client.HTTPConnection]] = {}
        self.tls = ssl.create_default_context(cadata=place.authority) if place.authority else None
        self._authority, self._file = place.authority, place.authority_file

    def follow_authority(self) -> None:
        """Trust the authorities that their file has now. They change when the secret of the cluster is replaced."""
        with suppress(OSError, ValueError):  # The last usable text stays in use.
            text = self._file.read_text("utf-8") if self._file and self._file.is_file() else ""
            if text and text != self._authority:
                self.tls, self._authority = ssl.create_default_context(cadata=text), text


class Transport:
    """Sends requests to the nodes of a cluster. Threads can share it, and each process has its own connections."""

    #: The cluster of ``tenure.testing``, while there is one.
    test_place: ClassVar[Place | None] = None

    def __init__(self, place: Place, timeout: float = 10.0, *, is_default: bool = False) -> None:
        self._place = place
        #: True if the application has named no cluster.
        self._is_default = is_default
        self.timeout = timeout
        #: The place of the node that is asked first: usually the one that answered last.
        self._first = 0
        #: The node that has answered the last request.
        self._answering: str | None = None
        self._connections = PerProcess(lambda: _Connections(place))
        self._is_closed = False

    @property
    def place(self) -> Place:
        return (Transport.test_place if self._is_default else None) or self._place

    def close(self) -> None:
        """Close the connections that nobody uses, and later the others."""
        own = self._connections.get()
        with own.lock:
            self._is_closed = True
            idle, own.idle = own.idle, {}
        for connection in (one for all_ in idle.values() for one in all_):
            connection.close()

    def send(
        self,
        method: str,
        path: str,
        body: bytes | dict[str, Any] | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        repeatable: bool | None = None,
        wait: float = 0.0,
        node: str | None = None,
        timeout: float | None = None,
        first: int | None = None,
        once: bool = False,
        hangup: Hangup | None = None,
    ) -> Reply:
        """Send a request to one node after the other until one answers.

        ``wait`` is the time that a good answer may take because the node waits for something. With ``node``, only that
        node is asked. ``first`` is the place of the node to begin with. With ``once``, no node is asked again.
        """
        repeatable = method == "GET" if repeatable is None else repeatable
        nodes = (node,) if node else self.place.nodes
        end = time.monotonic() + (self.timeout if timeout is None else timeout) + wait
        failure: TenureError | None = None
        # The refusal of a later try must not hide that an earlier one may have worked.
        is_write, maybe_applied = method != "GET", False
        pause = 0.02
        while True:
            reached = False
            begin = 0 if node else self._first if first is None else first
            for step in range(len(nodes)):
                place = (begin + step) % len(nodes)
                left = end - time.monotonic()
                if left <= 0:
                    break
                # A repeatable request does not stay with one node for long, because that node may be frozen.
                span = min(left, 4.0 + wait) if repeatable else left
                try:
                    if not repeatable and len(nodes) > 1 and self._answering != nodes[place]:
                        self._probe(nodes[place], min(left / 2, 4.0), hangup or Hangup())
                        span = max(end - time.monotonic(), 0.001)
                    reply = self._ask(nodes[place], method, path, body, headers or {}, span, wait, hangup or Hangup())
                except _Unreached as why:
                    reached = reached or why.sent
                    maybe_applied |= is_write and why.sent
                    failure = failure if failure and failure.code != "unreachable" else _silence(nodes, why)
                    if not node:
                        self._first, self._answering = (place + 1) % len(nodes), None
                    if why.sent and not repeatable:
                        raise Unavailable(
                            f"no answer from {nodes[place]}: {why}",
                            code="deadline",
                            hint="check if it was done before you repeat it",
                            maybe_applied=True,
                        ) from None
                    continue
                if reply.status < 400:
                    if not node:
                        self._first, self._answering = place, nodes[place]
                    return reply
                reached = True
                if not node and _is_from_proxy(reply):
                    self._first, self._answering = (place + 1) % len(nodes), None
                failure = _problem(reply)
                failure.maybe_applied |= maybe_applied
                maybe_applied = is_write and failure.maybe_applied
                if not isinstance(failure, Unavailable) or (failure.maybe_applied and not repeatable):
                    raise failure
            if once or time.monotonic() + pause >= end or (not reached and pause > 1.0):
                failure = failure or _silence(nodes, _Unreached("no answer in time", sent=False))
                failure.maybe_applied |= maybe_applied
                raise failure
            time.sleep(pause * random.uniform(0.5, 1.0))
            pause = min(pause * 2, 0.5) if reached else pause * 2

    def rows(self, path: str, field: str) -> Iterator[Any]:
        """Yield the rows of all pages of a list."""
        after: str | None = ""
        while after is not None:
            page = self.send("GET", f"{path}?after={escape(after)}").json()
            yield from page[field]
            after = page.get("next")

    def _probe(self, node: str, span: float, hangup: Hangup) -> None:
        """Raise ``_Unreached`` unless a node shows a sign of life, before it gets a request that cannot be repeated.

        A frozen node and the proxy of a dead one accept connections, and the outcome would be unknown.
        """
        try:
            reply = self._ask(node, "GET", "/livez", None, {}, span, 0.0, hangup)
        except _Unreached as why:
            why.sent = False
            raise
        if _is_from_proxy(reply):
            raise _Unreached(f"a proxy answered {reply.status}", sent=False)

    def _ask(
        self,
        node: str,
        method: str,
        path: str,
        body: bytes | dict[str, Any] | None,
        headers: Mapping[str, str],
        span: float,
        wait: float,
        hangup: Hangup,
    ) -> Reply:
        sent = {"Host": _host(node), "X-Timeout-Ms": str(max(1, int((span - wait) * 750))), **headers}
        if isinstance(body, dict):
            body = json.dumps(body).encode()
            sent["Content-Type"] = "application/json"
        connection, is_private = self._connection(node, span)
        if self.place.token and is_private:
            sent["Authorization"] = Hidden(f"Bearer {self.place.token}")
        try:
            if connection.sock is None:
                connection.timeout = min(span, 1.0)
                connection.connect()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise _Unreached(str(error) or type(error).__name__, sent=False, hint=_remedy(error)) from None
        try:
            connection.sock.settimeout(span)
            try:
                hangup.use(connection.sock)
                response = exchange(connection.sock, method, path, sent, body or b"")
            finally:
                hangup.use(None)
        except OSError as error:
            connection.close()
            raise _Unreached(str(error) or type(error).__name__, sent=True) from None
        except BaseException:
            connection.close()  # Its answer would be taken for that of another request.
            raise
        own = self._connections.get()
        with own.lock:
            keeps = response.is_reusable and not self._is_closed
            if keeps:
                own.idle.setdefault(node, []).append(connection)
        if not keeps:
            connection.close()
        return Reply(response.status, response.headers, response.body, node)

    def _connection(self, node: str, span: float) -> tuple[http.client.HTTPConnection, bool]:
        """Return a connection, and true if no other machine can read what is sent through it."""
        is_local = node.startswith("unix:") or _is_local(node)
        own = self._connections.get()
        is_encrypted = node.startswith("https://") or (own.tls is not None and not is_local)
        while True:
            with own.lock:
                idle = own.idle.get(node)
                connection = idle.pop() if idle else None
            if connection is None:
                break
            if not _is_closed(connection):
                return connection, is_local or is_encrypted
            connection.close()
        if node.startswith("unix:"):
            return _UnixConnection(node[len("unix:") :], span), True
        if is_encrypted:
            own.follow_authority()
            if own.tls is None:
                hint = "name its file with `ca` or TENURE_CA"
                raise TenureError(f"{node} uses HTTPS, and no certificate authority is set", code="config", hint=hint)
            address = node[len("https://") :] if node.startswith("https://") else node
            return http.client.HTTPSConnection(address, timeout=span, context=own.tls), True
        return http.client.HTTPConnection(node, timeout=span), is_local


def _is_closed(connection: http.client.HTTPConnection) -> bool:
    """Return true if the node has closed an idle connection, or has sent what nobody asked for."""
    if connection.sock is None:
        return True
    if not hasattr(select, "poll"):
        return bool(select.select([connection.sock], [], [], 0)[0])
    events = select.poll()
    events.register(connection.sock, select.POLLIN)
    return bool(events.poll(0))


@lru_cache(maxsize=1024)
def _host(node: str) -> str:
    """Return the value of the header ``Host``."""
    host = "localhost" if node.startswith("unix:") else node.rpartition("://")[2]
    return host if host.isascii() else host.encode("idna").decode()


@lru_cache(maxsize=1024)
def _is_local(node: str) -> bool:
    host = node.rpartition("://")[2].rpartition(":")[0].strip("[]")
    if host == "localhost":
        return True
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return False


def _is_from_proxy(reply: Reply) -> bool:
    """Return true if a proxy says that it has no answer of the node."""
    return reply.status in _GATEWAY_ERRORS and reply.headers.get("content-type") != "application/problem+json"


def _problem(reply: Reply) -> TenureError:
    try:
        problem = reply.json()
    except ValueError:
        problem = None
    # A proxy may answer in JSON, too, and with a `code` of its own.
    if isinstance(problem, dict) and isinstance(problem.get("code"), str) and reply.status not in _PROXY_ONLY:
        return of_problem(reply.status, problem)
    why = f"{reply.node} answered {reply.status}: {masked(reply.body[:1000].decode('utf-8', 'replace'))[:200]}"
    if reply.status == 429:
        return Unavailable(why, code="busy")
    if reply.status in _GATEWAY_ERRORS:
        return Unavailable(why, code="deadline", maybe_applied=True)
    return TenureError(why)


def may_pass(error: Exception) -> bool:
    """Return true if an error is no verdict of a node. An unknown answer of a proxy has the code ``internal``."""
    return isinstance(error, Unavailable) or (isinstance(error, TenureError) and error.code == "internal")


def _silence(nodes: tuple[str, ...], why: _Unreached) -> Unavailable:
    hint = why.hint or "is it running? `tenure dev` starts a cluster, and TENURE_NODES names one"
    return Unavailable(f"no node was reached at {', '.join(nodes)}: {why}", code="unreachable", hint=hint)


def _remedy(error: Exception) -> str | None:
    """Return the hint for a certificate that was refused."""
    code = error.verify_code if isinstance(error, ssl.SSLCertVerificationError) else None
    if code in _WRONG_TIME:
        return "compare the clock of this machine with that of the node: they may differ by an hour at most"
    if code in _UNKNOWN_ISSUER:
        return (
            "if the secret of the cluster was replaced, write the new output of `tenure secret authority` into the "
            "file of `ca` or TENURE_CA, or run `tenure context add` again"
        )
    return None


def escape(text: str) -> str:
    """Escape a name for a path or a query."""
    return quote(text, safe="")


#: The statuses with which a proxy says that it has no answer of the node.
_GATEWAY_ERRORS = (408, 502, 503, 504)

#: The statuses that no node sends.
_PROXY_ONLY = (408, 429)

#: OpenSSL's codes for a certificate that is not yet valid or has expired, and for one of an unknown authority.
_WRONG_TIME = (9, 10)
_UNKNOWN_ISSUER = (2, 7, 19, 20, 21)
