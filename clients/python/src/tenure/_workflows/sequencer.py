"""The order in which an ``async`` function sees the outcomes of its steps. It is the same in every attempt.

Suppose that a function takes the faster of the steps ``north`` and ``south``, and ``south`` wins. In the next attempt,
both outcomes are stored and available immediately, but ``south`` must win again. So the cluster numbers the steps in
the order in which they end, and the sequencer passes the outcomes to the function in that order.

An *operation* is one call of a step, a sleep or another wait, and its *number* is the position of its step in that
order. Each operation waits for its *turn* before it returns, and at a *gate* before it begins work that has no stored
outcome. Whenever the function is at rest, meaning that none of its code is ready to run, the sequencer takes one of
these actions:

* It gives the turn to the open operation with the lowest number. If a lower number is unknown, it reads that first.
* If no open operation has an outcome, it opens the gates. So the loser of a race does not run in a later attempt. Waits
  for the same signal pass one after the other, so they take the signals in the order in which they began.

An operation that only starts a step, and returns a handle in place of an outcome, has no number, and comes before all
others. It passes no gate, because an attempt that delayed it could see another order than the attempts that find it
stored. A call of ``patched`` also comes first. If its result is false, it returns immediately, so that the code after
it keeps its place in the order.

Steps that a deployment has added in front of stored steps come before the outcomes that would overtake those stored
steps (``deployments.py``). An operation that has lost a race is *held* until it loses that race again (``races.py``).

Further terms:

* An operation is *open* from its call until it returns or raises. It is *parked* while its step is not ready.
* A *branch* is an asyncio task of the function. It is *busy* if it does work outside of steps, such as an
  ``asyncio.sleep``. The duration of such work differs in each attempt.
* The *reaction* to an outcome is what the function does after it has received that outcome, for example cancelling
  the losers of a race.
* To *waive* a stored race is to stop requiring that this attempt repeats it.
* The *ending* is the exception that will end the attempt, such as a suspension. ``Operations.abort`` sets it, and
  ``Operations.release`` lets an operation continue.
* The *logical time* is the counter ``Operations.changes``, which grows whenever an operation changes its state.

``_run`` alternates between ``_until_rest`` and ``_take_action``. The latter leaves out the held operations, picks the
candidate with the lowest ``_rank``, and then waits or calls ``_give_turn`` or ``_open_gates``. The methods
``_awaits_…`` only test for a reason to wait, whereas the coroutines ``_await_…`` do the waiting.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Collection
from contextvars import Context
from math import inf
from typing import TYPE_CHECKING

from .._base.clock import now
from ..steps._coroutines import TURNS, in_thread
from ..steps._mistakes import warn
from ..steps.errors import Suspended
from .event_loop import (
    Activity,
    activity_of,
    has_busy_branch,
    has_foreign_work,
    limits_foreign_future,
    rivals_of,
    timeouts_of,
)
from .races import Reaction, pause_for_loser
from .records import Records

if TYPE_CHECKING:
    from .operations import Operation, Operations


class Sequencer:
    """Orders the operations of one attempt in one event loop. Its own asyncio task runs while any of them is open."""

    def __init__(self, operations: Operations, records: Records) -> None:
        self._operations = operations
        self._records = records
        self._races = operations.races
        self._open: set[Operation] = set()
        self._task: asyncio.Task[None] | None = None
        #: The times at which delays end, by their reasons: a cancelled operation, a stored step or a missing number.
        self._delays: dict[Operation | str | int, float] = {}
        #: True while the function reacts to an outcome. Each attempt repeats a cancellation that happens meanwhile.
        self.is_reacting = False
        #: The reaction to the last outcome with a number.
        self._reaction: Reaction | None = None
        #: The logical time of the last change before an idle period, and the real time at which that period began.
        self._idle_since = -1, 0.0

    def add(self, operation: Operation) -> None:
        self._open.add(operation)
        if self._task is None or self._task.done():
            self.is_reacting = True
            # In an empty context, the task does not count as work of the function. It is created directly, because a
            # task factory might start it eagerly.
            self._task = Context().run(asyncio.Task, self._run())

    def discard(self, operation: Operation) -> None:
        self._open.discard(operation)

    def note_loser(self, operation: Operation, *, continues: bool = False) -> None:
        """Note that an operation has lost to the last outcome, if it was open by then.

        ``continues`` is true if the function has not cancelled the operation, so that it may still return.
        """
        reaction, name = self._reaction, operation.name
        if reaction is None or operation.began > reaction.began:
            return
        is_outcome_outstanding = operation.ordered_by and name not in self._races.received
        if is_outcome_outstanding:
            # The value is true if the loser may still return to the function. That always holds for the result of a
            # handle, which is not `is_new`, because the function may await it again.
            reaction.losers[name] = not operation.is_new or (continues and reaction.losers.get(name, True))

    def note_race_losers(self, *, may_pause: bool = True) -> None:
        """Find the operations that have lost to the last outcome. Pause the task if that contradicts a stored race."""
        if (reaction := self._reaction) is None or self._operations.state.ending.error is not None:
            return
        # The rivals are the other branches of the winner's `wait` or `as_completed`. They lose when its branch ends.
        if reaction.rivals and reaction.task and reaction.task.done():
            for rival in reaction.rivals:
                self.note_loser(rival, continues=True)
            reaction.rivals = []
        for operation in self._open if self.is_reacting else ():
            if operation.is_cancel_requested:
                self.note_loser(operation)
        if (pause := self._races.decide(reaction)) and may_pause:
            self._operations.abort(pause)

    async def _run(self) -> None:
        while True:
            await self._until_rest()
            if not self._open:
                return
            await self._take_action()

    async def _until_rest(self) -> None:
        """Yield to the event loop until the function has nothing ready to run."""
        for iteration in range(ITERATIONS_MAX):
            if sys.version_info < (3, 11) and self.is_reacting:
                for operation in self._open:
                    operation.look_for_cancellation()
            activity = activity_of(self._operations.attempt, iteration)
            # A cancellation that follows a timeout is no reaction to an outcome. The code of a step may stay ready for
            # long, so it is waited for only during the first iterations.
            if activity is Activity.TIMEOUT:
                self.is_reacting = False
            elif activity is Activity.NONE or (activity is Activity.STEP and iteration >= TURNS):
                break
            await asyncio.sleep(0)
        if self.is_reacting:
            for operation in self._open:
                operation.is_cancelled_in_order |= operation.is_cancelling
        self.note_race_losers()
        self.is_reacting = False
        self._waive_if_winner_is_busy()

    def _waive_if_winner_is_busy(self) -> None:
        """Notice that the winner's branch continues outside of steps, so that its race may end at any point."""
        reaction = self._reaction
        if reaction is None or reaction.task is None or not self._races.losers_to(reaction.winner):
            return
        if not reaction.task.done() and reaction.task not in self._operations.tasks():
            self._waive_if_busy(reaction.winner)

    async def _take_action(self) -> None:
        """Take one action while the function is at rest: give a turn, open the gates, or wait for something."""
        if self._operations.state.ending.error is not None:
            self._operations.release(*self._open)
            await self._until_change()
            return
        held = self._held_losers()
        if not (candidates := self._candidates(held)):
            await self._await_winner(min(held, key=self._rank).name)
            return
        operation = min(candidates, key=self._rank)
        order = self._rank(operation)[0]
        # An infinite order means that no candidate has an outcome.
        gated = [it for it in candidates if it.is_at_gate] if order == inf else []
        if order == inf and not gated:
            # `_candidates` returns `_open` itself unless it has narrowed the choice.
            await (self._idle() if candidates is self._open else self._await_added_steps())
        elif self._awaits_cancellation() or self._awaits_earlier_step(order):
            await self._until_change(CHECK_INTERVAL)
        elif gated:
            await self._open_gates(gated)
        # The attempt knows the steps of all numbers up to `complete_through`.
        elif self._records.complete_through < order and any(self._rank(it)[0] == inf for it in self._open):
            # An operation without a known outcome may have ended earlier, and would then have to return first.
            await self._read_missing_end_numbers()
        else:
            await self._give_turn(operation)

    def _held_losers(self) -> set[Operation]:
        """Return the losers of stored races that would otherwise return or run before they have lost again."""
        ready = (it for it in self._open if it.ordered_by and (it.is_at_gate or it.ordered_by in self._records.orders))
        return set() if self._operations.is_closed else {it for it in ready if self._races.winner_over(it.name)}

    def _candidates(self, held: set[Operation]) -> Collection[Operation]:
        """Return the open operations, or only the added ones if the next outcome would overtake a stored step."""
        candidates: Collection[Operation] = self._open
        if held:
            # The held operations must not depend on a wait, which may take a year and may belong to another branch.
            others = self._open - held
            candidates = [it for it in others if self._rank(it)[0] < inf or it.kind not in ("sleep", "signal")]
        while candidates and (first := min(candidates, key=self._rank)).ordered_by in self._records.orders:
            skipped = self._operations.deployments.skipped_by(first.ordered_by)
            if not (added := skipped and self._operations.deployments.added_since(skipped, candidates)):
                break
            candidates = added
        return candidates

    async def _await_winner(self, loser: str) -> None:
        """Pause the task for a held operation, unless work outside of steps may still lead to its winner."""
        is_busy = self._has_busy_branch()
        if self._awaits_cancellation() or (is_busy and self._may_delay(loser, DELAY_MAX)):
            await self._until_change(CHECK_INTERVAL)
        elif is_busy and (
            gated := [it for it in self._open if it.is_at_gate and it.ordered_by not in self._records.orders]
        ):
            # Unchanged code may take this long, too. A loser is held again as soon as it has an outcome.
            await self._open_gates(gated)
        else:
            self._operations.abort(pause_for_loser(loser, self._races.winner_over(loser)))

    async def _open_gates(self, gated: Collection[Operation]) -> None:
        """Let these operations begin their new work. If it precedes stored steps, request a deployment marker."""
        if not (gated := {*gated} - self._queued_waits()):
            await self._until_change()
            return
        deployments = self._operations.deployments
        # A busy branch may still reach the stored steps, so new work in front of them then proves no change of code.
        if deployments.precedes_stored_steps(self._open) and not self._has_busy_branch():
            deployments.must_record_code_change = True
        self._operations.release(*sorted(gated, key=lambda it: it.began))
        await asyncio.sleep(0)

    def _queued_waits(self) -> set[Operation]:
        """Return the new waits that accept the same signal as an earlier one which the cluster does not have yet."""
        queued: set[Operation] = set()
        claimed: set[str] = set()
        # `sources` are the names of the signals that a wait accepts.
        unsent = (it for it in self._open if it.sources and self._records.get(it.name) is None)
        for wait in sorted(unsent, key=lambda it: it.began):
            if not claimed.isdisjoint(wait.sources):
                queued.add(wait)
            claimed.update(wait.sources)
        return queued

    async def _await_added_steps(self) -> None:
        """Wait for the added operations. If they are parked, the task sleeps, and holds the other outcomes back."""
        operations = self._operations
        is_only_waiting = operations.parked and all(it.awaits_turn or it.is_at_gate for it in operations.active.copy())
        if not is_only_waiting:
            await self._until_change()
        elif has_foreign_work(self._operations.attempt, self._operations.tasks()):
            await self._until_change(CHECK_INTERVAL)
        else:
            self._operations.abort(self._operations.suspension())

    async def _idle(self) -> None:
        """Wait for a change, and notice a timeout of the function that expires meanwhile."""
        function_task = self._operations.state.steps.root
        if len(self._open) == 1 and next(iter(self._open)).task == function_task:
            await self._until_change()  # A timeout can only cancel that operation, which has its own check.
            return
        if self._idle_since[0] != self._operations.changes:
            self._idle_since = self._operations.changes, now()
        loop = asyncio.get_running_loop()
        checks = [
            loop.call_at(it.when() - TIMEOUT_CHECK_LEAD, self._note_timeout, it)
            for it in timeouts_of(self._operations.attempt)
        ]
        try:
            # A busy branch may set a timeout later. Each search covers the whole loop, so the intervals double.
            await self._until_change(max(now() - self._idle_since[1], CHECK_INTERVAL))
        finally:
            for check in checks:
                check.cancel()

    def _note_timeout(self, timer: asyncio.TimerHandle) -> None:
        """Note that the function is about to give up on a step after a timeout, which no later attempt can repeat."""
        attempt = self._operations.attempt
        if not self._open or timer.cancelled() or limits_foreign_future(attempt, timer):
            return
        # A timeout beside a busy branch may belong to the work of that branch.
        if not self._has_busy_branch():
            self._operations.timed_out = min(self._open, key=lambda it: it.began).name

    def _rank(self, operation: Operation) -> tuple[float, str, int]:
        """Return the sort key that decides the operation's turn. Operations without an outcome come last."""
        # `ordered_by` is None if an operation returns a handle. Such operations are sorted by name, because
        # `as_completed` starts its coroutines in a random order. `orders` has the number of each step that has ended.
        if operation.ordered_by is None:
            return -1, operation.name, operation.began
        return self._records.orders.get(operation.ordered_by, inf), "", operation.began

    async def _give_turn(self, operation: Operation) -> None:
        """Let an operation return its outcome, or wake it so that it can read that outcome."""
        if operation.awaits_turn:
            self.is_reacting, self._operations.timed_out = True, None
            if operation.ordered_by is not None:
                self._begin_reaction(operation, operation.ordered_by)
        elif not operation.is_at_gate and operation not in self._operations.parked:
            await self._until_change()  # It still reads its outcome.
            return
        self._operations.release(operation)
        await asyncio.sleep(0)

    def _begin_reaction(self, winner: Operation, step: str) -> None:
        """Begin the reaction to the outcome of ``step``, so that the operations which lose to it are noted."""
        self._operations.deployments.pass_over(step)
        self._reaction = None
        if self._records.orders[step]:
            rivals = sorted(rivals_of(winner, self._open), key=lambda it: it.began)
            self._reaction = Reaction(step, winner.task, self._operations.changes, rivals)
        if (losers := self._races.losers_to(step)) and not {it.name for it in self._open}.issuperset(losers):
            self._waive_if_busy(step)  # The branch of a loser may still be on its way there.

    def _waive_if_busy(self, winner: str) -> None:
        """Give up on repeating a race if work outside of steps takes part, because its timing differs each time."""
        if self._has_busy_branch():
            self._races.waive(winner)

    def _awaits_cancellation(self) -> bool:
        """Return true while a cancelled step cleans up. In a later attempt, that step ends immediately."""
        unwinding = (it for it in self._open if it.is_cancelled_in_order and it.is_cancelling)
        # A list, and not a generator, so that the delay begins for each of these operations.
        return any([self._may_delay(it, DELAY_MAX) for it in unwinding])

    def _awaits_earlier_step(self, order: float) -> bool:
        """Return true while a busy branch may still reach a stored step that has ended before this number."""
        names = [record["name"] for record in self._records.unreached(self._operations.names, before=order)]
        if not names or self._operations.is_closed or not self._has_busy_branch():
            return False
        if self._may_delay(name := names[0], DELAY_MAX):
            return True
        self._records.stop_expecting({*names})
        text = f"the function has not reached the stored step `{name}` in {DELAY_MAX:g} s, so later steps return first"
        warn(self._operations.attempt, f"{text}; put slow work into a step")
        return False

    async def _read_missing_end_numbers(self) -> None:
        """Learn the lowest unknown end number: wait briefly for a response in flight, or read the store."""
        missing = self._records.complete_through + 1
        if any(it.is_sending for it in self._open) and self._may_delay(missing, RESPONSE_DELAY_MAX):
            await self._until_change(RESPONSE_DELAY_MAX)
            return
        try:
            await in_thread(self._records.refresh, ())
        except (Exception, Suspended) as error:
            self._operations.abort(error)

    def _has_busy_branch(self) -> bool:
        return has_busy_branch(self._operations.attempt, self._operations.tasks())

    def _may_delay(self, reason: Operation | str | int, seconds: float) -> bool:
        """Return true until so much time has passed since the first delay for this reason."""
        return now() < self._delays.setdefault(reason, now() + seconds)

    async def _until_change(self, seconds: float | None = None) -> None:
        await self._operations.changed.next(seconds)


#: The number of iterations of the event loop after which a function that keeps yielding counts as at rest.
ITERATIONS_MAX = 256

#: The time in seconds for which a busy branch or a cancelled step delays the others, and the time between two checks.
DELAY_MAX = 10.0
CHECK_INTERVAL = 0.05

#: The time in seconds by which a timeout is checked before it expires. Afterwards, it looks like a cancelled one.
TIMEOUT_CHECK_LEAD = 1e-6

#: The time in seconds for which a response in flight may bring a missing number, before the steps are read.
RESPONSE_DELAY_MAX = 0.25
