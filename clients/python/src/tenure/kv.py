"""The key-value store of a cluster."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal, cast, overload

from ._forms.fields import decoded, millis
from ._http import Reply, Transport, escape
from ._http.bound import cluster_header, cluster_of
from ._http.threads import Pool
from ._http.watching import Watch
from ._keys.transactions import send_transaction
from ._keys.watches import AsyncKeyWatch, Change, KeyWatcher, Resync, SnapshotEnd
from .errors import NotFound
from .txn import Condition, Operation

if TYPE_CHECKING:
    from datetime import timedelta

    from .coordination.guards import AsyncSession
    from .sessions import Session

#: The default of ``revision``. It differs from ``None``, which a caller easily passes for a key that was not found.
_ANY_REVISION: Any = ...


@dataclass(frozen=True)
class Value:
    """The value of a key."""

    key: str
    value: bytes
    #: The revision of the last write. Pass it to ``put`` for a compare-and-set.
    revision: int

    @property
    def text(self) -> str:
        """The value, decoded as a UTF-8 string."""
        return self.value.decode()


@dataclass(frozen=True)
class TxnResult:
    """The result of a transaction. It is true if all conditions held."""

    held: bool
    #: The revision of all writes, or the current revision if nothing was written.
    revision: int
    #: The keys that ``txn.get`` has read. A key that does not exist has the value ``None``.
    values: dict[str, Value | None]

    def __bool__(self) -> bool:
        return self.held


class Kv:
    """The key-value store of a cluster."""

    def __init__(self, http: Transport) -> None:
        self._http = http

    def get(self, key: str) -> Value | None:
        """Return a key's value and revision, or ``None`` if the key does not exist."""
        try:
            reply = self._http.send("GET", f"/v1/kv/{escape(key)}")
        except NotFound:
            return None
        return Value(key, reply.body, _revision(reply))

    def put(
        self,
        key: str,
        value: str | bytes,
        *,
        revision: int | None = _ANY_REVISION,
        absent: bool = False,
        session: Session | None = None,
        ttl: float | timedelta | None = None,
    ) -> int:
        """Set a key and return its new revision.

        With ``revision``, the key must currently have that revision, which is 0 if it does not exist. With ``absent``,
        it must not exist. Otherwise, :class:`Conflict` is raised. The key is removed when its ``session`` ends, or
        after ``ttl`` seconds.
        """
        headers = {"Content-Type": "application/octet-stream", **cluster_header(cluster_of(session))}
        if revision is not None or not absent:
            headers.update(_if_match(revision))
        if absent:
            headers["If-None-Match"] = "*"
        options = [f"session={session.id}"] if session else []
        options += [f"ttl={millis(ttl)}ms"] if ttl is not None else []
        path = f"/v1/kv/{escape(key)}" + ("?" + "&".join(options) if options else "")
        return int(self._http.send("PUT", path, _body(value), headers=headers).json()["revision"])

    def delete(self, key: str, *, revision: int | None = _ANY_REVISION) -> bool:
        """Remove a key. Returns false if it did not exist."""
        return self._http.delete(f"/v1/kv/{escape(key)}", headers=_if_match(revision))

    def txn(
        self, *, when: Iterable[Condition] = (), then: Iterable[Operation] = (), or_else: Iterable[Operation] = ()
    ) -> TxnResult:
        """Atomically execute ``then`` if all conditions hold, and otherwise ``or_else``. See :mod:`tenure.txn`.

        A branch may write each key once. If the request gets no response, the error's ``maybe_applied`` is true.
        """
        when, then, or_else = tuple(when), tuple(then), tuple(or_else)
        response = send_transaction(self._http, when, then, or_else)
        # The response has one result for each operation of the branch that ran. The result of a `get` is `None` if its
        # key does not exist.
        steps = zip((step._fields for step in (then if response["held"] else or_else)), response["results"])
        values = {step["get"]: found and _value(step["get"], found) for step, found in steps if "get" in step}
        return TxnResult(response["held"], response["revision"], values)

    def list(self, prefix: str = "") -> Iterator[Value]:
        """Yield the keys that have this prefix, in sorted order."""
        return (_value(entry["key"], entry) for entry in self._http.rows("/v1/kv", "keys", {"prefix": prefix}))

    @overload
    def watch(
        self,
        prefix: str = "",
        *,
        after: int | None = None,
        snapshot: bool = False,
        timeout: float | None = None,
        markers: Literal[False] = False,
    ) -> Iterator[Change]: ...

    @overload
    def watch(
        self,
        prefix: str = "",
        *,
        after: int | None = None,
        snapshot: bool = False,
        timeout: float | None = None,
        markers: bool,
    ) -> Iterator[Change | SnapshotEnd | Resync]: ...

    def watch(
        self,
        prefix: str = "",
        *,
        after: int | None = None,
        snapshot: bool = False,
        timeout: float | None = None,
        markers: bool = False,
    ) -> Iterator[Any]:
        """Yield every change to keys with this prefix, in order, starting now or after the revision ``after``.

        With ``snapshot``, the existing keys come first. If keys change while a large snapshot is read, it can report a
        key again, or as deleted. With ``timeout``, the iterator ends once nothing has changed for that long. It also
        ends when the client is closed, and it waits through an outage.

        If changes may have been missed, the iterator raises a :class:`TenureError` with the code ``compacted``. With
        ``markers``, it yields :class:`Resync` instead and continues, and :class:`SnapshotEnd` follows each snapshot.
        ``after`` can then be combined with ``snapshot``, which sends the existing keys only after a gap.
        """
        return Watch(self._watcher(prefix, after, snapshot, timeout, markers).open(after))

    def _watcher(
        self, prefix: str, after: int | None, snapshot: bool, timeout: float | None, markers: bool
    ) -> KeyWatcher:
        if snapshot and after is not None and not markers:
            raise ValueError("give only one of `after` and `snapshot`, or add `markers=True`")
        return KeyWatcher(self._http, prefix, snapshot, markers, timeout)


