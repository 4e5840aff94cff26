"""The implementation of ``step``, ``sleep``, ``signal``, ``call`` and the other operations of one attempt.

Suppose that a task function calls ``step("charge", …)``, and then sleeps for a day. The first attempt runs the code of
the step, stores its value, and ends at the sleep by raising ``Suspended``. A day later, the next attempt runs the
function from the top, and this time both calls return their stored outcomes.

So every operation has the same shape, and ``sleep`` is the shortest example to read first:

1. It looks for the *record* of its step, a JSON object with the state and the outcome (``_stored_record``). The *store*
   keeps the records. It is the cluster, or the memory of a test.
2. If work is missing, it waits until new work may begin (``_begin_work``), does it, and stores the result. If the code
   has changed and has missed a stored step, the task pauses instead (``missed.py``).
3. It returns the stored outcome, for which it may have to wait (``_wait_until_ready``).

Each operation is written once, as a coroutine, for both blocking and ``async`` functions. Without ``is_async`` it never
yields, and needs no event loop. ``operation.request`` makes a blocking call: directly, or else in a thread.

Each operation runs inside the context manager ``Operation``, which has two effects:

* An ``async`` function must take the same path in every attempt. So the end of the block waits until the outcomes of
  all steps that ended earlier have been returned. ``operation.ordered_by`` names the step whose end counts for this.
  Likewise, new work waits in ``operation.pass_gate`` until the stored outcomes have been returned.
* Any exception other than a step's stored failure, such as ``Suspended``, becomes the *ending* of the attempt. The
  worker reports the ending even if the function catches the exception.

A *race* is a wait for the first of several operations, as in ``asyncio.wait``. Its *losers* are the operations that the
function then cancels or leaves behind. A ``Mistake`` is a wrong use of this API. It can *pause* the task instead of
failing it, so that corrected code or an operator can continue the task.

The class has five sections, which can be read separately: steps that run code, waits, children, the end of the attempt,
and the helpers for records that all of them share.
"""

from __future__ import annotations

import asyncio
import hashlib
import threading
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn, TypeVar

from .._attempt.effects import key_of_effect
from .._attempt.state import state_of
from .._base.clock import now
from .._base.transactions import open_transactions
from .._calls.options import TaskOptions
from .._calls.retries import members_of, message_of, verdict
from .._forms.annotations import returned_by
from .._forms.fields import check_options, decoded, value_of
from .._forms.values import dumps
from .._submission.describe import resolve
from ..attempts import Attempt
from ..errors import Fatal, Mistake, Stopped
from ..steps._coroutines import in_thread
from ..steps._mistakes import name_task, pause_for, pause_with, warn
from ..steps.errors import StepFailed, Suspended
from ..steps.races import First, Started
from ..tasks import Call
from .abandoned import AbandonedWaits
from .children import Children
from .code import CodeRun, check_code, is_wrong_call
from .failures import failure_of
from .operations import Operation, Operations
from .records import ANNOTATION, Record, Records, Store, as_type, checked, has_ended, is_ready, key_hash, reading
from .tries import Tries
from .undone import undone_value
from .waits import end_fields, has_other_sources, signal_value, source_fields, winner_of
from .watcher import Watcher

T = TypeVar("T")
#: Keyword arguments, options or the fields of a request, by name.
Named = Mapping[str, Any]


