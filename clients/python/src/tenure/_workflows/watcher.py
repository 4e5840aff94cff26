"""The watcher of parked operations. It lets them go on beside active ones, and suspends an attempt that only waits."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from contextvars import Context

from .._base.clock import now
from ..steps._coroutines import in_thread, pass_turns
from ..steps.errors import Suspended
from .event_loop import has_foreign_work
from .operations import Operations, warn_of_foreign_work
from .records import Records, is_ready


class Watcher:
    """Has a task in each event loop with a parked operation."""

    def __init__(self, operations: Operations, records: Records) -> None:
        self._all = operations
        self._attempt = operations.attempt
        self._records = records
        self._tasks: dict[asyncio.AbstractEventLoop, asyncio.Task[None]] = {}

    def start(self) -> None:
        loop = asyncio.get_running_loop()
        if loop not in self._tasks or self._tasks[loop].done():
            # In an empty context, its task and timers do not count as work of the function.
            self._tasks[loop] = Context().run(loop.create_task, self._watch())

    async def _watch(self) -> None:
        await asyncio.sleep(0)  # With eager tasks, this runs before the operation has parked.
        next_read = now() + READ_INTERVAL
        while self._all.parked:
            if not self._all.active:
                await self._suspend_at_rest()
            elif now() < next_read:
                with suppress(asyncio.TimeoutError):
                    await asyncio.wait_for(self._all.idle.until(lambda: not self._all.active), next_read - now())
            else:
                await self._wake_ready()
                next_read = now() + READ_INTERVAL

    async def _wake_ready(self) -> None:
        # An operation that parks during the read may know a newer record.
        parked = self._all.parked.copy()
        with suppress(Exception, Suspended):  # The next read or the next attempt finds them.
            await in_thread(self._records.refresh, set(parked.values()))
        self._all.wake(*(operation for operation, name in parked.items() if is_ready(self._records[name])))

    async def _suspend_at_rest(self) -> None:
        """Suspend the attempt, unless one of its operations changes first."""
        changes, end = self._all.changes, now() + FOREIGN_WORK_MAX
        # Work that ends just before one look has reached its next operation by the second.
        while (is_busy := await self._is_busy() or await self._is_busy()) and now() < end:
            if self._all.changes != changes:
                return
            await asyncio.sleep(LOOK_INTERVAL)
        if self._all.changes != changes:
            return
        if not self._all.is_closed or self._all.state.steps.root in self._parked_tasks():
            self._suspend(is_busy)
        self._all.wake(*self._all.parked)

    def _suspend(self, is_busy: bool) -> None:
        suspension, root = self._all.suspension(), self._all.state.steps.root
        self._all.state.ending.note(suspension)
        if is_busy:
            warn_of_foreign_work(self._attempt, suspension.step)
            if root and root.get_loop() is asyncio.get_running_loop() and root not in self._parked_tasks():
                root.cancel()

    async def _is_busy(self) -> bool:
        await pass_turns()
        return has_foreign_work(self._attempt, self._parked_tasks())

    def _parked_tasks(self) -> set[object]:
        return {operation.task for operation in self._all.parked.copy()}


#: The time in seconds between two reads of the steps, while some operations are active and others are parked.
READ_INTERVAL = 1.0

#: The time in seconds for which work outside of steps delays a suspension, and the time between two looks at it.
FOREIGN_WORK_MAX = 1.0
LOOK_INTERVAL = 0.02
