"""Counters that all clients can add to."""

from __future__ import annotations

import uuid

from .._http import Transport, escape
from .._http.threads import Pool


class Counter:
    """A replicated counter. Each addition is applied once, even if the client had to retry the request."""

    def __init__(self, http: Transport, name: str) -> None:
        self._http = http
        self._path = f"/v1/counters/{escape(name)}"
        self._name = name

    @property
    def value(self) -> int:
        """The current value."""
        return int(self._http.send("GET", self._path).json()["value"])

    def add(self, by: int = 1, *, key: str | None = None) -> int:
        """Add to the counter and return its new value.

        ``key`` is an idempotency key: a second addition with the same key within an hour has no effect. Without
        it, the addition gets a random key. Either key counts against the quota for that hour.
        """
        # A random key makes retries safe. The name is shortened, because a key has at most 512 bytes.
        once = key or f"{self._name[:400]}#{uuid.uuid4().hex}"
        return int(self._http.send("POST", self._path, {"by": by, "once": once}, repeatable=True).json()["value"])

    def remove(self) -> bool:
        """Remove the counter, so that its value is zero again. Returns false if it did not exist."""
        return self._http.delete(self._path)


class AsyncCounter:
    """A :class:`tenure.Counter` for ``async`` code."""

    def __init__(self, counter: Counter, pool: Pool) -> None:
        self._counter = counter
        self._pool = pool

    async def value(self) -> int:
        """Return the current value."""
        return await self._pool.call(lambda: self._counter.value)

    async def add(self, by: int = 1, *, key: str | None = None) -> int:
        """Add to the counter and return its new value. ``key`` is an idempotency key."""
        return await self._pool.call(self._counter.add, by, key=key)

    async def remove(self) -> bool:
        """Remove the counter, so that its value is zero again. Returns false if it did not exist."""
        return await self._pool.call(self._counter.remove)
