"""Sends requests to a cluster through any node that responds.

A request that may have been executed is sent again only if it is safe to repeat: a read, or a write with an
idempotency key.

A *try* sends the request once to one node, and a *round* tries each node in turn. ``end`` is the monotonic time at
which the whole request times out, and ``try_limit`` is the time limit of one try, in seconds. The ``Follower`` tracks
``tenure dev`` through its restarts, and ``Place`` has the addresses and credentials of the cluster.

``Transport.send`` runs the rounds, and ``_ask`` makes one try. The outcome of a try determines what follows:

* ``Unreached`` means that the node did not respond, and ``Unavailable`` is a node's response that it cannot serve the
  request at the moment. In both cases the next node is tried, unless the request may have been executed and is not safe
  to repeat.
* A node that refuses the token may belong to another cluster, for example because it was started with an empty disk and
  without ``--join``. So the next node is tried. The refusal is final when a majority of the addresses has refused, or
  when a node refuses again in the next round.
* Any other response, whether a success or an error, ends the request.

Two kinds of writes need a preliminary read. ``_ask_with_idempotency_key`` sends a write with a ``WriteIdentity``, the
object that holds the idempotency key of all its tries, and ``_ask_with_more_time`` retries a write that has failed with
``no-quorum``. Before a request that cannot be repeated goes to one of several nodes, ``_probe`` checks that this node
is alive, unless it has responded to the last request.

``send_hedged`` is for urgent requests. A *hedged* request goes to further nodes while its earlier tries are still in
flight. Those tries overlap and form no rounds, so it has its own rule for a refused token.
"""

from __future__ import annotations

import copy
import http.client
import ipaddress
import json
import math
import random
import select
import socket
import ssl
import threading
import time
import weakref
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from contextvars import ContextVar
from dataclasses import replace
from functools import lru_cache, partial
from typing import Any, ClassVar, NamedTuple, Union
from urllib.parse import quote

from .._base.backoff import next_pause
from .._base.clock import now
from .._base.text import json_text
from .._base.tokens import Hidden
from .._fork import PerProcess, process
from ..errors import NotFound, TenureError, Unavailable, of_problem
from . import proxies
from .choice import ONLY_CLUSTER, ClusterChoice
from .dev import Follower, OtherCluster
from .exchange import exchange
from .find import Place
from .hedging import hedged
from .idempotency import CHECK_HINT, KEY_PATHS, RECENT, WriteIdentity
from .line import Line
from .names import HostNames
from .pages import pages
from .parent import parent_header
from .proxies import Unreached


class Reply(NamedTuple):
    """A successful response of a node."""

    status: int
    #: The names are in lower case.
    headers: Mapping[str, str]
    body: bytes
    #: The address of the node that responded.
    node: str
    #: The time at which the successful try was sent. A lease counts from then, however long earlier tries have taken.
    sent_at: float

    def json(self) -> Any:
        try:
            return json.loads(self.body.decode())
        except ValueError as error:
            raise _NoJson(f"{self.node} sent invalid JSON: {error}") from None


class _NoJson(TenureError, ValueError):
    """A response is not valid JSON."""


class HungUp(Exception):
    """Another thread has ended the request."""