class Workflow:
    """The operations on the steps of an attempt."""

    def __init__(
        self, attempt: Attempt, store: Store, retry_on: tuple[type[BaseException], ...] | None, *, has_steps: bool
    ) -> None:
        self._attempt, self._state = attempt, state_of(attempt)
        self._state.steps.are_stored = has_steps
        self._store = store
        self._retry_on = retry_on
        self._records = Records(attempt, store)
        #: The state that the open operations share. Its ``names`` are the steps that this attempt has reached. Its
        #: ``abort`` makes an error the ending, and its methods ``raise_if_…`` raise if the attempt must not continue.
        self.operations = Operations(attempt, store, self._records, self._end)
        #: The waits for signals that the function has stopped awaiting. They must be withdrawn from the cluster, or
        #: they would take signals that later waits expect.
        self._abandoned = AbandonedWaits(self.operations, store, self._records)
        self._watcher = Watcher(self.operations, self._records, self._abandoned)
        #: The children from :meth:`start` that no operation has waited for.
        self._unawaited: set[str] = set()
        #: The names that :meth:`patched` has used. Unlike those of other steps, they may be used again.
        self._patches: set[str] = set()
        #: The last step whose outcome this attempt has stored.
        self._last_saved: str | None = None

    # ---- code ----

    async def step(
        self, name: str, function: Any, args: Any, kwargs: Named, undo: Any, options: Named, *, is_async: bool = False
    ) -> Any:
        """Return the value of a step, and run its code first unless an outcome is stored.

        Each iteration of the loop makes one *try*, which is one run of the code, or waits for the backoff before the
        next try. ``options`` are the arguments of ``with_options``.
        """
        async with Operation(self.operations, name, is_async, has_code=True) as operation:
            # "run" is the kind of a step that has code. `run` is the latest try of this attempt.
            record, run = await self._stored_record(operation, "run"), None
            while record is None or not has_ended(record):
                is_in_backoff = record and record.get("is_resting")
                if is_in_backoff:
                    record = await self._wait_until_ready(operation, name)
                    continue

                # Prepare the try. `tries` is the step's own retry policy, if it has one.
                code = partial(function, *args, **kwargs)
                tries = Tries(**{"retry_on": self._retry_on, **options}) if options else None
                # The options are checked only before the first try of this attempt.
                if run is None:
                    check_code(name, function, kwargs, options)
                else:
                    operation.raise_if_must_end()
                await self._begin_work(operation)
                record = await self._prepare_code(operation, record, undo)
                if record and has_ended(record):  # The store has responded with an outcome.
                    break

                # Run the code. Its value or its error is stored, unless the error ends the attempt.
                run = await self._run(operation, code, tries)
                # A call with wrong arguments is a flaw of the function, and must not be stored as the step's failure.
                if run.error is not None and self._state.pauses_at_mistakes and is_wrong_call(code, run.error):
                    raise Mistake(f"the code of the step `{name}` does not take its arguments: {run.error}")
                if run.error is not None and self._ends_attempt(run.error, tries):
                    raise run.error
                failed_tries = (record or {}).get("tries", 0)
                record = await self._record_try(operation, run, tries, failed_tries + 1)
            value = _step_value(record, function, operation.raised)
        # `written` has the hashes of the keys that the step's effects have changed.
        self._drop_effects(record.get("written", ()))
        return value

    async def patched(self, name: str, *, is_async: bool = False) -> bool:
        """Return true if the task takes the new code behind this name. The first answer is stored as a step.

        A deployment adds ``if patched("v2"): … else: …``, so that tasks in progress keep the old code. The answer is
        false if earlier attempts have reached steps that this one has not: they have then passed this point with the
        old code.
        """
        is_new = name not in self._patches
        self._patches.add(name)
        async with Operation(self.operations, name, is_async, is_new=is_new, has_code=True) as operation:
            # A false answer returns ahead of all other outcomes, so that the old code after it runs in the same order
            # as before this call was added. Only a true answer is ordered like the outcome of a step.
            operation.ordered_by = None
            record = await self._stored_record(operation, "run")
            if record is None or not has_ended(record):
                # The function first comes to rest, because the answer depends on the steps that its branches reach.
                await operation.pass_gate()
                await self._begin_work(operation, is_patch=True)
                self.operations.raise_if_stopped()
                reached, returned = self.operations.names, self.operations.races.received
                has_passed_with_old_code = self.operations.missed or self._records.has_unreached(reached, returned)
                # If several branches call this concurrently, all of them get the result that is stored first.
                answer = dumps(not has_passed_with_old_code)
                record = await self._change(operation, self._store.save, {"output": answer, "is_patch": True})
            if is_patched := bool(_step_value(record, None, None)):
                operation.ordered_by = name
            return is_patched

    def _ends_attempt(self, error: Exception, tries: Tries | None) -> bool:
        """Return true if an error of the code is not stored: the task is retried for it, or pauses."""
        # A step with its own retry options stores every error.
        if tries is not None:
            return False
        may_retry_task, _ = verdict(error, self._retry_on)
        return may_retry_task

    async def _prepare_code(self, operation: Operation, record: Record | None, undo: Call[Any] | None) -> Record | None:
        """Prepare for the code of a step.

        Suspend the attempt if the worker is draining. Otherwise record the step's undo task, or announce the step. So
        ``patched`` and replays know of the step even if its code is interrupted.
        """
        state = self._state
        # A draining worker hands the task on between two steps, but only after this attempt has stored a step. An
        # at-most-once task, which lacks `may_repeat`, stays.
        if self._last_saved and state.assignment.may_repeat and (self._records.is_draining or state.host.is_draining()):
            raise Suspended(self._last_saved)  # That step has ended, so the task wakes immediately.
        if undo is not None:
            record = await self._change(operation, self._store.add_undo, checked(undo, "`undo`"))
        elif record is None:
            await operation.request(self._store.announce, operation.name)
        return record

    async def _run(self, operation: Operation, code: Callable[[], Any], tries: Tries | None) -> CodeRun:
        """Make one try of a step's code. If the worker's lease has expired, first wait until it is renewed."""
        self.operations.raise_if_stopped()
        while not self._state.host.has_lease():
            await operation.request(self._attempt.stopped.wait, POLL_INTERVAL)
            self.operations.raise_if_stopped()
        run = CodeRun(self._attempt, operation.name, code, tries.timeout if tries else None)
        try:
            await run.run(operation.is_async)
        except asyncio.CancelledError:
            # A paused task normally tries again every minute, which would repeat this half-finished code. With this
            # flag, a later pause waits for an operator instead, unless the next attempt repeats the cancellation.
            operation.was_code_interrupted = True
            raise
        operation.raised = run.error
        return run

    async def _record_try(self, operation: Operation, run: CodeRun, tries: Tries | None, number: int) -> Record:
        """Store the result of the try with this number: either the step's outcome, or that it will be retried."""
        # After a stop, the code may have ended early. The cluster could still accept that partial outcome, because the
        # fencing token stays valid if the worker itself has stopped the attempt.
        self.operations.raise_if_stopped()
        error = run.error
        # `pause_ms` returns the backoff before the next try, or None if this try was the last one.
        if tries and error and (pause_ms := tries.pause_ms(number, None if run.has_timed_out else error)) is not None:
            record = await self._change(operation, self._store.retry, number, message_of(error), pause_ms)
        else:
            record = await self._save(operation, run)
        # A fencing token of zero means that no worker runs the attempt, as in a test without a cluster.
        if run.is_still_running and self._attempt.fence:
            # The code has exceeded its time limit. Only the worker can end it, and no step may run before that. So the
            # attempt is suspended, and the worker stops it without waiting for the function to return.
            self.operations.seconds_to_return = 0
            raise self.operations.suspension(operation.name)
        return record

    async def _save(self, operation: Operation, run: CodeRun) -> Record:
        """Store the outcome of a step's code: its value with its effects, or its error."""
        try:
            outcome = run.outcome()
            written_keys = map(key_of_effect, outcome.get("effects", ()))
            self._drop_effects({key_hash(key) for key in written_keys if key})
            record = await self._change(operation, self._store.save, outcome)
        except Mistake as mistake:
            # The code has already run. With the step's name in the error, the pause waits for an operator, who either
            # supplies the value or lets the code run again.
            mistake.unstored = operation.name
            raise
        self._last_saved = operation.name
        return record

    def _drop_effects(self, written: Collection[str]) -> None:
        """Drop the function's earlier writes to the keys with these hashes, because a step has written these keys.

        Effects outside of steps are committed only with the task's result, so they would overwrite the step's writes.
        """
        if written:
            self._state.effects.drop(lambda key: key_hash(key) in written)

    # ---- waits ----

    async def sleep(self, name: str, end: Any, *, is_async: bool = False) -> None:
        async with Operation(self.operations, name, is_async) as operation:
            await self._begin_wait(operation, "sleep", end, {})
            await self._wait_until_ready(operation, name)

    async def timer(self, name: str, end: Any, *, is_async: bool = False) -> Started[None]:
        """Begin a sleep, and return a handle without waiting. ``end`` is a duration or a date, as for ``sleep``."""
        async with Operation(self.operations, name, is_async, returns_handle=True) as operation:
            await self._begin_wait(operation, "sleep", end, {})
            return Started(name, self, lambda _: None)

    async def signal(
        self, name: str, of: str | None, timeout: Any, wanted: Any, default: Any, *, is_async: bool = False
    ) -> Any:
        """Return the value of a signal as the type ``wanted``, or ``default`` after the timeout.

        The signal has the name ``of``, or else the name of the step.
        """
        with self._abandoned.noting(name):  # If the function cancels this wait, it is noted as abandoned.
            async with Operation(self.operations, name, is_async) as operation:
                # A wait stores its *sources*, the names that it waits for, unless it waits only for its own name.
                fields = {} if of is None or of == name else source_fields(name, [of], {})
                record = await self._wait_for_signal(operation, timeout, fields)
                # `winner_of` returns the source that has ended the wait, or `None` after the timeout.
                return signal_value(record, wanted) if winner_of(record, [name, of or name]) else default

    async def first(
        self, name: str, sources: Sequence[str | Started[Any]], timeout: Any, types: Named, *, is_async: bool = False
    ) -> First:
        """Wait for the first of several signals, children and timers. ``types`` has the value types of the signals."""
        with self._abandoned.noting(name):
            async with Operation(self.operations, name, is_async) as operation:
                names = [source.name if isinstance(source, Started) else source for source in sources]
                fields = source_fields(name, names, types)
                self._unawaited.difference_update(names)
                record = await self._wait_for_signal(operation, timeout, fields)
                if (winner := winner_of(record, names)) is None:
                    return First(None, None)
                if isinstance(source := sources[names.index(winner)], Started):
                    return First(winner, await source._workflow._result_of_winner(operation, source))
                return First(winner, signal_value(record, types.get(winner, Any)))

    async def _result_of_winner(self, operation: Operation, winner: Started[T]) -> T:
        """Return the result of the child or timer that has won the race of ``first``."""
        # ``orders`` gives each finished step its position in the order in which the steps have ended.
        orders = self._records.orders
        if winner.name not in orders:
            await operation.request(self._records.refresh, ())
        # Normally the child ends first, and that ends the wait of `first`. But a replay or an operator may run the
        # child again, while the wait stays stored as won by it. The result then exists only from the child's new end,
        # so it must be returned in the order of that end.
        child_ends_after_wait = winner.name not in orders or orders[winner.name] > orders.get(operation.name, 0)
        if child_ends_after_wait:
            operation.ordered_by = winner.name
        return await self._result(operation, winner)

    async def _wait_for_signal(self, operation: Operation, timeout: Any, fields: Named) -> Record:
        operation.sources = fields.get("of") or [operation.name]
        await self._begin_wait(operation, "signal", timeout, fields)
        record = await self._wait_until_ready(operation, operation.name)
        # If the function fails right after a timeout, a replay repeats this wait.
        operation.has_timeout_or_failed_child = record["state"] == "elapsed"
        return record

    async def _begin_wait(self, operation: Operation, kind: str, end: Any, fields: Named) -> None:
        """Store a new wait, or the changed sources of an open one. ``end`` is its timeout or its date."""
        known = await self._stored_record(operation, kind)
        if known is None or has_other_sources(known, fields):
            await self._begin_work(operation)
            await self._change(operation, self._store.wait, kind, {**end_fields(end), **fields})

    # ---- children ----

    async def call(self, name: str, child: Call[T], undo: Any, options: Named, *, is_async: bool = False) -> T:
        """Submit a child, and return its result."""
        async with Operation(self.operations, name, is_async) as operation:
            return await self._result(operation, await self._start(operation, child, undo, options))

    async def start(
        self, name: str, child: Call[T], undo: Any, options: Named, *, is_async: bool = False
    ) -> Started[T]:
        """Submit a child, and return a handle without waiting."""
        async with Operation(self.operations, name, is_async, returns_handle=True) as operation:
            started = await self._start(operation, child, undo, options)
            self._unawaited.add(name)
            return started

    async def spawn(self, name: str, call: Call[Any], options: Named, *, is_async: bool = False) -> str:
        """Submit a task that is independent of this one, and store its id as the value of a step."""
        async with Operation(self.operations, name, is_async, has_code=True) as operation:
            check_options(options, TaskOptions)
            record = await self._stored_record(operation, "run")
            if record is None or not has_ended(record):
                await self._begin_work(operation)
                await self._prepare_code(operation, record, None)
                self.operations.raise_if_stopped()
                key = _shortened_key(self._attempt.key_of(name))
                id = await operation.request(self._store.spawn, checked(call, "a child"), key, options)
                record = await self._change(operation, self._store.save, {"output": dumps(id)})
            return str(_step_value(record, None, None))

    async def result(self, started: Started[T], *, is_async: bool = False) -> T:
        async with Operation(self.operations, started.name, is_async, is_new=False) as operation:
            self._unawaited.discard(started.name)
            return await self._result(operation, started)

    async def map(
        self, name: str, kind: Any, inputs: Any, undo: Any, options: Named, *, raises: bool, is_async: bool = False
    ) -> list[Any]:
        """Submit a child for each input, and return their outcomes. ``raises`` is false if failures are returned."""
        async with Operation(self.operations, name, is_async) as operation:
            children = await operation.request(Children, self._store, name, kind, inputs)
            await self._submit(operation, children, undo, options)
            outcomes = await operation.request(children.outcomes, await self._wait_until_ready(operation, name))
            failure = next((it for it in outcomes if isinstance(it, StepFailed)), None)
            if failure is not None and raises:
                raise failure
            # If the function fails right after it has seen failed children, a replay repeats this step.
            operation.has_timeout_or_failed_child = failure is not None
            return outcomes

    async def _start(self, operation: Operation, child: Call[T], undo: Any, options: Named) -> Started[T]:
        children = Children(self._store, operation.name, [child], None)
        await self._submit(operation, children, undo, options)
        return Started(operation.name, self, children.result)

    async def _submit(self, operation: Operation, children: Children, undo: Any, options: Named) -> None:
        """Submit the children of a step, as far as earlier attempts have not done so."""
        known = await self._stored_record(operation, "children")
        if not (known and _is_submitted(known)):
            await self._begin_work(operation)
        # In a replay, the step may continue the children of the replayed task (see `children.py`).
        former = self._records.former_children.get(operation.name)
        await operation.change(children.submit, known, former, undo, options)

    async def _result(self, operation: Operation, started: Started[T]) -> T:
        return await operation.request(started._read, await self._wait_until_ready(operation, started.name))

    async def undone_value(self, default: Any, *, is_async: bool = False) -> Any:
        """In an undo task, return the value of the step that it reverses."""
        read = partial(undone_value, self._attempt, self._store, default)
        try:
            return await in_thread(read) if is_async else read()
        except Suspended as pause:
            self._end(pause)
            raise

    # ---- the end of the attempt ----
    #
    # When the function has ended, the worker calls `close` if the function is `async`. It then calls `accept_result` or
    # `accept_failure`, either of which may replace the function's outcome with an ending. If an error is reported, it
    # finally calls `blame_for`.

    async def close(self, error: BaseException | None) -> None:
        """End the operations that an ``async`` function has left behind. ``error`` is what the function has raised."""
        await self.operations.close(error)
        if self._abandoned and error is None and self._state.ending.error is None:
            try:
                await in_thread(self._abandoned.withdraw)
            except (Exception, Suspended) as trouble:
                self.operations.abort(trouble)

    def accept_result(self) -> None:
        """Prepare for the result of the function, or note an ending that replaces it. This may block."""
        try:
            self._prepare_result_or_restart("returns")
        except (Exception, Suspended) as error:
            self.operations.abort(error)
        else:
            self._warn_of_unawaited_children()

    def accept_failure(self, error: BaseException, *, is_from_step: bool) -> Suspended | None:
        """Return a pause in place of an error that would fail the task permanently. This may block.

        ``is_from_step`` is true if the code of a step has raised the error, and false if the function has.
        """
        if self._attempt.stopped.is_set() or not self._attempt.is_final(error):
            return None
        try:
            self._pause_if_missed("fails")
        except Suspended as pause:
            name_task(self._attempt, pause)
            pause.__cause__ = error
            return pause
        except Stopped:
            return None
        # Any other error may be a bug in new code, which must not undo the steps.
        is_intended = all(isinstance(it, Fatal) or _failed_steps(it) for it in members_of(error))
        return None if is_from_step or is_intended else pause_with(self._attempt, error)

    def _prepare_result_or_restart(self, action: str) -> None:
        """Before a result or a restart, check that no step is missed, and withdraw the abandoned waits."""
        # A step's coroutine that was never awaited shows a missing `await`, unless a cancellation or an error has ended
        # its asyncio task early.
        if not self.operations.allows_unawaited_coroutines:
            self._state.steps.coroutines.refuse_unawaited()
        self._pause_if_missed(action)
        if self._abandoned:
            self._abandoned.withdraw()

    def _pause_if_missed(self, action: str) -> None:
        """Pause the task if the function has missed a stored step. This may block."""
        if not self._records.is_read:
            self._records.read()
        self.operations.missed.check(action, is_async=self._state.steps.root is not None)

    def _warn_of_unawaited_children(self) -> None:
        """Warn of the children that the result of the function cancels, although it has never looked at them."""
        # `orders` has the steps that have ended.
        names, self._unawaited = sorted(self._unawaited.difference(self._records.orders)), set()
        if names:
            steps = f"`{names[0]}`" + (f" and {len(names) - 1} more" if names[1:] else "")
            remedy = "wait for its `result()`, or use `spawn` for a child that outlives its parent"
            warn(self._attempt, f"the task returns, so the child of {steps} is cancelled unless it has ended; {remedy}")

    async def restart(self, args: Sequence[Any], kwargs: Named) -> NoReturn:
        """End the attempt, so that the task starts again with these arguments and without its steps.

        The only other open operations may be those that the function has cancelled.
        """
        async with Operation(self.operations, "", False, is_new=False) as operation:
            others = {*self.operations.active, *self.operations.parked} - {operation}
            if running := [it.name for it in others if not it.is_cancel_requested]:
                raise Mistake(f"the task restarts during the step `{min(running)}`; await that first")
            # The cancelled operations have lost a race.
            self.operations.note_race_losers(others)
            self.operations.raise_if_ending()
            # A wait whose request is still in flight may take a signal, which the restart would discard.
            for request in self.operations.waits_in_flight.copy():
                request.wait()
            # The losers count as cancelled, so that their waits are withdrawn below.
            for loser in others:
                self.operations.allows_unawaited_coroutines = True
                self._abandoned.note_cancelled(loser.name)
            self._prepare_result_or_restart("restarts")

            # Encode the arguments as a submission would. The worker sends them when it reports the ending.
            new, _ = resolve(Call(self._state.assignment.function or self._attempt.kind, args, kwargs), "task")
            headers = dict(self._attempt.headers)
            raise Suspended("", restart={"payload": new["payload_text"], "headers": headers})

    def blame_for(self, error: BaseException) -> None:
        """Tell the store which steps have led to this error of the function, so that a replay runs them again."""
        blamed = self._steps_to_blame(error)
        if blamed and isinstance(error, Exception) and self._attempt.is_final(error):
            # The replay must also restart the timers that have lost a race to these steps, so it needs those races.
            with suppress(Stopped, Suspended):  # The attempt reports its own error.
                self.operations.races.store_only_won_by(blamed)
        for name in blamed:
            self._store.blame(name)

    async def blame_for_async(self, error: BaseException) -> None:
        if self._steps_to_blame(error):
            # The error must be reported even if the attempt is stopped meanwhile.
            with suppress(asyncio.CancelledError):
                await in_thread(self.blame_for, error)

    def _steps_to_blame(self, error: BaseException) -> list[str]:
        """Return the reached steps that may have caused an error, through a failure, a timeout or a failed child."""
        return sorted(self.operations.setbacks.to_blame(_failed_steps(error)) & self.operations.names)

    def _end(self, error: BaseException) -> None:
        """Make an error the ending of the attempt, unless there is one already. A mistake may become a pause.

        The function could catch an ordinary exception and continue. So for such an error, this raises ``Suspended`` or
        ``StepAborted``, which ``except Exception`` does not catch.
        """
        if self._state.ending.error is None:
            # Put the task's id into the commands that the message advises. `pause_for` returns `None` unless the error
            # pauses the task.
            name_task(self._attempt, error)
            self._state.ending.note(pause_for(self._attempt, error) or error)
        if isinstance(error, Exception) and not isinstance(error, Stopped):
            self.operations.raise_if_ending()

    # ---- records ----

    async def _stored_record(self, operation: Operation, kind: str) -> Record | None:
        """Return the step of an operation, if an earlier attempt has reached it."""
        operation.kind = kind
        if not self._records.is_read:
            await operation.request(self._records.read)
        return self._records.find(operation.name, kind)

    async def _change(self, operation: Operation, change: Callable[..., Record], *args: Any) -> Record:
        """Call a method of the store for the operation's step, and keep the record that it returns."""
        return await operation.change(change, operation.name, *args)

    async def _begin_work(self, operation: Operation, *, is_patch: bool = False) -> None:
        """Wait until an operation may do something that has no stored outcome.

        Before such new work, the cluster must learn what the function has decided so far, so that later attempts
        decide the same: the losers of its races (as in ``asyncio.wait``), and the waits that it has abandoned.
        """
        missed = self.operations.missed
        if operation.ordered_by is not None or (operation.returns_handle and missed):
            # Wait until the stored outcomes have been returned. The function may react by cancelling this operation.
            await operation.pass_gate()
        # The losers of races must be known below. An `async` operation has waited until they were noted, unless it
        # passes no gate.
        if operation.ordered_by is None or not operation.is_async:
            self.operations.note_race_losers()
            self.operations.raise_if_ending()

        if not is_patch:
            # A step is not new if an earlier attempt has begun it, or has seen it lose a race.
            if self._records.get(operation.name) is None and not self.operations.races.winner_over(operation.name):
                self._await_other_threads()
                self._pause_if_missed(f"begins the step `{operation.name}`")
            # Without a worker, the transaction may belong to the caller or to a test.
            if self._attempt.fence and not operation.is_async and open_transactions():
                why = f"the step `{operation.name}` begins inside a Django transaction, which a wait would roll back"
                raise Suspended("", f"{why}; put the transaction inside the code of a step, and leave autocommit on")

        # The decisions of code that has missed a step are not stored, so that the earlier code can still continue.
        if self.operations.races.unstored and not missed:
            await operation.request(self.operations.races.store)
        if self._abandoned:
            await operation.request(self._abandoned.withdraw)

    def _await_other_threads(self) -> None:
        """In a thread that the function has started, give its other threads time to reach the missed steps."""
        if threading.get_ident() != self._state.steps.thread and asyncio._get_running_loop() is None:
            end = now() + self.operations.busy_limit()
            while self.operations.missed and now() < end:
                self._attempt.stopped.wait(POLL_INTERVAL)
                self.operations.raise_if_ending()
                self.operations.raise_if_stopped()

    async def _wait_until_ready(self, operation: Operation, name: str) -> Record:
        """Wait until the step with this name is ready, and return its record."""
        while not is_ready(self._records[name]):
            if operation.is_async:
                self._watcher.start()  # It wakes this operation, or suspends the attempt once nothing else is running.
            elif self._abandoned:
                self._abandoned.withdraw()
            await operation.park(name)  # In a blocking function, this raises `Suspended`.
        return self._records[name]


