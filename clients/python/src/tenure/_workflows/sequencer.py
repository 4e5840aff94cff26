"""The order in which an ``async`` function sees the outcomes of its steps. It is the same in every attempt.

Suppose that a function takes the faster of the steps ``north`` and ``south``, and ``south`` wins. In the next attempt,
both outcomes are stored and available immediately, but ``south`` must win again. So the cluster numbers the steps in
the order in which they end, and the sequencer passes the outcomes to the function in that order.

The basic rule
--------------

An *operation* is one call of a step, a sleep or another wait. It is *open* from its call until it returns or raises. It
stops for the sequencer at two points, and ``Operations.release`` lets it continue from either:

* It waits at a *gate* (``is_at_gate``) before it begins work that has no stored outcome.
* It waits for its *turn* (``awaits_turn``) before it returns an outcome.

The *end number* of a step is its position in the order of the ends, and ``records.orders`` has it by the step's name.
An operation takes its turn by the end number of the step that ``ordered_by`` names, which is normally its own.

In the example, the second attempt proceeds like this:

1. The function calls both steps, and is then *at rest*: none of its code is ready to run (``_until_rest``).
2. ``_take_action`` gives the turn to the operation with the lowest end number, which is ``south``.
3. The function *reacts* to that outcome until it is at rest again. Here it cancels ``north``, which thereby becomes a
   *loser* of the race, and calls a new step, which stops at its gate.
4. No open operation has an outcome any more, so ``_take_action`` opens the gates. New work comes last, so that a loser
   without an outcome is cancelled before it can run again.

Read ``_run``, ``_until_rest`` and ``_take_action`` first. Most other methods serve the cases below.

Special cases
-------------

* An operation that only starts a step, and returns a handle in place of an outcome, has no end number, and comes before
  all others. It normally passes no gate, because an attempt that delayed it could see another order than those that
  find it stored. A call of ``patched``, which asks whether the task takes a new code path, also comes first. If that
  is false, it returns immediately, so that the code after it keeps its place in the order.
* The losers of a race are stored with its winner. Later attempts hold them back until they have lost again
  (``_held_losers``).
* A *branch*, which is an asyncio task of the function, may be *busy* with work outside of steps, such as an
  ``asyncio.sleep``. Such work takes a different time in each attempt. So the sequencer waits for it only for a limited
  time, and *waives* a stored race in which it takes part: this attempt need not repeat that race.

``Operations.abort`` ends the attempt with an exception, such as a suspension, which is then in ``state.ending.error``.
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
from .event_loop import Activity, activity_of, awaits_first, has_busy_branch, has_foreign_work, timeouts_of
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
        #: The deadlines of ``_may_delay``, by what is awaited, such as a cancelled operation or an end number.
        self._delays: dict[object, float] = {}
        #: True while the function reacts to an outcome. Each attempt repeats a cancellation that happens meanwhile.
        self.is_reacting = False
        #: The record of that reaction: the step that has won, its branch, and the losers so far. It is ``None`` if the
        #: last outcome has no end number.
        self._reaction: Reaction | None = None
        #: The value of the counter ``Operations.changes`` during an idle period, and the time at which that period
        #: began. The counter grows whenever an operation changes its state, which ends the period.
        self._idle_changes = -1
        self._idle_since = 0.0

    def add(self, operation: Operation) -> None:
        self._open.add(operation)
        if self._task is None or self._task.done():
            # A timeout that is due already runs before the new task can see it.
            self.is_reacting = activity_of(self._operations.attempt, 0) is not Activity.TIMEOUT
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
        # `began` is a value of the counter `Operations.changes`, so a greater value means later.
        if reaction is None or operation.began > reaction.began:
            return
        # An operation cannot lose if it only returns a handle, or if the function has already received its outcome.
        is_outcome_outstanding = operation.ordered_by and name not in self._races.received
        if is_outcome_outstanding:
            # Record whether the function may still get the loser's outcome later. That is always so if the operation
            # only awaits a step that was started earlier (`is_new` is false), because the function can await the handle
            # again. Otherwise one cancellation is final, even if a later call has `continues`.
            may_still_return = not operation.is_new or (continues and reaction.losers.get(name, True))
            reaction.losers[name] = may_still_return

    def note_race_losers(self) -> None:
        """Find the operations that have lost to the last outcome."""
        if (reaction := self._reaction) is None or self._operations.state.ending.error is not None:
            return
        # There are two ways to lose. In `asyncio.wait` or `as_completed`, the operations of the other branches (the
        # `rivals`) lose when the winner's branch ends, although they keep running.
        if reaction.rivals and reaction.task and reaction.task.done():
            for rival in reaction.rivals:
                self.note_loser(rival, continues=True)
            reaction.rivals = []
        # And any operation loses if the function cancels it in its reaction.
        if self.is_reacting:
            for operation in self._open:
                if operation.is_cancel_requested:
                    self.note_loser(operation)
        self._races.decide(reaction)

    async def _run(self) -> None:
        while True:
            await self._until_rest()
            if not self._open:
                return
            await self._take_action()

    async def _until_rest(self) -> None:
        """Yield to the event loop until the function has nothing ready to run."""
        for iteration in range(ITERATIONS_MAX):
            # Before Python 3.11, a task shows its cancellation only until it runs again, so each iteration checks.
            if sys.version_info < (3, 11) and self.is_reacting:
                for operation in self._open:
                    operation.look_for_cancellation()
            activity = activity_of(self._operations.attempt, iteration)
            # `activity` says which code is ready to run: none, only the code of steps, the function, or a timeout.
            if activity is Activity.TIMEOUT:
                # A cancellation that follows a timeout is no reaction to an outcome.
                self.is_reacting = False
            elif activity is Activity.NONE or (activity is Activity.STEP and iteration >= TURNS):
                # The code of a step may stay ready for long, so it is waited for only during `TURNS` iterations.
                break
            await asyncio.sleep(0)

        # The reaction is complete. Every attempt repeats its cancellations, so they are marked as "in order".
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
        # `tasks()` are the branches that are inside an operation.
        if not reaction.task.done() and reaction.task not in self._operations.tasks():
            self._waive_if_busy(reaction.winner)

    async def _take_action(self) -> None:
        """Take one action while the function is at rest: give a turn, open the gates, or wait for something."""
        if self._operations.state.ending.error is not None:
            # The attempt is ending, so all operations continue and raise that exception.
            self._operations.release(*self._open)
            await self._until_change()
            return

        held = self._held_losers()
        if not (candidates := self._candidates(held)):
            # Only losers of stored races could continue, and their winners have not returned.
            await self._await_winner(min(held, key=self._rank).name)
            return

        operation = min(candidates, key=self._rank)
        end_number = self._end_number(operation)
        no_outcome_is_known = end_number == inf
        gated = [it for it in candidates if it.is_at_gate] if no_outcome_is_known else []
        if no_outcome_is_known and not gated:
            # All candidates are working or waiting for the cluster, so there is nothing to release.
            await (self._await_others() if held else self._idle())
        elif self._must_wait_for_cancellation() or self._must_wait_for_earlier_step(end_number):
            # Something else must happen first, and gets a limited time for it.
            await self._until_change(CHECK_INTERVAL)
        elif gated and self._may_reach_missed_steps():
            await self._until_change(CHECK_INTERVAL)
        elif gated:
            await self._open_gates(gated)
        elif self._may_overtake_unknown_outcome(end_number):
            # For example, the next outcome has the number 3, and the attempt does not know which step has number 2.
            await self._read_missing_end_numbers()
        else:
            await self._give_turn(operation)

    def _may_overtake_unknown_outcome(self, end_number: float) -> bool:
        """Return true if an open operation without a known outcome may have ended before this end number."""
        # The attempt knows the steps of all end numbers up to `complete_through`.
        return self._records.complete_through < end_number and any(self._end_number(it) == inf for it in self._open)

    def _held_losers(self) -> set[Operation]:
        """Return the losers of stored races that would otherwise return or run before they have lost again."""
        # These could run or return next. `orders` has the end number of each step that is known to have ended.
        ready = (it for it in self._open if it.ordered_by and (it.is_at_gate or it.ordered_by in self._records.orders))
        # `is_closed` means that the function has ended, so that no race can be repeated any more.
        return set() if self._operations.is_closed else {it for it in ready if self._races.winner_over(it.name)}

    def _candidates(self, held: set[Operation]) -> Collection[Operation]:
        """Return the open operations that may continue next, which the ``held`` ones may not."""
        if not held:
            return self._open
        # Sleeps and waits for signals that have no outcome are left out, too. They may take a year and may belong to
        # another branch, so they are no reason to keep waiting for the winners of the held operations.
        return [it for it in self._open - held if self._end_number(it) < inf or it.kind not in ("sleep", "signal")]

    async def _await_winner(self, loser: str) -> None:
        """Pause the task for a held operation, unless work outside of steps may still lead to its winner."""
        is_busy = self._has_busy_branch()
        if self._must_wait_for_cancellation() or (is_busy and self._may_delay(loser, DELAY_MAX)):
            await self._until_change(CHECK_INTERVAL)
        elif is_busy and (
            gated := [it for it in self._open if it.is_at_gate and it.ordered_by not in self._records.orders]
        ):
            # The delay has passed, but a slow branch does not prove that the code has changed. So the operations
            # without an outcome may begin, even losers. A loser is held again as soon as it has an outcome.
            await self._open_gates(gated)
        else:
            self._operations.abort(pause_for_loser(loser, self._races.winner_over(loser)))

    async def _open_gates(self, gated: Collection[Operation]) -> None:
        """Let these operations begin their new work."""
        if not (gated := {*gated} - self._queued_waits()):
            await self._until_change()
            return
        self._operations.release(*sorted(gated, key=lambda it: it.began))
        await asyncio.sleep(0)

    def _queued_waits(self) -> set[Operation]:
        """Return the new waits that accept the same signal as an earlier one which the cluster does not have yet.

        They stay at their gates, so that the waits take the signals in the order in which they began.
        """
        queued: set[Operation] = set()
        claimed: set[str] = set()
        # `sources` are the names of the signals that a wait accepts.
        unsent = (it for it in self._open if it.sources and self._records.get(it.name) is None)
        for wait in sorted(unsent, key=lambda it: it.began):
            if not claimed.isdisjoint(wait.sources):
                queued.add(wait)
            claimed.update(wait.sources)
        return queued

    async def _await_others(self) -> None:
        """Wait for the operations that are not held, or suspend the attempt if nothing in it can continue."""
        operations = self._operations
        # An operation is `parked` while it waits for the cluster to end its step. All other open ones are `active`.
        is_only_waiting = operations.parked and all(it.awaits_turn or it.is_at_gate for it in operations.active.copy())
        if not is_only_waiting:
            await self._until_change()
        elif has_foreign_work(self._operations.attempt, self._operations.tasks()):
            # A suspension would cut off a timer or a busy branch.
            await self._until_change(CHECK_INTERVAL)
        else:
            self._operations.abort(self._operations.suspension())

    async def _idle(self) -> None:
        """Wait for a change, and notice a timeout of the function that expires meanwhile."""
        function_task = self._operations.state.steps.root
        if len(self._open) == 1 and next(iter(self._open)).task == function_task:
            await self._until_change()  # A timeout can only cancel that operation, which has its own check.
            return
        if self._idle_changes != self._operations.changes:
            self._idle_changes, self._idle_since = self._operations.changes, now()

        # Schedule a check just before each pending timeout of the function expires.
        loop = asyncio.get_running_loop()
        checks = [
            loop.call_at(it.when() - TIMEOUT_CHECK_LEAD, self._note_timeout, it)
            for it in timeouts_of(self._operations.attempt)
        ]
        try:
            # A busy branch may set a timeout later. Each search covers the whole loop, so the intervals double.
            await self._until_change(max(now() - self._idle_since, CHECK_INTERVAL))
        finally:
            for check in checks:
                check.cancel()

    def _note_timeout(self, timer: asyncio.TimerHandle) -> None:
        """Note that the function is about to give up on a step after a timeout, which no later attempt can repeat."""
        # A timeout beside a busy branch may belong to the work of that branch. Otherwise, `timed_out` pauses the task
        # if the function begins a new step before it has received another outcome.
        if self._open and not timer.cancelled() and not self._has_busy_branch():
            self._operations.timed_out = min(self._open, key=lambda it: it.began).name

    def _end_number(self, operation: Operation) -> float:
        """Return the end number of an operation: -1 if it returns a handle, and ``inf`` if it has no known outcome."""
        return self._rank(operation)[0]

    def _rank(self, operation: Operation) -> tuple[float, str, int]:
        """Return the sort key that decides the operation's turn. Operations without an outcome come last."""
        # `ordered_by` is None if an operation returns a handle. Such operations are sorted by name, because
        # `as_completed` starts its coroutines in a random order. `orders` has the number of each step that has ended.
        if operation.ordered_by is None:
            # A new child or timer lets the stored outcomes pass while they may lead to a missed step.
            if operation.is_at_gate and operation.returns_handle and self._operations.missed:
                return inf, "", operation.began
            return -1, operation.name, operation.began
        return self._records.orders.get(operation.ordered_by, inf), "", operation.began

    async def _give_turn(self, operation: Operation) -> None:
        """Let an operation return its outcome, or wake it so that it can read that outcome."""
        if operation.awaits_turn:
            # The function gets an outcome now, so an earlier timeout of asyncio no longer decides what it does next.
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
        # The function has not reached some stored steps that ended before this one, so stop waiting for them.
        self._records.stop_expecting(before=self._records.orders[step])
        self._reaction = None
        # The end number is 0 if the step ended before cluster version 10. Its races cannot be repeated.
        if self._records.orders[step]:
            self._reaction = Reaction(step, winner.task, self._operations.changes, self._rivals_of(winner))
        if (losers := self._races.losers_to(step)) and not {it.name for it in self._open}.issuperset(losers):
            # A stored loser is not open yet. If a busy branch delays it, it cannot lose to this outcome again.
            self._waive_if_busy(step)

    def _rivals_of(self, winner: Operation) -> list[Operation]:
        """Return the other open operations if the function awaits the first of several branches."""
        others = [it for it in self._open if it is not winner]
        # The search visits all branches. It is needless while the attempt only repeats outcomes without a stored race.
        may_race = others and (not self._operations.missed or any(self._races.winner_over(it.name) for it in others))
        if not may_race or not awaits_first(self._operations.attempt, self._operations.tasks()):
            return []
        return sorted((it for it in others if not it.is_cancel_requested), key=lambda it: it.began)

    def _waive_if_busy(self, winner: str) -> None:
        """Give up on repeating a race if work outside of steps takes part, because its timing differs each time."""
        if self._has_busy_branch():
            self._races.waive(winner)

    def _must_wait_for_cancellation(self) -> bool:
        """Return true while a cancelled step cleans up. In a later attempt, that step ends immediately."""
        unwinding = (it for it in self._open if it.is_cancelled_in_order and it.is_cancelling)
        # A list, and not a generator, so that the delay begins for each of these operations.
        return any([self._may_delay(it, DELAY_MAX) for it in unwinding])

    def _must_wait_for_earlier_step(self, end_number: float) -> bool:
        """Return true while a busy branch may still reach a stored step that has ended before this number."""
        name = self._records.next_expected(self._operations.names, before=end_number)
        if name is None or self._operations.is_closed or not self._has_busy_branch():
            return False
        if self._may_delay(name, DELAY_MAX):
            return True
        self._records.stop_expecting(before=end_number)
        text = f"the function has not reached the stored step `{name}` in {DELAY_MAX:g} s, so later steps return first"
        warn(self._operations.attempt, f"{text}; put slow work into a step")
        return False

    def _may_reach_missed_steps(self) -> bool:
        """Return true while a busy branch may still come to the steps that the attempt has missed so far."""
        operations = self._operations
        may_reach = bool(operations.missed) and not operations.is_closed and self._has_busy_branch()
        return may_reach and self._may_delay(operations.missed, operations.busy_limit())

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

    def _may_delay(self, reason: object, seconds: float) -> bool:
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