class Hangup:
    """Lets another thread end a request that waits."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._socket: socket.socket | None = None
        self._has_hung_up = False
        #: True after :meth:`withdraw`.
        self.is_withdrawn = False

    def hang_up(self) -> None:
        """Let the request raise :class:`HungUp`."""
        with self._lock, suppress(OSError):
            self._has_hung_up = True
            if self._socket is not None:
                # The method of the TLS socket is not thread-safe.
                socket.socket.shutdown(self._socket, socket.SHUT_RDWR)

    def withdraw(self) -> None:
        """Ask the node to drop the request, by closing the sending side. A response that was sent is still read."""
        with self._lock, suppress(OSError):
            self.is_withdrawn = True
            if self._socket is not None:
                socket.socket.shutdown(self._socket, socket.SHUT_WR)

    def use(self, used: socket.socket | None) -> None:
        """Record the socket on which the request waits, if any. Raises :class:`HungUp` after a hang-up."""
        with self._lock:
            self._socket = used
            if self._has_hung_up or (self.is_withdrawn and used is not None):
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


#: The method, the path, the body and the headers of a request.
_Request = tuple[str, str, Union[bytes, dict[str, Any], None], Mapping[str, str]]

#: The idle connections to each node, each with the time of its last response, the oldest first.
_Idle = dict[str, list[tuple[http.client.HTTPConnection, float]]]


class _Connections:
    """The idle connections of one process, the addresses of its nodes, and its settings for TLS."""

    def __init__(self, place: Place) -> None:
        self.lock = threading.Lock()
        self.idle: _Idle = {}
        self.names = HostNames()
        #: The hangups of the running watches.
        self.watches: weakref.WeakSet[Hangup] = weakref.WeakSet()
        weakref.finalize(self, _close_all, self.idle, process()).atexit = False
        self.tls = ssl.create_default_context(cadata=place.authority) if place.authority else None
        self._authority, self._file = place.authority, place.authority_file

    def drop_idle(self, node: str | None, before: float) -> None:
        """Close the idle connections to one node, or to all nodes, whose last response came before this time."""
        with self.lock:
            for address, idle in self.idle.items():
                while node in (None, address) and idle and idle[0][1] <= before:
                    idle.pop(0)[0].close()

    def reload_ca(self) -> None:
        """Reload the CA certificates from their file. They change when the secret of the cluster is replaced."""
        with suppress(OSError, ValueError):  # The last valid certificates stay in use.
            text = self._file.read_text("utf-8-sig") if self._file and self._file.is_file() else ""
            if text and text != self._authority:
                self.tls, self._authority = ssl.create_default_context(cadata=text), text


class Transport:
    """Sends requests to the nodes of a cluster. Threads can share it, and each process has its own connections."""

    #: The name and the version of this package, by which a node recognises a client that is too old.
    user_agent: ClassVar[str]
    #: The cluster of ``tenure.testing``, while there is one.
    test_place: ClassVar[Place | None] = None
    #: Functions that may refuse a request which submits or changes work. They are unrelated to the guards of locks.
    guards: ClassVar[list[Callable[[Transport], None]]] = []

    def __init__(self, place: Place, timeout: float = 10.0, *, is_default: bool = False) -> None:
        self._place = place
        #: True if the application has named no cluster.
        self.is_default = is_default
        self.timeout = timeout
        #: The index of the node that is tried first: usually the one that responded last.
        self._first_index = 0
        #: The node that responded to the last request.
        self._last_responder: str | None = None
        #: The cache of :meth:`_recent_revision`: the result for each node, and the time at which it was requested.
        self._revisions: dict[str, tuple[int | None, float]] = {}
        #: True if any node has ever responded. The addresses and the CA certificate are then known to be correct.
        self.has_responded = False
        self._connect_timeout = CONNECT_TIMEOUT
        self._connections = PerProcess(lambda: _Connections(place))
        self._choice = ClusterChoice()
        self._is_closed = False
        self._follower = Follower(place.dev_directory, place.dev) if place.dev_directory else None
        #: The last result of :meth:`pinned`. It shares the connections and the follower.
        self._pinned: Transport | None = None
        self._is_pinned = False
        #: The cluster to which this transport is pinned.
        self._cluster_id: str | None = None

    @property
    def place(self) -> Place:
        if self.is_default and Transport.test_place:
            return Transport.test_place
        if self._follower and (dev := self._follower.dev) and dev != self._place.dev:
            self._place = replace(self._place, nodes=dev.nodes, dev=dev, is_guess=False)
        return self._place

    def pinned(self) -> Transport:
        """Return the transport for a handle that holds an id of the current cluster, such as a task or a session.

        If ``tenure dev`` restarts as another cluster, this transport moves on to it, but the pinned one raises
        :class:`OtherCluster`. For a cluster that the application has named, both are the same.
        """
        if not self._follower or not self.place.dev or self._is_pinned or (self.is_default and Transport.test_place):
            return self
        id, pinned = self._follower.cluster_id(), self._pinned
        if pinned is None or pinned._cluster_id not in (None, id):
            pinned = self._pinned = copy.copy(self)
            pinned._is_pinned, pinned._pinned = True, None
        # Without an id, the first request determines the cluster.
        pinned._cluster_id = pinned._cluster_id or id
        pinned.has_responded |= self.has_responded
        return pinned

    def close(self) -> None:
        """End the running watches. Close the idle connections now, and the others after their requests."""
        pool = self._connections.get()
        with pool.lock:
            self._is_closed = True
            if self._pinned is not None:
                self._pinned._is_closed = True
            _close_all(pool.idle, process())
            for watch in pool.watches:
                watch.hang_up()

    def hang_up_on_close(self, watch: Hangup) -> None:
        """Let :meth:`close` end the requests of a watch."""
        pool = self._connections.get()
        with pool.lock:
            pool.watches.add(watch)

    def check_guards(self) -> None:
        """Raise an error if this process must not give work to the cluster."""
        for guard in Transport.guards:
            guard(self)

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
        brief: bool = False,
        hangup: Hangup | None = None,
        identity: WriteIdentity | None = None,
    ) -> Reply:
        """Send a request to one node after the other until one responds.

        ``wait`` is the time that a normal response may take because the node waits for something. With ``node``, only
        that node is tried. ``first`` is the index of the node to begin with. With ``once``, no node is tried twice.
        With ``identity``, which writes of keys get by default, a write is repeated under an idempotency key.

        The request is repeated until the timeout, which does not count the time of a transfer that makes progress.
        With ``node`` or ``brief``, or if the settings seem wrong, it fails after about a second without any contact.
        """
        if repeatable is None and method != "GET" and path.startswith(KEY_PATHS):
            identity = identity or WriteIdentity()
        repeatable = method == "GET" if repeatable is None else repeatable
        start = time.monotonic()
        if queued_for := QUEUED_FOR.get():
            QUEUED_FOR.set(0.0)
            start -= queued_for
        end = start + (self.timeout if timeout is None else timeout) + wait
        failure: TenureError | None = None
        # The nodes that have refused the token, each with its error.
        refusals: dict[str, TenureError] = {}
        # `maybe_applied` records that some try may have executed the write, so that the error of a later try does not
        # hide that. `is_in_doubt` says the same about the earlier tries with this identity.
        is_write, maybe_applied = method != "GET", bool(identity and identity.is_in_doubt)
        if is_write and path.startswith(WORK_PATHS):
            self.check_guards()
        if is_write and path.startswith(("/v1/tasks", "/v1/jobs", "/v1/signals")):
            headers = {**parent_header(), **(headers or {})}
        pause, is_first_round = _PAUSE_FIRST, True
        hangup = hangup or Hangup()
        # Each pass of this loop is one round over all nodes, followed by a growing pause. `was_received` says that some
        # node has received the request in this round, and `may_come_back` that the other nodes may only be restarting.
        while True:
            is_right_cluster = self._follow_dev(end)
            nodes = (node,) if node else self.place.nodes
            was_received = may_come_back = False
            first_index = 0 if node else self._first_index if first is None else first
            for offset in range(len(nodes)):
                index = (first_index + offset) % len(nodes)
                left = end - time.monotonic()
                if left <= 0:
                    break
                try_limit = _time_per_node(left, wait, len(nodes)) if repeatable else left
                # The first try of a long poll is cut short, so that a frozen node delays it only briefly. Later tries
                # get the usual time, so that a slow cluster still responds.
                if is_first_round and not offset and len(nodes) > 1 and not is_write and 0 < wait <= LONG_POLL:
                    try_limit = min(try_limit, wait + LONG_POLL_GRACE)
                try:
                    if not is_right_cluster:
                        raise Unreached("`tenure dev` has ended", sent=False)
                    if identity:
                        request = (method, path, body, headers or {})
                        reply = self._ask_with_idempotency_key(nodes[index], request, identity, end, len(nodes), hangup)
                    elif is_write and repeatable and not wait and failure and failure.code == "no-quorum":
                        request = (method, path, body, headers or {})
                        reply = self._ask_with_more_time(nodes[index], request, end, len(nodes), hangup)
                    else:
                        if not repeatable and len(nodes) > 1 and self._last_responder != nodes[index]:
                            self._probe(nodes[index], min(left / 2, SHARE_MAX), hangup)
                            try_limit = max(end - time.monotonic(), 0.001)
                        reply = self._ask(nodes[index], method, path, body, headers or {}, try_limit, wait, hangup)
                except Unreached as unreached:
                    # The time in which a transfer made progress extends the timeout. That holds only in the first
                    # round, so that a connection that breaks again and again ends the request.
                    end += unreached.gained if is_first_round else 0.0
                    was_received = was_received or (unreached.sent and not unreached.hint)
                    # Waiting makes sense unless the settings seem wrong: no node has ever responded, and either the
                    # address is only a guess or the error has a hint, as for a refused certificate.
                    may_come_back |= self.has_responded or not (unreached.hint or self.place.is_guess)
                    maybe_applied |= is_write and unreached.sent
                    # An error that a node has sent says more than a missing response, so it is not replaced.
                    failure = failure if failure and failure.code != "unreachable" else _unreachable(nodes, unreached)
                    if not node:
                        # The next request begins at the following node. But if the try was shorter than `wait`, this
                        # node could not have responded in time, so it stays the first.
                        self._first_index, self._last_responder = (index + (try_limit > wait)) % len(nodes), None
                    if unreached.sent and not (identity.may_repeat if identity else repeatable):
                        message = f"no answer from {nodes[index]}: {unreached}"
                        raise Unavailable(message, code="deadline", hint=CHECK_HINT, maybe_applied=True) from None
                except TenureError as error:
                    error.maybe_applied |= identity.is_in_doubt if identity else maybe_applied
                    maybe_applied = is_write and error.maybe_applied
                    may_repeat = identity.may_repeat if identity else repeatable
                    if error.maybe_applied and not may_repeat:
                        raise
                    if isinstance(error, Unavailable):
                        failure = error
                    elif error.code == "unauthorized" and nodes[index] not in refusals:
                        # This node may belong to another cluster, so its first refusal needs a majority to be final.
                        refusals[nodes[index]] = error
                        if len(refusals) > len(nodes) // 2:
                            raise
                    else:
                        raise
                    was_received = True
                else:
                    if not node:
                        self._first_index, self._last_responder = index, nodes[index]
                    self.has_responded = True
                    return reply
            keeps_trying = was_received or (may_come_back and not node and not brief)
            # Without a reason to keep trying, the pause has no limit, and ends the request when it has grown too long.
            if once or time.monotonic() + pause >= end or (not keeps_trying and pause > _GIVE_UP_PAUSE):
                # A refusal says more than a missing response. But a request that waits may have had too little time
                # left for a node that accepts the token.
                if refusals and not wait:
                    failure = refusals.popitem()[1]
                failure = failure or _unreachable(nodes, Unreached("no answer in time", sent=False))
                if identity and identity.is_in_doubt and failure.code == "unreachable":
                    failure = Unavailable(failure.message, code="deadline", hint=CHECK_HINT)
                failure.maybe_applied |= maybe_applied
                raise _with_total_wait(failure, time.monotonic() - start)
            if not was_received:
                self._connect_timeout = FAR_CONNECT_TIMEOUT
            time.sleep(pause * random.uniform(0.5, 1.0))
            hangup.use(None)  # Raises `HungUp` also while no node accepts a connection.
            pause = next_pause(pause, _PAUSE_FIRST, _PAUSE_MAX if keeps_trying else math.inf)
            is_first_round = False

    def send_hedged(self, method: str, path: str, *, headers: Mapping[str, str], timeout: float) -> Reply:
        """Send an urgent request to the node that responded last and, until a node responds, also to the other nodes.

        All nodes are asked within the first quarter of the timeout. The request must be harmless if several nodes
        execute it.
        """
        nodes, first = self.place.nodes, self._first_index % len(self.place.nodes)
        if len(nodes) == 1:
            return self.send(method, path, headers=headers, repeatable=True, timeout=timeout)
        end, has_ended = time.monotonic() + timeout, threading.Event()

        def ask(node: str) -> Reply:
            while True:
                try:
                    left = end - time.monotonic()
                    # The node gets the whole time of the try. It needs more than a second if it has lost its link to
                    # the master, and has to find a way through another voter.
                    fields = {**headers, "X-Timeout-Ms": str(max(1, int(min(left, SHARE_MAX) * 1000)))}
                    return self.send(method, path, headers=fields, repeatable=True, node=node, timeout=left, once=True)
                except TenureError as error:
                    # The addresses change if `tenure dev` restarts.
                    may_retry = is_transient(error) and node in self.place.nodes
                    if not may_retry or time.monotonic() + HEDGE_PAUSE >= end or has_ended.wait(HEDGE_PAUSE):
                        raise

        errors: list[Exception] = []
        # The nodes that have refused the token.
        refusers: set[str] = set()
        try:
            for node, outcome in hedged(ask, nodes[first:] + nodes[:first], min(timeout / 4, HEDGE_SPREAD_MAX)):
                if isinstance(outcome, Reply):
                    self._first_index, self._last_responder = nodes.index(node), node
                    return outcome
                if isinstance(outcome, TenureError) and outcome.code == "unauthorized":
                    refusers.add(node)
                    # The first node may belong to another cluster, so its refusal is final only if a majority has
                    # refused. Otherwise the retries end, and each other node finishes its current try.
                    if nodes[first] in refusers:
                        if len(refusers) > len(nodes) // 2:
                            raise outcome
                        has_ended.set()
                # A refusal from another address does not end the request, because the first node may only be slow, and
                # that address may belong to another cluster.
                elif (node == nodes[first] or nodes[first] in refusers) and not is_transient(outcome):
                    raise outcome
                errors.append(outcome)
        finally:
            has_ended.set()
        self._connect_timeout = FAR_CONNECT_TIMEOUT
        raise min(errors, key=is_transient)  # A refusal says more than a missing response.

    def prepare_failover(self) -> None:
        """Look up the names of all nodes in the background, because the name server may be down when a node fails."""
        self._connections.get().names.prepare(self.place.nodes)

    def delete(self, path: str, *, headers: Mapping[str, str] | None = None) -> bool:
        """Delete the object at ``path``. Returns false if it did not exist."""
        try:
            self.send("DELETE", path, headers=headers)
        except NotFound:
            return False
        return True

    def rows(self, path: str, field: str, query: Mapping[str, object] | None = None) -> Iterator[Any]:
        """Yield the rows of all pages of a list."""
        for page in pages(lambda after: self.send("GET", with_query(path, {**(query or {}), "after": after})).json()):
            yield from page[field]

    def _follow_dev(self, end: float) -> bool:
        """Find ``tenure dev`` again if it has restarted. Returns false if a pinned request must wait for that."""
        follower = self._follower
        # If a node has responded although no `tenure dev` was found, it is an ordinary node at the default address, and
        # the client stays with it.
        if not follower or (self.has_responded and not follower.dev) or (self.is_default and Transport.test_place):
            return True
        id = follower.refresh(lambda nodes: self._ask_for_cluster_id(nodes, end))
        if not self._is_pinned:
            return True
        self._cluster_id = self._cluster_id or id
        if id not in (None, self._cluster_id):
            raise OtherCluster
        return id == self._cluster_id

    def _ask_for_cluster_id(self, nodes: tuple[str, ...], end: float) -> str | None:
        for node in nodes:
            try_limit = max(SHARE_MIN, min(SHARE_MAX, (end - time.monotonic()) / (2 * len(nodes))))
            with suppress(Unreached, TenureError, KeyError, TypeError):
                id = str(self._ask(node, "GET", "/v1/status", None, {}, try_limit, 0.0, Hangup()).json()["cluster_id"])
                if id.strip("0-"):  # All digits are zero until the node has joined its cluster.
                    return id
        return None

    def _ask_with_idempotency_key(
        self, node: str, request: _Request, identity: WriteIdentity, end: float, node_count: int, hangup: Hangup
    ) -> Reply:
        """Send one try of a write to one node, with an idempotency key if the node gives a revision for it."""
        method, path, body, headers = request
        try:
            recent = self._recent_revision(node, _time_per_node(end - time.monotonic(), 0.0, node_count), hangup)
            if recent is None and node_count > 1 and self._last_responder != node:
                self._probe(node, max(_time_per_node(end - time.monotonic(), 0.0, node_count), 0.001), hangup)
            key_headers = identity.begin_try(recent)
            left = max(end - time.monotonic(), 0.001)
            # Without a key, the write cannot be repeated at another node, so this try gets all the time that is left.
            try_limit = _time_per_node(left, 0.0, node_count) if key_headers else left
            all_headers, longest = {**headers, **key_headers}, left if key_headers else 0.0
            try:
                return self._ask(node, method, path, body, all_headers, try_limit, 0.0, hangup, longest)
            except Unreached as unreached:
                identity.end_try(maybe_applied=unreached.sent)
                raise
            except TenureError as error:
                raise identity.refused(error) from None
        except (Unreached, Unavailable):
            self._revisions.pop(node, None)
            raise

    def _ask_with_more_time(self, node: str, request: _Request, end: float, node_count: int, hangup: Hangup) -> Reply:
        """Retry a write that has failed with ``no-quorum``, which may only mean that the commit needed more time.

        A node that proves with a read that it reaches the master may use all the time that is left.
        """
        self._revisions.pop(node, None)
        try:
            has_master = (
                self._recent_revision(node, _time_per_node(end - time.monotonic(), 0.0, node_count), hangup) is not None
            )
        except Unavailable:
            raise
        except TenureError:  # The token may not be allowed to read.
            has_master = False
        left = max(end - time.monotonic(), 0.001)
        return self._ask(
            node, *request, _time_per_node(left, 0.0, node_count), 0.0, hangup, left if has_master else 0.0
        )

    def _has_master(self, node: str, try_limit: float) -> bool:
        """Return true if a node responds to a read, which needs the master but no disk."""
        try:
            self._ask(node, "GET", "/v1/idempotency", None, {}, try_limit, 0.0, Hangup())
        except (Unreached, TenureError):
            return False
        return True

    def _recent_revision(self, node: str, try_limit: float, hangup: Hangup) -> int | None:
        """Return a recent revision to send with an idempotency key, or ``None`` if a proxy blocks the request."""
        known, sent_at = self._revisions.get(node), now()
        if known and sent_at - known[1] < RECENT:
            return known[0]
        since: int | None = None
        try:
            # A proxy may pass on only certain paths.
            with suppress(proxies.NotANode):
                reply = self._ask(node, "GET", "/v1/idempotency", None, {}, max(try_limit, 0.001), 0.0, hangup)
                since = reply.json().get("since")
        except Unreached as unreached:
            # Only this read was sent, and not the write that it prepares.
            unreached.sent = False
            raise
        self._revisions[node] = (since, sent_at)
        return since

    def _probe(self, node: str, try_limit: float, hangup: Hangup) -> None:
        """Raise ``Unreached`` unless a node shows a sign of life, before it gets a request that cannot be repeated.

        A frozen node and the proxy of a dead one accept connections, and the outcome would be unknown.
        """
        # A proxy may pass on only the paths of the API.
        for path in ("/livez", "/v1/status"):
            try:
                with suppress(TenureError):
                    self._ask(node, "GET", path, None, {}, try_limit, 0.0, hangup)
                return
            except Unreached as unreached:
                unreached.sent = False
                if path != "/livez" or not isinstance(unreached, proxies.NotANode):
                    raise

    def _is_alive(self, node: str, try_limit: float) -> bool:
        try:
            self._probe(node, try_limit, Hangup())
        except Unreached:
            return False
        return True

    def _ask(
        self,
        node: str,
        method: str,
        path: str,
        body: bytes | dict[str, Any] | None,
        headers: Mapping[str, str],
        try_limit: float,
        wait: float,
        hangup: Hangup,
        longest: float = 0.0,
    ) -> Reply:
        """Send a request to one node, once. Raises ``Unreached``, or the error in the node's response.

        A node that reaches the master may take ``longest`` seconds instead of ``try_limit``, because its disks may be
        slow.
        """
        sent_at = now()
        # The node is told a shorter timeout than the client's own, so that it gives up first: its error says more than
        # a missing response.
        limit = max(0.75 * (try_limit - wait), longest - min(MARGIN_MAX, longest / 4))
        all_headers = {
            "Host": _host(node),
            "User-Agent": self.user_agent,
            "X-Timeout-Ms": str(max(1, int(limit * 1000))),
            **headers,
        }
        place = self.place
        # `tenure dev` and test clusters have their own way to tell one cluster from the next.
        has_choice = len(place.nodes) > 1 and not place.dev and place is not Transport.test_place
        if has_choice:
            all_headers[ONLY_CLUSTER] = self._choice.chosen
        content = json_text(body).encode() if isinstance(body, dict) else body
        if isinstance(body, dict):
            all_headers["Content-Type"] = "application/json"
        connection, is_confidential = self._connection(node, try_limit)
        if self.place.token and is_confidential:
            all_headers["Authorization"] = Hidden(f"Bearer {self.place.token}")
        is_reused = connection.sock is not None
        try:
            if not is_reused:
                connection.timeout = min(try_limit, self._connect_timeout)
                # `http.client` has no public way to choose the address of a connection and keep its name for TLS.
                vars(connection)["_create_connection"] = self._connections.get().names.connect
                connection.connect()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise Unreached(str(error) or type(error).__name__, sent=False, hint=_certificate_hint(error)) from None
        # `Line` wraps the socket, and fails after `try_limit` seconds without progress. Its two callbacks
        # check on another connection that the node is alive, and that it reaches the master.
        line = Line(connection.sock, try_limit, partial(self._is_alive, node), partial(self._has_master, node), longest)
        try:
            try:
                hangup.use(connection.sock)
                response = exchange(line, method, path, all_headers, content or b"")
            finally:
                hangup.use(None)
        except OSError as error:
            connection.close()
            if is_reused and not hangup.is_withdrawn:
                # A NAT or a firewall that has forgotten this connection has probably forgotten the others, too. If it
                # drops packets silently, each of them would cost another timeout, whichever node it leads to.
                self._connections.get().drop_idle(None if isinstance(error, socket.timeout) else node, sent_at)
            raise Unreached(str(error) or type(error).__name__, sent=True, gained=line.gained) from None
        except BaseException:
            connection.close()  # Its response would be mistaken for the response to the next request.
            raise
        pool, is_from_node = self._connections.get(), proxies.is_from_node(path, response)
        with pool.lock:
            is_pooled = response.is_reusable and is_from_node and not self._is_closed and not hangup.is_withdrawn
            if is_pooled:
                pool.idle.setdefault(node, []).append((connection, now()))
        if not is_pooled:
            connection.close()
        # A proxy in front of the node has produced this response.
        if not is_from_node:
            raise proxies.failure(node, response)
        reply = Reply(response.status, response.headers, response.body, node, sent_at)
        if reply.status >= 400:
            problem = reply.json()
            refusal = of_problem(reply.status, problem if isinstance(problem, dict) else {})
            if not has_choice or refusal.code != "wrong-cluster":
                raise refusal
            if self._choice.refused(node, all_headers[ONLY_CLUSTER], place.nodes):
                raise Unreached(_OTHER_CLUSTER, sent=False)
            raise Unavailable(f"{node}: {_OTHER_CLUSTER}", code="unreachable")
        if ONLY_CLUSTER in reply.headers and not self._choice.served(node, reply.headers[ONLY_CLUSTER]):
            raise Unreached(_OTHER_CLUSTER, sent=True)
        return reply

    def _connection(self, node: str, try_limit: float) -> tuple[http.client.HTTPConnection, bool]:
        """Return a connection, and true if no other machine can read what is sent through it."""
        is_local = node.startswith("unix:") or _is_local(node)
        pool = self._connections.get()
        is_encrypted = node.startswith("https://") or (pool.tls is not None and not is_local)
        while True:
            with pool.lock:
                idle = pool.idle.get(node)
                if not idle:
                    break
                # The oldest connection is taken only if it has expired, and is then closed below. Otherwise the newest
                # one is reused, so that the extra connections from a burst stay idle and expire.
                connection, since = idle.pop(-1 if now() - idle[0][1] < IDLE_MAX else 0)
            if now() - since < IDLE_MAX and not _is_closed(connection):
                return connection, is_local or is_encrypted
            connection.close()
        if node.startswith("unix:"):
            return _UnixConnection(node[len("unix:") :], try_limit), True
        if is_encrypted:
            pool.reload_ca()
            if pool.tls is None:
                hint = "set `ca` or TENURE_CA to the path of the cluster's CA certificate"
                raise TenureError(f"{node} uses HTTPS, and no CA certificate is set", code="config", hint=hint)
            address = node[len("https://") :] if node.startswith("https://") else node
            return http.client.HTTPSConnection(address, timeout=try_limit, context=pool.tls), True
        return http.client.HTTPConnection(node, timeout=try_limit), is_local


def _close_all(idle: _Idle, owner: tuple[int, int]) -> None:
    """Close idle connections, unless they belong to the process before a fork."""
    while idle and owner == process():
        for connection, _ in idle.popitem()[1]:
            connection.close()


def _is_closed(connection: http.client.HTTPConnection) -> bool:
    """Return true if the node has closed an idle connection, or has sent unexpected data on it."""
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


def _time_per_node(left: float, wait: float, node_count: int) -> float:
    """Return the time that a repeatable request gets at one node. It may be frozen, so half is kept for others."""
    share = max((left - wait) / 2, SHARE_MIN) if node_count > 1 else left
    return min(left, wait + min(share, SHARE_MAX))


def is_transient(error: Exception) -> bool:
    """Return true if a retry may succeed. That includes an unknown response of a proxy, whose code is ``internal``."""
    return isinstance(error, Unavailable) or (isinstance(error, TenureError) and error.code == "internal")


def may_be_starting(error: TenureError) -> bool:
    """Return true if an error is transient, and has no known cause such as a refused certificate."""
    return is_transient(error) and (error.code != "unreachable" or error.hint == _START_HINT)


def _with_total_wait(error: TenureError, total: float) -> TenureError:
    """Add the time of all tries to an error in which a node may have named the time of its own try."""
    if error.code != "no-quorum":
        return error
    message = f"{error.message}; the client gave up after {total:.1f}s"
    return Unavailable(message, code=error.code, hint=error.hint, maybe_applied=error.maybe_applied)


def _unreachable(nodes: tuple[str, ...], unreached: Unreached) -> Unavailable:
    hint = unreached.hint or _START_HINT
    return Unavailable(f"no node was reached at {', '.join(nodes)}: {unreached}", code="unreachable", hint=hint)


def _certificate_hint(error: Exception) -> str | None:
    """Return the hint for a certificate that was refused."""
    code = error.verify_code if isinstance(error, ssl.SSLCertVerificationError) else None
    if code in _WRONG_TIME:
        return "compare this machine's clock with the node's clock: they may differ by an hour at most"
    if code in _UNKNOWN_ISSUER:
        return (
            "if the secret of the cluster was replaced, write the new output of `tenure secret authority` into the "
            "file of `ca` or TENURE_CA, or run `tenure context add` again"
        )
    return None


def escape(text: str) -> str:
    """Escape a name for a path or a query."""
    return quote(text, safe="")


def with_query(path: str, parameters: Mapping[str, object]) -> str:
    """Return a path with the parameters that are set. ``True`` is a flag."""
    given = {name: value for name, value in parameters.items() if value is not None and value is not False}
    query = "&".join(name if value is True else f"{name}={escape(str(value))}" for name, value in given.items())
    return f"{path}?{query}" if query else path


#: Time in seconds for which a call has waited for its thread. It counts towards the timeout of its first request.
QUEUED_FOR: ContextVar[float] = ContextVar("tenure_queued_for", default=0.0)

#: The beginnings of the paths at which a write can make a handler run.
WORK_PATHS = ("/v1/tasks", "/v1/jobs", "/v1/schedules", "/v1/actors", "/v1/dead-letters", "/v1/signals")

#: Time in seconds for which one request of a long poll waits at a node.
LONG_POLL = 2.0

#: Time in seconds by which the first node may be late with its response to a long poll, before another one is asked.
LONG_POLL_GRACE = 1.5

#: The first and the longest pause in seconds between two rounds. Up to half of each pause is left out at random.
_PAUSE_FIRST = 0.02
_PAUSE_MAX = 0.5

#: The pause in seconds beyond which a request ends if it has no reason to keep trying.
_GIVE_UP_PAUSE = 1.0

#: The least and the most time in seconds that a repeatable request waits for a node that does not respond.
SHARE_MIN = 0.1
SHARE_MAX = 4.0

#: The most time in seconds until a hedged request has gone to all nodes, and the pause before it retries a node.
HEDGE_SPREAD_MAX = 1.0
HEDGE_PAUSE = 0.1

#: The most time in seconds by which a node that waits for a commit gives up before the client does.
MARGIN_MAX = 1.0

#: Timeout in seconds for a connection. It is short, because another node may respond immediately. After a round in
#: which no node was reached, the longer one allows for a congested network, and for the kernel to resend a lost packet.
CONNECT_TIMEOUT = 1.0
FAR_CONNECT_TIMEOUT = 3.0

#: Time in seconds after which an idle connection is not used again. A node closes it after a minute, and a write that
#: is sent at just that moment would have an unknown outcome.
IDLE_MAX = 30.0

#: OpenSSL's codes for a certificate that is not yet valid or has expired, and for one of an unknown authority.
_WRONG_TIME = (9, 10)
_UNKNOWN_ISSUER = (2, 7, 19, 20, 21)

#: The reason why a client skips a node.
_OTHER_CLUSTER = "it belongs to another cluster than the one that this client uses"

#: The hint for a node that does not respond, if no cause is known.
_START_HINT = "is it running? `tenure dev` starts a cluster, and TENURE_NODES names one"
