"""Shards for ``async`` code.

Each class wraps its blocking counterpart, such as ``Shards``, and runs its blocking calls in threads.

``AsyncShardMembership.run`` cancels the work on a shard when the shard is about to be lost. A shard also ends when the
work itself releases it, and that must not cancel the work. So each release calls ``give_up`` first, which marks it as
intended.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Any

from .._base.leases import give_up, run_during
from .._http.polling import end_of
from .._http.threads import Acquisition, Pool, acquisition, in_own_thread, own_hangup
from .._http.watching import AsyncWatch
from ..errors import Lost
from ._membership import ShardMembership
from ._set import ShardHolder, Shards
from ._shard import Shard

if TYPE_CHECKING:
    from typing_extensions import Self


class AsyncShards:
    """A set of :class:`tenure.Shards` for ``async`` code."""

    def __init__(self, shards: Shards, pool: Pool) -> None:
        self._shards = shards
        self._pool = pool
        self.name = shards.name
        self.count = shards.count

    def shard_of(self, key: str | bytes) -> int:
        """Return the shard for a key."""
        return self._shards.shard_of(key)

    def join(self, value: str = "", *, ttl: float = 6.0) -> Acquisition[AsyncShardMembership]:
        """Join the set. Other clients can read ``value``."""
        return acquisition(lambda: self._shards.join(value, ttl=ttl), ShardMembership.leave, AsyncShardMembership)

    async def holders(self) -> dict[int, ShardHolder]:
        """Return the holder of each shard that is currently held."""
        return await self._pool.call(self._shards.holders)

    def watch(self, *, timeout: float | None = None) -> AsyncIterator[dict[int, ShardHolder]]:
        """Yield the current holders, and then the new holders after each change. Brief states may be skipped."""
        return AsyncWatch(self._shards._watch(timeout))


class AsyncShardMembership:
    """A :class:`tenure.ShardMembership` for ``async`` code. Iterate over it to receive each shard that is granted."""

    def __init__(self, member: ShardMembership) -> None:
        self._member = member

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *error: Any) -> None:
        await in_own_thread(lambda: self._member.__exit__(*error))

    async def __aiter__(self) -> AsyncIterator[AsyncShard]:
        while shard := await self.next():
            yield shard

    async def next(self, timeout: float | None = None) -> AsyncShard | None:
        """Wait for the next shard, which you must release. Returns ``None`` after the timeout or :meth:`leave`."""
        # If this coroutine is cancelled, `_release` releases a shard that the thread still receives.
        shard = await in_own_thread(lambda: self._next(end_of(timeout)), _release)
        return AsyncShard(shard) if shard else None

    def _next(self, end: float) -> Shard | None:
        """Wait in a thread until the monotonic time ``end``, in short intervals so that a cancellation is noticed."""
        while True:
            own_hangup()  # Raises if the coroutine that waits for this thread was cancelled.
            left = end - time.monotonic()
            shard = self._member.next(max(0.0, min(left, CANCEL_CHECK_INTERVAL)))
            if shard or left <= CANCEL_CHECK_INTERVAL or self._member._is_leaving:
                return shard

    async def run(self, work: Callable[[AsyncShard], Awaitable[object]]) -> None:
        """Await ``work`` for each shard concurrently, and release the shard when ``work`` returns.

        This continues until you call :meth:`leave`, the membership is lost, or ``work`` raises an error. The method
        then revokes all shards, waits for their work, and raises the loss or the first error, if any. The work of a
        shard is cancelled if the shard is about to be lost, or if this coroutine is cancelled.
        """
        errors: list[Exception] = []
        tasks: set[asyncio.Task[None]] = set()

        async def work_on(shard: AsyncShard) -> None:
            # `run_during` awaits the work. It cancels the work and raises `loss` if the time in `valid_for` is about to
            # run out, or if the flag `_ended` shows that the shard has ended early.
            loss = Lost(f"shard {shard.number} may be lost, so its work was cancelled", code="lost")
            try:
                await run_during(lambda: shard.valid_for, shard._shard._ended, work(shard), loss=loss, held=shard)
            except Exception as error:
                errors.append(error)
                # This revokes all shards without waiting for them, which ends the `async for` below.
                await self.leave(timeout=0)

        def start(shard: AsyncShard) -> None:
            task = asyncio.ensure_future(work_on(shard))
            tasks.add(task)
            task.add_done_callback(tasks.discard)
            task.add_done_callback(lambda _: shard.release())  # Also if the task is cancelled before it begins.

        try:
            async for shard in self:
                start(shard)
        except asyncio.CancelledError:
            for task in tasks:
                task.cancel()
            raise
        finally:
            # Revoke the remaining shards, and wait until their work has returned.
            await asyncio.gather(self.leave(timeout=0), *tasks, return_exceptions=True)
        if errors:
            raise errors[0]
        # All work has returned. Wait for the releases, and raise `Lost` if the membership was lost.
        await self.leave()
        self._member._check()

    async def leave(self, timeout: float | None = None) -> bool:
        """Revoke all shards, and wait until they are released or lost. Returns false after ``timeout`` seconds."""
        return await in_own_thread(lambda: self._member.leave(timeout))


class AsyncShard:
    """A :class:`tenure.Shard` for ``async`` code."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self.number = shard.number
        self.fence = shard.fence
        self._right, self._session = shard._right, shard._session

    async def __aenter__(self) -> Self:
        self._shard.__enter__()
        return self

    async def __aexit__(self, *error: Any) -> None:
        give_up(self)
        self._shard.__exit__(*error)

    @property
    def valid_for(self) -> float:
        """The number of seconds for which the shard is guaranteed to be held. Stays zero once it may be lost."""
        return self._shard.valid_for

    @property
    def is_revoked(self) -> bool:
        """True if work on the shard must stop. Unless it is lost, you can still save work with its fencing token."""
        return self._shard.is_revoked

    def check(self) -> None:
        """Raise :class:`Lost` if the shard may be lost."""
        self._shard.check()

    async def wait_revoked(self, timeout: float | None = None) -> bool:
        """Wait until the shard is revoked or lost. Returns false after ``timeout`` seconds."""
        # This waits for the flag, but no longer than the membership's lease lasts.
        await self._shard._revoked.wait_during_async(self._shard._member._valid_for, timeout)
        return self.is_revoked

    async def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the shard is lost or released. Returns false after ``timeout`` seconds."""
        await self._shard._ended.wait_during_async(self._shard._member._valid_for, timeout)
        return self.valid_for == 0.0

    def release(self) -> None:
        """Tell the cluster, in the background, that work on the shard has stopped."""
        give_up(self)
        self._shard.release()


def _release(shard: Shard | None) -> None:
    if shard:
        shard.release()


#: Time in seconds after which a wait for a shard notices that its coroutine was cancelled.
CANCEL_CHECK_INTERVAL = 1.0
