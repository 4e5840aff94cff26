"""The key-value store of a cluster."""

from __future__ import annotations

import time
from bisect import bisect_left
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._forms.fields import decoded, millis
from ._http import Reply, Transport, escape
from ._http.threads import Pool, each_in_own_thread, own_hangup
from .errors import NotFound
from .txn import Condition, Operation

if TYPE_CHECKING:
    from datetime import timedelta

    from .coordination.guards import AsyncSession
    from .sessions import Session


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
class Change:
    """A change of a key."""

    key: str
    revision: int
    #: The new value, or ``None`` if the key was removed.
    value: bytes | None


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
        revision: int | None = None,
        absent: bool = False,
        session: Session | None = None,
        ttl: float | timedelta | None = None,
    ) -> int:
        """Set a key and return its new revision.

        With ``revision``, the key must currently have that revision. With ``absent``, it must not exist. Otherwise,
        :class:`Conflict` is raised. The key is removed when its ``session`` ends, or after ``ttl`` seconds.
        """
        headers = {"Content-Type": "application/octet-stream"}
        if revision is not None:
            headers["If-Match"] = str(revision)
        if absent:
            headers["If-None-Match"] = "*"
        options = [f"session={session.id}"] if session else []
        options += [f"ttl={millis(ttl)}ms"] if ttl is not None else []
        path = f"/v1/kv/{escape(key)}" + ("?" + "&".join(options) if options else "")
        body = value.encode() if isinstance(value, str) else value
        return int(self._http.send("PUT", path, body, headers=headers).json()["revision"])

    def delete(self, key: str, *, revision: int | None = None) -> bool:
        """Remove a key. Returns false if it did not exist."""
        headers = {} if revision is None else {"If-Match": str(revision)}
        try:
            self._http.send("DELETE", f"/v1/kv/{escape(key)}", headers=headers)
        except NotFound:
            return False
        return True

    def txn(
        self, *, when: Iterable[Condition] = (), then: Iterable[Operation] = (), or_else: Iterable[Operation] = ()
    ) -> TxnResult:
        """Atomically execute ``then`` if all conditions hold, and otherwise ``or_else``. See :mod:`tenure.txn`.

        A branch may write each key once. If the request gets no response, the error's ``maybe_applied`` is true.
        """
        body = {"when": [condition._fields for condition in when]}
        body |= {"then": [step._fields for step in then], "or_else": [step._fields for step in or_else]}
        answer = self._http.send("POST", "/v1/txn", body).json()
        steps = zip(body["then" if answer["held"] else "or_else"], answer["results"])
        values = {step["get"]: found and _value(step["get"], found) for step, found in steps if "get" in step}
        return TxnResult(answer["held"], answer["revision"], values)

    def list(self, prefix: str = "") -> Iterator[Value]:
        """Yield the keys that have this prefix, in sorted order."""
        for page in self._pages(prefix):
            yield from (_value(entry["key"], entry) for entry in page["keys"])

    def _pages(self, prefix: str) -> Iterator[Any]:
        after = ""
        while True:
            page = self._http.send("GET", f"/v1/kv?prefix={escape(prefix)}&after={escape(after)}").json()
            yield page
            if not page["more"]:
                return
            after = page["keys"][-1]["key"] if page["keys"] else after

    def watch(
        self, prefix: str = "", *, after: int | None = None, snapshot: bool = False, timeout: float | None = None
    ) -> Iterator[Change]:
        """Yield every change to keys with this prefix, in order, starting now or after the revision ``after``.

        With ``snapshot``, the existing keys come first, and no later change is missed. With ``timeout``, the iterator
        ends once nothing has changed for that long.
        """
        if snapshot and after is not None:
            raise ValueError("give only one of `after` and `snapshot`")
        return self._with_snapshot(prefix, timeout) if snapshot else self._changes(prefix, after, timeout)

    def _with_snapshot(self, prefix: str, timeout: float | None) -> Iterator[Change]:
        # Each page has its own revision, and already shows the changes of its keys until then.
        last_keys, revisions = [], []
        for page in self._pages(prefix):
            yield from (Change(entry["key"], entry["revision"], decoded(entry, "value")) for entry in page["keys"])
            if page["keys"] or not page["more"]:
                last_keys += [page["keys"][-1]["key"]] if page["more"] else []
                revisions.append(page["revision"])
        for change in self._changes(prefix, revisions[0], timeout):
            if change.revision > revisions[bisect_left(last_keys, change.key)]:
                yield change

    def _changes(self, prefix: str, after: int | None, timeout: float | None) -> Iterator[Change]:
        http, position, quiet = self._http.pinned(), after, time.monotonic()
        while timeout is None or time.monotonic() - quiet < timeout:
            if position is None:
                # The list has the revision of the state that it shows.
                position = int(http.send("GET", f"/v1/kv?prefix={escape(prefix)}&keys_only&limit=1").json()["revision"])
            span = 20.0 if timeout is None else max(0.0, min(20.0, quiet + timeout - time.monotonic()))
            path = f"/v1/kv?watch&prefix={escape(prefix)}&from={position}&wait={int(span * 1000)}ms"
            page = http.send("GET", path, wait=span, timeout=30.0, hangup=own_hangup()).json()
            position = int(page["next"])
            for change in page["changes"]:
                value = None if change.get("deleted") else decoded(change, "value")
                yield Change(change["key"], change["revision"], value)
                quiet = time.monotonic()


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
        revision: int | None = None,
        absent: bool = False,
        session: AsyncSession | None = None,
        ttl: float | timedelta | None = None,
    ) -> int:
        """Set a key and return its new revision."""
        owner = session._session if session else None
        return await self._pool.call(self._kv.put, key, value, revision=revision, absent=absent, session=owner, ttl=ttl)

    async def delete(self, key: str, *, revision: int | None = None) -> bool:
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

    def watch(
        self, prefix: str = "", *, after: int | None = None, snapshot: bool = False, timeout: float | None = None
    ) -> AsyncIterator[Change]:
        """Yield every change to keys with this prefix, in order."""
        return each_in_own_thread(self._kv.watch(prefix, after=after, snapshot=snapshot, timeout=timeout))


def _value(key: str, entry: Any) -> Value:
    return Value(key, decoded(entry, "value"), entry["revision"])


def _revision(reply: Reply) -> int:
    return int(reply.headers.get("x-revision", 0))


__all__ = ["AsyncKv", "Change", "Kv", "TxnResult", "Value"]
