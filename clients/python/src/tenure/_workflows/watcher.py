"""The watcher decides when an ``async`` function that waits is suspended.

Suppose that a function gathers a wait for a signal and a step that sends a mail. Each of these calls is an *operation*.
The wait is *parked*, because its signal has not arrived, and the step is *active*. The attempt cannot be suspended yet,
because that would cut the step off. So ``_watch``, the main loop, does one of two things:

* While an operation is active, it polls the cluster, and wakes the parked operations that are ready (``_wake_ready``).
* When only parked operations are left, the attempt is *at rest*, and ``_suspend_at_rest`` ends it.

Two things can delay that suspension:

* The function may be *busy* with work outside of steps, such as an ``asyncio.sleep``, which a suspension would cut off,
  too. ``_stays_busy`` gives that work some time. After that the task pauses, because the attempt would otherwise hold a
  worker for as long as the wait lasts.
* Each attempt passes all earlier steps again. A function that starts another child whenever one ends would take
  quadratic time if it were suspended for each child. So an attempt with many steps *lingers*: it stays on its worker
  for a while and polls its children (``_lingers``).

Any progress during these delays calls the suspension off. It shows in the counter ``Operations.changes``, which grows
whenever an operation begins, parks, wakes or ends.

The *root* is the asyncio task of the function itself, and a *branch* is any of its asyncio tasks. ``pass_turns`` yields
to the event loop ``TURNS`` times, so that results can travel through nested asyncio tasks.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack, suppress
from contextvars import Context
from typing import Any

from .._base.clock import now
from ..attempts import Wait
from ..steps._coroutines import TURNS, in_thread, pass_turns
from ..steps.errors import Suspended
from .abandoned import AbandonedWaits
from .event_loop import Activity, activity_of, has_foreign_work
from .operations import TIMEOUT_ADVICE, Operations
from .records import Records, is_ready


class Watcher:
    """Runs one asyncio task in each event loop that has a parked operation."""

    def __init__(self, operations: Operations, records: Records, abandoned: AbandonedWaits) -> None:
        self._operations = operations
        self._attempt = operations.attempt
        self._records = records
        self._abandoned = abandoned
        self._tasks: dict[asyncio.AbstractEventLoop, asyncio.Task[None]] = {}
        self._began, self._read_at = now(), 0.0

    def start(self) -> None:
        loop = asyncio.get_running_loop()
        if loop not in self._tasks or self._tasks[loop].done():
            # In an empty context, its task and timers do not count as work of the function.
            self._tasks[loop] = Context().run(loop.create_task, self._watch())

    async def _watch(self) -> None:
        self._read_at = now()
        await asyncio.sleep(0)  # With eager tasks, this runs before the operation has parked.
        try:
            while self._operations.parked:
                if not self._operations.active:
                    await self._suspend_at_rest()
                elif (until_next_read := self._read_at + READ_INTERVAL - now()) > 0:
                    # This wait ends early when the last active operation has parked or ended.
                    await self._operations.idle.next(until_next_read)
                else:
                    await self._wake_ready()
        except (Exception, Suspended) as error:
            self._operations.abort(error)

    async def _wake_ready(self) -> None:
        """Read the steps from the store, and wake the parked operations whose steps are ready."""
        # An operation that parks during the read may know a newer record.
        parked = self._operations.parked.copy()
        # `pass_time` advances the simulated time of a test. On a real worker, it does nothing.
        await in_thread(self._operations.state.host.pass_time, self._operations.awaited(), now() - self._read_at)
        with suppress(Exception, Suspended):  # After a failed read, the next read or attempt finds the ready steps.
            await in_thread(self._records.refresh, {*parked.values()})
        self._read_at = now()
        # An operation that was cancelled during the read may have no record any more.
        self._operations.wake(
            *(it for it, name in parked.items() if (record := self._records.get(name)) and is_ready(record))
        )

    async def _suspend_at_rest(self) -> None:
        """Suspend the attempt or pause the task, unless one of the operations changes first."""
        changes, busy_limit = self._operations.changes, self._operations.busy_limit()

        # An abandoned wait is a stored wait that the function has cancelled or has not reached again. Withdrawing it
        # frees a signal that it has taken. The cancelled ones can be withdrawn immediately.
        if self._abandoned.has_cancelled:
            await in_thread(self._abandoned.withdraw_cancelled)

        # Wait for the two delays. Both calls also return true if an operation has changed, but this method then returns
        # below. So after that return, `is_busy` means only that work outside of steps has not ended in time.
        is_busy = await self._lingers(changes) or await self._stays_busy(changes, busy_limit)
        # Only at this point is it certain that the function will not reach the other abandoned waits after all.
        if not is_busy and self._abandoned and self._operations.changes == changes:
            await in_thread(self._abandoned.withdraw)
        if self._operations.changes != changes:
            return

        # End the attempt, and wake the parked operations, which then raise the suspension. But if the function has
        # already ended (`is_closed`), they are only leftovers, and are woken without a suspension so that they end.
        # `tasks()` are the asyncio tasks that are in an operation.
        root = self._operations.state.steps.root
        if not self._operations.is_closed or root in self._operations.tasks():
            self._suspend(busy_limit if is_busy else None)
        self._operations.wake(*self._operations.parked)

        # A root that is in no operation does not get the suspension, and may wait forever for a suspended branch.
        if root and not is_busy and self._is_outside_operations(root):
            await self._cancel_if_stranded(root)

    def _is_outside_operations(self, root: asyncio.Task[Any]) -> bool:
        """Return true if the root runs in this event loop, and is in no operation through which it could be woken."""
        return root.get_loop() is asyncio.get_running_loop() and root not in self._operations.tasks()

    async def _cancel_if_stranded(self, root: asyncio.Task[Any]) -> None:
        """Cancel a function that awaits something, such as an event, that only its suspended branches could provide."""
        # asyncio keeps the future that a task is awaiting in this private attribute.
        awaited = getattr(root, "_fut_waiter", None)
        await self._operations.until_idle()
        await pass_turns()
        if awaited is None or awaited.done() or self._operations.is_closed:
            return
        # The root is cancelled only if none of the function's own code is ready to run, and no timer or busy branch is
        # left. So a branch that still cleans up keeps the usual time for that.
        if activity_of(self._attempt, TURNS) <= Activity.STEP and not has_foreign_work(self._attempt, {root}):
            root.cancel()

    async def _lingers(self, changes: int) -> bool:
        """Wait for children while that is cheaper than a new attempt. Returns true if an operation has changed.

        ``changes`` is the value that ``Operations.changes`` had when the attempt came to rest.
        """
        state, steps = self._operations.state, len(self._operations.names)
        awaited = filter(None, map(self._records.get, self._operations.awaited()))
        if steps < LINGER_STEPS or not any(record["kind"] == "children" for record in awaited):
            return False
        await pass_turns()  # The function may be on its way to the next step.
        if self._operations.changes != changes:
            return True
        # The attempt keeps most of its time limit for its own work.
        since, latest_end = now(), self._began + (state.assignment.deadline - self._began) * LINGER_SHARE
        linger_until = min(since + steps * LINGER_PER_STEP, latest_end)
        with Wait(attempt=self._attempt):  # This lends the attempt's slot, which the children may need.
            while self._operations.changes == changes and now() < linger_until:
                if self._operations.is_closed or self._records.is_draining or state.host.is_draining():
                    break
                # The interval grows with the time spent waiting, because most children are short.
                interval = min(max(now() - since, CHECK_INTERVAL), READ_INTERVAL)
                await self._operations.changed.next(interval)
                if self._operations.changes == changes:
                    await self._wake_ready()
        return self._operations.changes != changes

    async def _stays_busy(self, changes: int, seconds: float) -> bool:
        """Return true if the function stays busy for this many seconds, or until an operation changes."""
        since, is_lent = now(), False
        with ExitStack() as stack:
            # The check is made twice on purpose. Work that has ended just before the first check may still be on its
            # way to its next operation, and has reached it by the second one.
            while await self._is_busy() or await self._is_busy():
                if self._operations.changes != changes or now() >= since + seconds:
                    return True
                if not is_lent and now() >= since + LEND_DELAY:
                    stack.enter_context(Wait(attempt=self._attempt))  # Lend the slot for the awaited children.
                    is_lent = True
                await self._wait_before_next_check(now() - since)
        return False

    async def _wait_before_next_check(self, elapsed: float) -> None:
        """Read the steps if a read is due, or else sleep. ``elapsed`` is the time for which the function was busy."""
        # Most work and most children are short, so the first checks and reads follow each other quickly.
        interval = min(max(elapsed, CHECK_INTERVAL), READ_INTERVAL)
        if now() >= self._read_at + max(interval, READ_INTERVAL_MIN):
            await self._wake_ready()
        else:
            await self._operations.changed.next(interval / 2)

    def _suspend(self, busy_for: float | None) -> None:
        """End the attempt with a suspension, or with a pause if a branch has stayed busy for ``busy_for`` seconds."""
        ending, root, is_busy = self._operations.suspension(), self._operations.state.steps.root, busy_for is not None
        if is_busy:
            why = f"a timeout or other work outside of steps has gone on for {busy_for:.2g} s beside the wait"
            # A `Suspended` with a reason in place of a step's name is a pause.
            ending = Suspended("", f"{why} `{ending.step}`, so the task cannot sleep; {TIMEOUT_ADVICE}")
        self._operations.state.ending.note(ending)
        # A root that is in no operation would not notice the pause, so it is cancelled.
        if is_busy and root and self._is_outside_operations(root):
            root.cancel()

    async def _is_busy(self) -> bool:
        """Return true if the function has code that is ready to run, or timers or other work outside of steps."""
        await pass_turns()
        # The activities above `STEP` are the function's own code and its timeouts, as opposed to the code of a step.
        is_running = activity_of(self._attempt, TURNS) > Activity.STEP
        return is_running or has_foreign_work(self._attempt, self._operations.tasks())


#: The time in seconds between two reads of the steps, while some operations are parked and the attempt continues.
READ_INTERVAL = 1.0
READ_INTERVAL_MIN = 0.2

#: The least time in seconds between two checks of work outside of steps.
CHECK_INTERVAL = 0.02

#: The number of steps from which an attempt lingers, the time in seconds that it lingers for each of its steps, and the
#: part of its time limit within which it does so.
LINGER_STEPS = 32
LINGER_PER_STEP = 0.01
LINGER_SHARE = 0.25

#: The time in seconds after which an attempt lends its slot, if work outside of steps delays its suspension.
LEND_DELAY = 0.2