class AsyncKv:
    """The key-value store, with the methods of :class:`tenure.Kv` as coroutines.

    If you cancel a coroutine, its write may still take effect.
    """

    def __init__(self, kv: Kv, pool: Pool) -> None:
        self._kv = kv
        self._pool = pool

    async def get(self, key: str) -> Value | None:
        """Return a key's value and revision, or ``None`` if the key does not exist."""
        return await self._pool.call(self._kv.get, key)

    async def put(
        self,
        key: str,
        value: str | bytes,
        *,
        revision: int | None = _ANY_REVISION,
        absent: bool = False,
        session: AsyncSession | None = None,
        ttl: float | timedelta | None = None,
    ) -> int:
        """Set a key and return its new revision."""
        owner = session._session if session else None
        return await self._pool.call(self._kv.put, key, value, revision=revision, absent=absent, session=owner, ttl=ttl)

    async def delete(self, key: str, *, revision: int | None = _ANY_REVISION) -> bool:
        """Remove a key. Returns false if it did not exist."""
        return await self._pool.call(self._kv.delete, key, revision=revision)

    async def txn(
        self, *, when: Iterable[Condition] = (), then: Iterable[Operation] = (), or_else: Iterable[Operation] = ()
    ) -> TxnResult:
        """Atomically execute ``then`` if all conditions hold, and otherwise ``or_else``."""
        return await self._pool.call(self._kv.txn, when=when, then=then, or_else=or_else)

    async def list(self, prefix: str = "") -> Sequence[Value]:
        """Return the keys that have this prefix, in sorted order."""
        return await self._pool.call(lambda: tuple(self._kv.list(prefix)))

    @overload
    def watch(
        self,
        prefix: str = "",
        *,
        after: int | None = None,
        snapshot: bool = False,
        timeout: float | None = None,
        markers: Literal[False] = False,
    ) -> AsyncKeyWatch[Change]: ...

    @overload
    def watch(
        self,
        prefix: str = "",
        *,
        after: int | None = None,
        snapshot: bool = False,
        timeout: float | None = None,
        markers: bool,
    ) -> AsyncKeyWatch[Change | SnapshotEnd | Resync]: ...

    def watch(
        self,
        prefix: str = "",
        *,
        after: int | None = None,
        snapshot: bool = False,
        timeout: float | None = None,
        markers: bool = False,
    ) -> AsyncKeyWatch[Any]:
        """Yield every change to keys with this prefix, in order. For the options, see :meth:`tenure.Kv.watch`.

        The watch begins in the background, before any read, write or submission that this client makes later. To be
        sure that it has begun before another client acts, await it: ``changes = await client.kv.watch(prefix)``.
        Cancelling a wait for the next change, for example with ``asyncio.wait_for``, does not end the watch.
        """
        watcher = self._kv._watcher(prefix, after, snapshot, timeout, markers)
        # `start_first` opens the watch in the background, and makes later calls of this client wait for that.
        return AsyncKeyWatch(self._pool.start_first(lambda: watcher.open(after)))


def _body(value: object) -> bytes | dict[str, Any]:
    """Return the body that stores a value. A dictionary is stored as JSON."""
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, dict)):
        return value
    try:
        return bytes(memoryview(cast(bytes, value)))
    except TypeError:
        kind = type(value).__name__
        raise TypeError(f"a value must be a string or bytes, not `{kind}`; use json.dumps, for example") from None


def _value(key: str, entry: Any) -> Value:
    return Value(key, decoded(entry, "value"), entry["revision"])


def _if_match(revision: int | None) -> dict[str, str]:
    if revision is None:
        raise TypeError("`revision=None` would check nothing; pass 0 for a key that does not exist, or leave it out")
    return {} if revision is _ANY_REVISION else {"If-Match": str(revision)}


def _revision(reply: Reply) -> int:
    return int(reply.headers.get("x-revision", 0))


__all__ = ["AsyncKv", "Change", "Kv", "Resync", "SnapshotEnd", "TxnResult", "Value"]