def _failed_steps(error: BaseException) -> set[str]:
    """Return the steps whose stored failures have caused an error."""
    # `members_of` unpacks an exception group. An error that was raised `from` a step's failure counts as that failure.
    causes = (it if isinstance(it, StepFailed) else it.__cause__ or it for it in members_of(error))
    return {it.step for cause in causes for it in members_of(cause) if isinstance(it, StepFailed)}


def _shortened_key(key: str) -> str:
    """Return an idempotency key, or its hash if it is too long. In a chain of spawns, each key contains the last."""
    text = key.encode("utf-8", "replace")
    return key if len(text) <= KEY_MAX else f"spawned-{hashlib.sha256(text).hexdigest()}"


def _is_submitted(record: Record) -> bool:
    return has_ended(record) or record["children"]["submitted"] == record["children"]["total"]


def _step_value(record: Record, function: object, raised: Exception | None) -> Any:
    """Return the stored value of an ended step as the return type of ``function``, or raise its stored failure."""
    if record["state"] == "failed":
        raise failure_of(record, raised)
    name = record["name"]
    subject = f"the value of the step `{name}`"
    remedy = f"replace it with `tenure task resume TASK --step {name} --value VALUE`"
    wanted = returned_by(function)
    with reading(name, subject, remedy):
        value = value_of(decoded(record, "output"))
    return as_type(name, subject, value, wanted, ANNOTATION, remedy)


#: The longest idempotency key, in bytes.
KEY_MAX = 512

#: The time in seconds between two checks of a lease that has expired, or of the progress of other threads.
POLL_INTERVAL = 0.05
