"""The order in which an ``async`` function sees the outcomes of its steps. It is the same in every attempt.

The cluster numbers the ends of the steps. Each operation waits for its *turn* before it returns, and at a *gate* before
it begins work that has no stored outcome. Whenever the function is at rest, the sequencer takes one of these actions:

1. It gives the turn to the open operation with the lowest number. If a lower number is unknown, it learns that first.
2. If no open operation has an outcome, it opens the gates. So the loser of a race does not run in a later attempt.

An operation that returns a handle has no number, and comes before all others. It passes no gate, because an attempt
that delayed it could see another order than the attempts that find it stored.
"""

from __future__ import annotations

import asyncio
from contextvars import Context
from math import inf
from typing import TYPE_CHECKING

from .._base.clock import now
from ..steps._coroutines import TURNS, in_thread
from ..steps._mistakes import warn
from ..steps.errors import Suspended
from .event_loop import Activity, activity_of, has_busy_branch
from .records import Records

if TYPE_CHECKING:
    from .operations import Operation, Operations


class Sequencer:
    """Orders the operations of one attempt in one event loop. It has a task as long as any of them is open."""

    def __init__(self, operations: Operations, records: Records) -> None:
        self._all = operations
        self._records = records
        self._open: set[Operation] = set()
        self._task: asyncio.Task[None] | None = None
        #: The times at which delays end, by their reasons: a cancelled operation, a stored step or a missing number.
        self._delays: dict[Operation | str | int, float] = {}
        #: True while the function reacts to an outcome. Each attempt repeats a cancellation that happens meanwhile.
        self.is_reacting = False

    def add(self, operation: Operation) -> None:
        self._open.add(operation)
        if self._task is None or self._task.done():
            self.is_reacting = True
            # In an empty context, it does not count as work of the function. A task factory might start it eagerly.
            self._task = Context().run(asyncio.Task, self._run())

    def discard(self, operation: Operation) -> None:
        self._open.discard(operation)

    async def _run(self) -> None:
        while True:
            await self._until_rest()
            if not self._open:
                return
            await self._act()

    async def _until_rest(self) -> None:
        for turn in range(TURNS_MAX):
            activity = activity_of(self._all.attempt, turn)
            if activity is Activity.TIMEOUT:
                self.is_reacting = False
            elif activity is Activity.NONE or (activity is Activity.STEP and turn >= TURNS):
                break
            await asyncio.sleep(0)
        if self.is_reacting:
            for operation in self._open:
                operation.is_cancelled_in_order |= operation.is_cancelling
        self.is_reacting = False

    async def _act(self) -> None:
        if self._all.state.ending.error is not None:
            self._all.release(*self._open)
            await self._until_change()
            return
        operation = min(self._open, key=self._rank)
        order = self._rank(operation)[0]
        gated = [it for it in self._open if it.is_at_gate] if order == inf else []
        if order == inf and not gated:
            await self._until_change()
        elif self._awaits_cancellation() or self._awaits_earlier_step(order):
            await self._until_change(LOOK_INTERVAL)
        elif gated:
            self._all.release(*sorted(gated, key=lambda it: it.began))
            await asyncio.sleep(0)
        elif self._records.complete_through < order and any(self._rank(it)[0] == inf for it in self._open):
            await self._learn_lower_numbers()
        else:
            await self._give_turn(operation)

    def _rank(self, operation: Operation) -> tuple[float, str, int]:
        # Handles go by their names, because `as_completed` starts its coroutines in a random order.
        if operation.step is None:
            return -1, operation.name, operation.began
        return self._records.orders.get(operation.step, inf), "", operation.began

    async def _give_turn(self, operation: Operation) -> None:
        if operation.awaits_turn:
            self.is_reacting = True
        elif not operation.is_at_gate and operation not in self._all.parked:
            await self._until_change()  # It still reads its outcome.
            return
        self._all.release(operation)
        await asyncio.sleep(0)

    def _awaits_cancellation(self) -> bool:
        """Return true while a cancelled step cleans up. In a later attempt, it ends at once."""
        unwinding = (it for it in self._open if it.is_cancelled_in_order and it.is_cancelling)
        return any([self._may_delay(it, PATIENCE) for it in unwinding])

    def _awaits_earlier_step(self, order: float) -> bool:
        """Return true while a busy branch may still reach a stored step that has ended before this number."""
        name = self._records.first_unreached(self._all.names, before=order)
        if name is None or self._all.is_closed or not has_busy_branch(self._all.attempt, self._all.tasks()):
            return False
        if self._may_delay(name, PATIENCE):
            return True
        self._records.stop_expecting(before=order)
        text = f"the function has not reached the stored step `{name}` in {PATIENCE:g} s, so later steps return first"
        warn(self._all.attempt, f"{text}; put slow work into a step")
        return False

    async def _learn_lower_numbers(self) -> None:
        missing = self._records.complete_through + 1
        if any(it.is_sending for it in self._open) and self._may_delay(missing, ANSWER_PATIENCE):
            await self._until_change(ANSWER_PATIENCE)
            return
        try:
            await in_thread(self._records.refresh, ())
        except (Exception, Suspended) as error:
            self._all.abort(error)

    def _may_delay(self, reason: Operation | str | int, seconds: float) -> bool:
        """Return true until so much time has passed since the first delay for this reason."""
        return now() < self._delays.setdefault(reason, now() + seconds)

    async def _until_change(self, seconds: float | None = None) -> None:
        await self._all.changed.next(seconds)


#: The number of turns of the loop after which a function that keeps yielding counts as at rest.
TURNS_MAX = 256

#: The time in seconds for which a busy branch or a cancelled step delays the others, and the time between two looks.
PATIENCE = 10.0
LOOK_INTERVAL = 0.05

#: The time in seconds for which an answer in flight may bring a missing number, before the steps are read.
ANSWER_PATIENCE = 0.25
