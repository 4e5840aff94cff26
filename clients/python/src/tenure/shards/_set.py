"""A set of shards: finds the shard of a key, lists or watches the holders, and lets a process join the set."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from .._forms.fields import record
from .._http import Transport, escape
from .._http.polling import Steps
from .._http.watching import Poller, Watch
from ..errors import Invalid
from ..sessions import Session
from ._membership import ShardMembership


class Shards:
    """A set of shards. Each shard has one holder at a time, which receives a fencing token."""

    def __init__(self, http: Transport, name: str, count: int, memberships: set[ShardMembership]) -> None:
        if not name:
            raise Invalid("the name of a set of shards cannot be empty", code="invalid")
        if not 1 <= count <= COUNT_MAX:
            raise Invalid(f"a set has 1 to {COUNT_MAX} shards, not {count}", code="invalid")
        self._http = http
        self._path = f"/v1/shards/{escape(name)}"
        self._memberships = memberships
        self.name = name
        self.count = count

    def shard_of(self, key: str | bytes) -> int:
        """Return the shard for a key: the key's CRC-32C modulo the number of shards. Strings are encoded as UTF-8."""
        return _crc32c(key.encode() if isinstance(key, str) else key) % self.count

    def join(self, value: str = "", *, ttl: float = 6.0) -> ShardMembership:
        """Join the set. Other clients can read ``value``.

        If this process cannot renew its session for ``ttl`` seconds, its shards move to other members.
        """
        # Closing the client must not close this session, because only the membership knows whether the work on its
        # shards has stopped. So the last argument is a callback that does nothing.
        session = Session(self._http, ttl, "python", lambda _: None)
        path = f"{self._path}/members/{session.id}"
        try:
            joined = session._http.send("PUT", path, {"count": self.count, "value": value}, repeatable=True).json()
            return ShardMembership(session._http, session, path, joined, self._memberships, self.name)
        except BaseException:
            session.close()
            raise

    def holders(self) -> dict[int, ShardHolder]:
        """Return the holder of each shard that is currently held."""
        return self._holders(self._http.send("GET", self._path).json())

    def watch(self, *, timeout: float | None = None) -> Iterator[dict[int, ShardHolder]]:
        """Yield the current holders, and then the new holders after each change. Brief states may be skipped.

        With ``timeout``, the iterator ends once nothing has changed for that long.
        """
        return Watch(self._watch(timeout))

    def _watch(self, timeout: float | None) -> Steps[dict[int, ShardHolder]]:
        poller = Poller(self._http, timeout)
        return poller.until_closed(self._holder_maps(poller))

    def _holder_maps(self, poller: Poller) -> Steps[dict[int, ShardHolder]]:
        view = self._http.send("GET", self._path).json()
        while view is not None:
            yield self._holders(view)
            view = yield from poller.changed(self._path, view, "members")

    def _holders(self, view: Mapping[str, Any]) -> dict[int, ShardHolder]:
        # With another number, `shard_of` would lead to the wrong holder.
        if view["count"] not in (0, self.count):
            raise Invalid(f"the set {self.name!r} has {view['count']} shards, not {self.count}", code="invalid")
        grants = {grant["shard"]: {**member, **grant} for member in view["members"] for grant in member["grants"]}
        return {number: record(ShardHolder, grants[number]) for number in sorted(grants)}


@dataclass(frozen=True)
class ShardHolder:
    """The member that holds a shard."""

    session: str
    #: The value that the member passed to ``join``.
    value: str
    fence: int
    #: True if the member was told to stop. It holds the shard until it has done so.
    is_revoked: bool


@dataclass(frozen=True)
class ShardSetRow:
    """A summary of a set of shards, with its counts of shards, members, held shards and revoked shards."""

    name: str
    count: int
    members: int
    held: int
    revoked: int


def _crc32c(data: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in data:
        crc = _REMAINDERS[(crc ^ byte) & 0xFF] ^ (crc >> 8)
    return crc ^ 0xFFFFFFFF


def _remainder(value: int) -> int:
    for _ in range(8):
        value = (value >> 1) ^ (_CASTAGNOLI if value & 1 else 0)
    return value


#: The polynomial of CRC-32C, with its lowest bit first. ``zlib.crc32`` has another one.
_CASTAGNOLI = 0x82F63B78
_REMAINDERS = tuple(map(_remainder, range(256)))

#: The greatest number of shards in a set.
COUNT_MAX = 4096
