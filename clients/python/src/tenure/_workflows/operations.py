"""The open operations of an attempt: its steps, waits and children, of which any number may run concurrently.

Suppose that a function gathers ``step_async("mail", …)`` and a sleep of one day. ``workflow.py`` wraps each of the two
calls in an :class:`Operation`, and ``Operations`` is the state that they share. The sleep is *parked*, because its
stored step is not ready. The mail is *active*, like every open operation that is not parked.

The function runs from its beginning in every attempt, and must take the same path each time. So the cluster *numbers*
the outcomes of steps in the order in which they end, and the sequencer (``sequencer.py``) passes them to the function
in that order. Read ``Operation`` first. An ``async`` operation goes through these stages:

1. ``__aenter__`` reserves its name and makes it active.
2. If it has no stored outcome, it waits at a *gate* (``pass_gate``) until the stored outcomes have been returned.
3. It runs its code and stores the result (``change``), or it waits for the cluster (``park``).
4. ``__aexit__`` waits for its *turn*, which comes when the outcomes with lower numbers have been returned. It then
   returns its value, or raises its stored failure.

Any other exception goes to ``_leave``, and becomes the *ending*: the exception that the worker reports for the attempt.
The usual ending is ``Suspended``, with which the task gives up its worker until a step is ready. A ``Suspended`` that
has a reason in place of a step name is a *pause*: the task stops because its code cannot continue. These rules apply:

* The first ending is reported, whatever the function does. No operation begins after it.
* Only an ending that a cancellation has caused is replaced by an error of the function, because a
  ``TaskGroup`` cancels its other branches when one of them fails. A *branch* is an asyncio task of the function.
* An ``async`` operation raises an ending only when no other operation is active, because a ``TaskGroup`` would cancel
  that operation.

Cancellations need care, and ``_note_cancellation`` judges them. Suppose that the function waits for the faster of two
steps, which is a *race*. It then cancels the slower step, the *loser*, or returns and *leaves it behind*. That is safe,
because the next attempt gets the same winner first, and reacts in the same way. Such a cancellation is *in order*. But
if a timeout of asyncio cancels a step, or if the cluster has not numbered the winner, the next attempt could take
another path. The function must then not continue.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from typing import Any, TypeVar

from .._attempt.state import state_of
from .._attempt.steps import ENGINE, STEP
from .._base.clock import now
from .._calls.retries import members_of, message_of
from ..attempts import Attempt
from ..errors import Mistake, Stopped
from ..steps._coroutines import Notifier, in_thread, pass_turns
from ..steps._mistakes import warn
from ..steps.errors import StepAborted, StepFailed, Suspended
from .event_loop import awaits_first, is_cancelled_at_rest
from .missed import Missed
from .races import Races
from .records import Record, Records, Store, check_name
from .sequencer import Sequencer
from .setbacks import Setbacks

T = TypeVar("T")


class Operations:
    """The state that the operations of an attempt share. Any thread may use it.

    The callback ``end`` makes an error the ending, unless there is one already. For an ordinary exception, which the
    function could catch, it then raises ``Suspended`` or ``StepAborted`` instead.
    """

    def __init__(self, attempt: Attempt, store: Store, records: Records, end: Callable[[BaseException], None]) -> None:
        self.attempt = attempt
        #: The attempt's private state. ``state.ending.error`` is the ending, or ``None`` while there is none.
        self.state = state_of(attempt)
        #: The stored steps. ``records.orders`` has the number of each step that has ended.
        self.records = records
        self.end = end

        # The steps that the function has reached, compared with earlier attempts.
        #: The names of the steps that this attempt has reached.
        self.names: set[str] = set()
        #: The races that the function has decided. Later attempts must see the same winners.
        self.races = Races(store, records, self.names)
        #: The stored steps and races that the function must come to before it does anything new.
        self.missed = Missed(records, self.races, self.names)

        # The open operations.
        self.active: set[Operation] = set()
        #: The parked operations, each with the step that it awaits.
        self.parked: dict[Operation, str] = {}
        #: Notified when no operation is active.
        self.idle = Notifier()
        #: Notified when the sequencer may have something to do.
        self.changed = Notifier()
        #: The number of changes to ``active`` and ``parked``. It serves as a logical clock.
        self.changes = 0

        # The outcomes that the function has received.
        #: The value of ``changes`` when an operation last returned its outcome.
        self.last_return = 0
        #: True unless the last outcome that the function has seen lacks a number. Without one, the next attempt may
        #: get that outcome at another point.
        self.is_ordered = True
        #: The errors, timeouts and failed children that steps have returned. A replay may run these steps again.
        self.setbacks = Setbacks()

        # Cancellations, and the requests that outlast them.
        #: The name of an operation that has lost a race which the next attempt may decide differently.
        self.loser: str | None = None
        #: The name of a step on which the function has given up after a timeout of asyncio, until the next outcome.
        self.timed_out: str | None = None
        #: True if the function has cancelled an operation, or has got the error of one. A branch may then have ended
        #: before it could await a step's coroutine, so such a coroutine is not reported as a missing ``await``.
        self.allows_unawaited_coroutines = False
        #: The requests in flight that begin waits. Each event is set when its response arrives.
        self.waits_in_flight: set[threading.Event] = set()
        #: The name of a step whose code was cancelled, and would run again in the next attempt.
        self.interrupted_step: str | None = None
        #: The ending that the cancellation of an operation has caused.
        self.cancellation: BaseException | None = None

        # The end of the function.
        #: True once the ``async`` function has ended.
        self.is_closed = False
        #: True if it has ended with an error.
        self.has_failed = False
        #: The time that the function gets to return after its ending. The worker then stops it.
        self.seconds_to_return = GRACE
        self._sequencers: dict[asyncio.AbstractEventLoop, Sequencer] = {}
        self._lock = threading.RLock()

    def claim(self, name: str) -> None:
        """Reserve the name of a step for this attempt. Raises ``Mistake`` if it is invalid or already used."""
        check_name(name)
        with self._lock:
            if name in self.names:
                raise Mistake(
                    f'the step `{name}` is used twice; number the steps of a loop, as in f"{name}-{{number}}"'
                )
            self.names.add(name)
            self.setbacks.note_new_step()

    def sequencer(self) -> Sequencer:
        """Return the sequencer of the running event loop."""
        loop = asyncio.get_running_loop()
        return self._sequencers.get(loop) or self._sequencers.setdefault(loop, Sequencer(self, self.records))

    def tasks(self) -> set[asyncio.Task[Any]]:
        """Return the asyncio tasks that are in an operation."""
        with self._lock:
            return {operation.task for operation in (*self.active, *self.parked) if operation.task}

    def busy_limit(self) -> float:
        """Return the time in seconds for which the attempt waits for work outside of steps, before the task pauses."""
        # The pause must come before the time limit, which would fail the attempt and name no cause.
        return min(BUSY_MAX, max(self.state.assignment.deadline - now(), 0) / 2)

    def move(self, operation: Operation, *, is_active: bool = False, awaits: str | None = None) -> None:
        """Make an operation active, or park it until the step ``awaits`` is ready. With neither argument, remove it."""
        with self._lock:
            self.changes += 1
            if is_active:
                self.active.add(operation)
            else:
                self.active.discard(operation)
            self.parked.pop(operation, None)
            if awaits is not None:
                self.parked[operation] = awaits
            self.changed.notify()
            if not self.active:
                self.idle.notify()
                # If the attempt has an ending, the function gets only this much more time to return.
                self.state.ending.stop_within(self.seconds_to_return)

    def wake(self, *operations: Operation) -> None:
        """Make each of these operations active if it is parked."""
        with self._lock:
            for operation in filter(self.parked.__contains__, operations):
                self.move(operation, is_active=True)
                operation.woken.notify()

    def release(self, *operations: Operation) -> None:
        """Let these operations continue, whether they are parked, at a gate or waiting for their turn."""
        self.wake(*operations)
        for operation in operations:
            operation.is_at_gate = operation.awaits_turn = False
            operation.woken.notify()

    def abort(self, error: BaseException) -> None:
        """End the attempt for an error outside of any operation."""
        with suppress(Exception, Suspended, StepAborted):
            self.end(error)
        with self._lock:
            self.release(*self.active, *self.parked)

    def awaited(self) -> list[str]:
        """Return the steps of the parked operations, in the order in which these began."""
        return [name for _, name in sorted(self.parked.copy().items(), key=lambda item: item[0].began)]

    def suspension(self, *names: str) -> Suspended:
        """Return the ending that waits for these steps and for all parked ones."""
        first, *others = dict.fromkeys([*names, *self.awaited()])
        return Suspended(first, also=others)

    def raise_if_ending(self) -> None:
        """Raise if the attempt has an ending: a copy of a suspension, or else ``StepAborted``."""
        ending = self.state.ending.error
        if isinstance(ending, Suspended):
            raise Suspended(**{name: getattr(ending, name) for name in _SUSPENSION_FIELDS})
        if ending is not None:
            raise StepAborted(message_of(ending)) from ending

    def raise_if_stopped(self) -> None:
        """Raise if the worker has asked the attempt to stop, or if the attempt has ended."""
        if self.attempt.stopped.is_set() or self.state.has_ended:
            raise Stopped

    def raise_if_race_is_unrepeatable(self) -> None:
        """Raise if the function has continued after a race that the next attempt may decide differently."""
        if self.loser is not None:
            raise Mistake(f"the function continued after it cancelled the step `{self.loser}`; {_RACE_ADVICE}")

    def pause_if_after_timeout(self, name: str) -> None:
        """Pause the task before a new step that follows an expired timeout, which a later attempt would not see."""
        if self.timed_out is not None and self.records.get(name) is None:
            why = f"the step `{name}` follows a timeout of asyncio that has expired during the step `{self.timed_out}`"
            raise Suspended("", f"{why}, which the next attempt cannot repeat; {TIMEOUT_ADVICE}")

    def yields_to(self, error: BaseException | None) -> bool:
        """Return true if this error of the function is reported in place of the ending.

        That requires an ending that a cancellation has caused. A ``TimeoutError`` does not replace it, because that
        error is only the other side of the same cancellation.
        """
        if self.cancellation is None or self.cancellation is not self.state.ending.error:
            return False
        # `members_of` unpacks an exception group. An error that was raised while a timeout was being handled counts as
        # that timeout.
        return isinstance(error, Exception) and not any(
            isinstance(it, asyncio.TimeoutError) for one in members_of(error) for it in (one, one.__context__)
        )

    def hold_if_cut_off(self, ending: BaseException | None) -> None:
        """Make a pause wait for an operator if the code of a step was cancelled.

        Other paused tasks try again automatically, so the cancelled code would run again each minute.
        """
        if self.interrupted_step and isinstance(ending, Suspended) and ending.pause and not ending.needs_resume:
            ending.needs_resume = True
            ending.pause += (
                f"; the code of the step `{self.interrupted_step}` was cancelled, and a resume runs it again"
            )

    def note_race_losers(self, left: Iterable[Operation] = ()) -> None:
        """Note the operations that have lost to the last outcome. ``left`` are those that the function has left behind.

        They are stored before the next new work, so that later attempts keep the winner.
        """
        try:
            sequencer = self.sequencer()
        except RuntimeError:
            return  # Blocking code has no event loop, and so no races.
        for operation in left:
            sequencer.note_loser(operation)
        sequencer.note_race_losers()

    async def close(self, error: BaseException | None) -> None:
        """End the parked operations that an ``async`` function has left behind, and wait for the active ones."""
        self.is_closed, self.has_failed = True, error is not None
        if error is None or isinstance(error, Exception):
            self.note_race_losers([*self.active, *self.parked])
        try:
            if self.parked:
                await pass_turns()  # The function may have cancelled them just now.
        finally:
            self.wake(*self.parked)
        await self.until_idle()
        if error is None:
            self.raise_if_race_is_unrepeatable()

    async def until_idle(self) -> None:
        await self.idle.until(lambda: not self.active or self.attempt.stopped.is_set())


class Operation:
    """The context manager around one operation. Unless it ``is_async``, its coroutines block and never yield.

    ``is_new`` is false if it claims no name, for example because it awaits a child that was started earlier.
    ``has_code`` is true if it produces its own outcome, as ``step`` does, instead of waiting for the cluster.
    ``returns_handle`` is true if it only starts a child or a timer.
    """

    def __init__(
        self,
        operations: Operations,
        name: str,
        is_async: bool,
        *,
        is_new: bool = True,
        has_code: bool = False,
        returns_handle: bool = False,
    ) -> None:
        self._operations = operations
        self._attempt = operations.attempt
        self._state = operations.state
        self.is_new = is_new
        self._has_code = has_code
        self.returns_handle = returns_handle
        #: The step in whose code this operation was called. Such nesting is a mistake.
        self._outer = step if (step := STEP.get(None)) in self._state.steps.running else None
        self._sequencer = operations.sequencer() if is_async else None
        self.name = name
        #: The step whose number decides its turn, normally its own. It is ``None`` if the operation has no outcome to
        #: order, for example if it only starts a child. It then passes no gate, and returns ahead of all outcomes.
        self.ordered_by = None if returns_handle else name
        #: The kind of its step, once it has looked for the record.
        self.kind: str | None = None
        #: The names for which it waits, if it is a wait for signals.
        self.sources: Collection[str] = ()
        self.is_async = is_async
        self.task = asyncio.current_task() if is_async else None
        #: The logical time (``Operations.changes``) at which it began.
        self.began = operations.changes + 1
        #: Notified when it may continue after it was parked, at a gate or waiting for its turn.
        self.woken = Notifier()
        #: The error that the code of its step has raised.
        self.raised: Exception | None = None
        #: True if it returns a timeout or failed children. A replay repeats its step if the function then fails.
        self.has_timeout_or_failed_child = False

        #: True while it waits at a gate, and while it waits for its turn. ``Operations.release`` clears both.
        self.is_at_gate = self.awaits_turn = False
        #: True while a request of ``change`` is in flight.
        self.is_sending = False

        # The facts about its cancellation.
        #: True if it was cancelled while the code of its step was running, so that the code may run again.
        self.was_code_interrupted = False
        #: True if the function has cancelled it as a reaction to an outcome.
        self.is_cancelled_in_order = False
        #: True if it was cancelled during ``change``, which still waits for the response.
        self._is_finishing_request = False
        #: True once ``look_for_cancellation`` has seen a cancellation.
        self._was_cancelled = False
        #: The number of cancellation requests that its asyncio task had when it began.
        self._cancellations_before = _cancellation_count(self.task)

    @property
    def is_cancelling(self) -> bool:
        """True between a cancellation and the end of its code or request."""
        has_new_request = _cancellation_count(self.task) > self._cancellations_before
        return self._is_finishing_request or self._was_cancelled or has_new_request

    def look_for_cancellation(self) -> None:
        """Note a cancellation. Before Python 3.11, a task shows it only until the task runs again."""
        self._was_cancelled |= is_cancelled_at_rest(self.task)

    @property
    def is_cancel_requested(self) -> bool:
        """True if the function has cancelled it, even if it has not noticed that yet."""
        # `is_cancelled_at_rest` detects a task that was cancelled, and has not run since.
        return self.is_cancelling or is_cancelled_at_rest(self.task)

    async def __aenter__(self) -> Operation:
        try:
            self._enter()
            if self.is_async and self.ordered_by is None:
                # The function may have cancelled a loser just now, which must notice that before the check below. Other
                # operations yield to the event loop at their gate, but this one passes no gate.
                await asyncio.sleep(0)
            self._operations.raise_if_race_is_unrepeatable()
        except BaseException as error:
            await self._leave(error)
            raise
        return self

    async def __aexit__(self, _: object, error: BaseException | None, __: object) -> None:
        # A `StepFailed` is a stored outcome, so it waits for its turn like a value.
        if error is not None and not isinstance(error, StepFailed):
            await self._leave(error)
            return

        # Record a failure before the wait, because the operation may be cancelled before its turn.
        if error is not None:
            self._operations.allows_unawaited_coroutines = True
            self._operations.setbacks.note_failure(error.step, self.began, self._operations.changes)
        try:
            await self._await_turn()
        except BaseException as interruption:
            await self._leave(interruption)
            raise

        # The function receives the outcome now. Record the logical time, by which later cancellations are judged.
        self._operations.last_return = self._operations.changes
        if self.ordered_by is not None:
            self._operations.races.received.add(self.ordered_by)
        # A replay repeats the failed steps that were open together, so extend this step's period to the present.
        if error is not None:
            self._operations.setbacks.note_failure(error.step, self.began, self._operations.changes)
        if error is not None or self.has_timeout_or_failed_child:
            self._operations.setbacks.note_seen(self.name if error is None else error.step)
        self._remove()

    async def request(self, function: Callable[..., T], /, *args: Any) -> T:
        """Call a function that blocks."""
        return await in_thread(self._call, function, *args) if self.is_async else self._call(function, *args)

    async def change(self, function: Callable[..., Record], /, *args: Any) -> Record:
        """Call ``function``, which changes the step in the cluster, and keep the record that it returns.

        A cancellation waits for the response, so that the change is stored before anything that the function does next.
        """
        if not self.is_async:
            return self._operations.records.note(self._call(function, *args))
        # A wait is stored before the code beside it, so that a replay can tell that the two were concurrent.
        answered = threading.Event()
        earlier_waits = self._operations.waits_in_flight.copy() if self._has_code else ()
        if self.kind in ("sleep", "signal"):
            self._operations.waits_in_flight.add(answered)

        def send() -> Record:
            try:
                for request in earlier_waits:
                    request.wait()
                return self._operations.records.note(self._call(function, *args))
            finally:
                self._operations.waits_in_flight.discard(answered)
                answered.set()

        answer, self.is_sending = in_thread(send), True
        try:
            await asyncio.wait([answer])
        except asyncio.CancelledError:
            self._note_if_cancelled_in_order()
            self._is_finishing_request = True
            # Retrieve a possible exception, so that asyncio does not log it.
            answer.add_done_callback(lambda it: it.cancelled() or it.exception())
            if not self._attempt.stopped.is_set():
                await asyncio.wait([answer])
            raise
        finally:
            self.is_sending = False
            self._operations.changed.notify()
        return answer.result()

    async def pass_gate(self) -> None:
        """Wait until work without a stored outcome may begin."""
        if self.is_async:
            self.is_at_gate = True
            await self._until_released()
        # A step with code runs even if the function has returned and left it behind. So such a step is checked only if
        # the function has failed.
        if self._operations.has_failed or not self._has_code:
            self.raise_if_must_end()

    async def park(self, name: str) -> None:
        """Wait until a step is ready, or raise the ending of the attempt."""
        self.raise_if_must_end()
        if not self.is_async:
            raise self._operations.suspension(name)
        self._operations.move(self, awaits=name)
        await self.woken.until(lambda: self not in self._operations.parked or self._state.ending.error is not None)
        self.raise_if_must_end()

    def raise_if_must_end(self) -> None:
        """Raise if the attempt has an ending or must stop, or if the function has left this branch behind."""
        self._operations.raise_if_ending()
        self._operations.raise_if_stopped()
        if self._is_left_behind():
            raise _LeftBehind

    def _call(self, function: Callable[..., T], /, *args: Any) -> T:
        outer = ENGINE.set(self._state.steps)
        try:
            return function(*args)
        finally:
            ENGINE.reset(outer)

    def _is_left_behind(self) -> bool:
        # `steps.root` is the asyncio task of the function itself.
        return self._operations.is_closed and self.task not in (None, self._state.steps.root)

    def _enter(self) -> None:
        """Check that the operation may begin, and make it active."""
        if self._outer:
            # The outer step keeps the mistake, and `unstored` says that its outcome cannot be stored.
            what = f"the step `{self.name}`" if self.name else "a restart"
            self._outer.mistake = Mistake(f"{what} began inside the step `{self._outer.name}`; steps cannot be nested")
            self._outer.mistake.unstored = self._outer.name
            raise self._outer.mistake
        # The function tries another step although the attempt is ending, so it gets less time.
        if self._state.ending.stop_at is not None:
            self._operations.seconds_to_return = min(self._operations.seconds_to_return, SHORT_GRACE)
        self.raise_if_must_end()
        if self.is_new:
            self._operations.claim(self.name)
            self._operations.pause_if_after_timeout(self.name)
        self._operations.move(self, is_active=True)
        if self._sequencer:
            self._sequencer.add(self)

    async def _await_turn(self) -> None:
        """Wait until the sequencer lets the operation return its outcome."""
        # `order` is the number of the step. If the step has not ended, there is no outcome to order.
        if (order := self._operations.records.orders.get(self.ordered_by or "")) is None:
            self.ordered_by = None
        if self.is_async:
            self.awaits_turn = True
            await self._until_released()
            # The number 0 means that the cluster has not stored the order in which this step ended.
            if order == 0 and awaits_first(self._attempt, self._operations.tasks()):
                warn(self._attempt, f"the step `{self.name}` is in a race of asyncio; {_RACE_ADVICE}")
        if order is not None:
            self._operations.is_ordered = order > 0

    async def _until_released(self) -> None:
        self._operations.changed.notify()
        await self.woken.until(lambda: not (self.is_at_gate or self.awaits_turn))
        self._operations.raise_if_ending()
        self._operations.raise_if_race_is_unrepeatable()

    async def _leave(self, error: BaseException) -> None:
        """End an operation that has no outcome."""
        try:
            if isinstance(error, asyncio.CancelledError):
                self._note_if_cancelled_in_order()
            # The next attempt runs the cancelled code again, unless it is sure to repeat this cancellation.
            is_cancellation_repeatable = self.is_cancelled_in_order and self._operations.is_ordered
            if self.was_code_interrupted and not is_cancellation_repeatable:
                self._operations.interrupted_step = self.name
            # If the function has failed, its error is reported, whatever happens to the branches that it has left
            # behind.
            if not isinstance(error, _LeftBehind) and not (self._is_left_behind() and self._operations.has_failed):
                self._end(error)
        finally:
            # The parked operations must raise the ending, too.
            if self._state.ending.error is not None:
                self._operations.wake(*self._operations.parked)
            self._remove()
            if self.task and not self._outer and not isinstance(error, (asyncio.CancelledError, GeneratorExit)):
                # The attempt reports the ending, so asyncio need not log it.
                self.task.add_done_callback(lambda task: task.cancelled() or task.exception())
                # Delay the error until no operation is active, because a `TaskGroup` would cancel the active ones.
                await self._operations.until_idle()

    def _remove(self) -> None:
        if self._sequencer:
            self._sequencer.discard(self)
        self._operations.move(self)

    def _end(self, error: BaseException) -> None:
        """Record the error that has left this operation as the ending, unless it is an acceptable cancellation."""
        attempt, state = self._attempt, self._state
        if isinstance(error, asyncio.CancelledError) and state.ending.error is None and not attempt.stopped.is_set():
            self._note_cancellation()
        elif error is not self.raised and isinstance(error, _WRONG_ARGUMENTS) and state.pauses_at_mistakes:
            # The error is not from the step's code, so the function has called the operation with wrong arguments. As a
            # `Mistake`, it pauses the task instead of failing it.
            mistake = Mistake(message_of(error))
            mistake.__cause__ = error
            self._operations.end(mistake)
        else:
            self._operations.end(error)

    def _note_if_cancelled_in_order(self) -> None:
        """Set ``is_cancelled_in_order`` if the cancellation that has just arrived is a reaction to an outcome."""
        # `is_reacting` is true while the function runs the code that follows an outcome, which every attempt repeats.
        if self._sequencer and not self._is_finishing_request:
            self.is_cancelled_in_order |= self._sequencer.is_reacting

    def _note_cancellation(self) -> None:
        """Accept this cancellation if every attempt repeats it. Otherwise the attempt fails or pauses.

        Setting ``loser`` does not end the attempt yet. It raises a ``Mistake`` when the function next uses an
        operation or returns a result (see ``raise_if_race_is_unrepeatable``).
        """
        # The operation may have lost a race if another one has returned since it began.
        may_have_lost = self._operations.last_return >= self.began
        self._operations.allows_unawaited_coroutines = True
        if may_have_lost and not self._operations.is_ordered:
            # The order of the winner is not stored. The function may still fail, but must not continue.
            self._operations.loser = self.name
        elif self.is_cancelled_in_order or self._operations.is_closed:
            # Every attempt repeats this cancellation, so it is accepted.
            if self._sequencer:
                self._sequencer.note_loser(self)
                # A `TaskGroup` raises its error only after its cancelled branches have ended. So the code that runs
                # next still belongs to the reaction.
                self._sequencer.is_reacting = True
        elif not self._has_code:
            # Something other than an outcome has cancelled a wait, so the task pauses.
            why = f"a timeout or other work outside of steps has cancelled the wait `{self.name}`"
            self._end_by_cancellation(Suspended("", f"{why}, which the next attempt cannot repeat; {TIMEOUT_ADVICE}"))
        elif may_have_lost:
            # A step was cancelled after another outcome, but not as a direct reaction. The function must not continue.
            self._operations.loser = self.name
        else:
            # No outcome explains the cancellation of this step, so the attempt fails.
            remedy = "for a time limit, use `with_options(timeout=…)`, or the `timeout` of a wait"
            self._end_by_cancellation(asyncio.CancelledError(f"the step `{self.name}` was cancelled; {remedy}"))

    def _end_by_cancellation(self, cancellation: BaseException) -> None:
        self._operations.cancellation = cancellation
        self._operations.end(cancellation)


class _LeftBehind(asyncio.CancelledError):
    """Ends a branch whose function has ended."""


def _cancellation_count(task: Any) -> int:
    return int(task.cancelling()) if hasattr(task, "cancelling") else 0


#: The end of a message about work beside a wait.
TIMEOUT_ADVICE = "give the wait its own `timeout`, use `first`, or put the work into a step"

#: The longest time in seconds for which an attempt waits for work outside of steps.
BUSY_MAX = 30.0

#: The time in seconds from an ending until the worker stops the function. The shorter one applies if the function
#: tries further steps.
GRACE = 30.0
SHORT_GRACE = 2.0

_SUSPENSION_FIELDS = ("step", "pause", "also", "needs_resume", "restart")
#: The errors that wrong arguments of an operation cause.
_WRONG_ARGUMENTS = (TypeError, ValueError, OverflowError)
_RACE_ADVICE = (
    "the next attempt may see another order, so decide a race with `first`, and await all steps with `gather`"
)
