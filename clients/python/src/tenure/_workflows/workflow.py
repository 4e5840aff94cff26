"""The implementation of ``step``, ``sleep``, ``signal``, ``call`` and the other operations of one attempt.

Each operation looks for its stored record, does the work that is still missing, and returns the stored outcome. It
works with any store: the cluster, or the memory of a test.

Each is written once, as a coroutine, for both blocking and ``async`` functions. Without ``is_async`` it blocks instead
of yielding, and needs no event loop.

Terms from the neighbouring modules:

* The *ending* of an attempt is the suspension or error that ends it, whatever the function does (``operations.py``).
* New work waits at a *gate* until the stored outcomes have been returned in their order (``sequencer.py``).
* A *setback* is an error, a timeout or a failed child that the function has seen (``setbacks.py``).
* A wait is *abandoned* when the function has stopped awaiting it, and is then *withdrawn* (``abandoned.py``).
* A *slip* is a programming error such as ``NameError``, which pauses the task (``steps/_mistakes.py``).
* An operation is *parked* while it waits for its step, and is *active* otherwise (``operations.py``).
* To *blame* a step is to tell the cluster that a replay must run it again if the attempt fails (``setbacks.py``).

A *try* is one run of a step's code. A *round* is the life of a task from its start, or from a restart, until its result
or its next restart.

A step's *record* is the dictionary that the store keeps for it, with its state and its outcome. Each public method runs
inside an ``Operation``, a context manager that tracks it from its start until it returns. ``operation.request`` makes a
blocking call, such as a request to the store, in the way that suits a blocking or an ``async`` function.
"""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NoReturn, TypeVar

from .._attempt.effects import key_of_effect
from .._attempt.state import state_of
from .._calls.options import TaskOptions
from .._calls.retries import members_of, message_of, verdict
from .._forms.annotations import returned_by
from .._forms.fields import check_options, decoded, value_of
from .._forms.header import with_header
from .._forms.results import shape_of
from .._forms.values import dumps
from .._submission.describe import resolve
from ..attempts import Attempt
from ..errors import Mistake, Stopped
from ..steps._coroutines import in_thread
from ..steps._mistakes import is_slip, name_task, pause_for, warn
from ..steps.errors import StepFailed, Suspended
from ..steps.races import First, Started
from ..tasks import Call
from .abandoned import AbandonedWaits
from .children import Children
from .code import CodeRun, check_code, is_wrong_call
from .dropped_signals import DroppedSignals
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
        self.operations = Operations(attempt, store, self._records, self._end)
        self._setbacks = self.operations.setbacks
        self._abandoned = AbandonedWaits(self.operations, store, self._records)
        self._dropped_signals = DroppedSignals(self._records, self.operations.names)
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

        Each iteration of the loop makes one try, or waits for the backoff before the next try. ``options`` are the
        arguments of ``with_options``.
        """
        async with Operation(self.operations, name, is_async, has_code=True) as operation:
            record, run = await self._stored_record(operation, "run"), None
            while record is None or not has_ended(record):
                # A step is *resting* during the backoff after a failed try.
                if record and record.get("is_resting"):
                    record = await self._wait_until_ready(operation, name)
                    continue
                code = partial(function, *args, **kwargs)
                tries = Tries(**{"retry_on": self._retry_on, **options}) if options else None
                # The options are checked only before the first try of this attempt.
                if run is None:
                    check_code(self._attempt, name, function, kwargs, options)
                else:
                    operation.refuse_if_late()
                await self._begin_work(operation)
                if (record := await self._prepare_code(operation, record, undo)) and has_ended(record):
                    break
                run = await self._run(operation, code, tries)
                if run.error is not None and self._state.pauses_at_mistakes and is_wrong_call(code, run.error):
                    raise Mistake(f"the code of the step `{name}` does not take its arguments: {run.error}")
                if run.error is not None and self._ends_attempt(run.error, tries):
                    raise run.error
                record = await self._record_try(operation, run, tries, (record or {}).get("tries", 0) + 1)
            value = _step_value(record, function, operation.raised)
        # `written` has the hashes of the keys that the step's effects have changed.
        self._drop_effects(record.get("written", ()))
        return value

    async def patched(self, name: str, *, is_async: bool = False) -> bool:
        """Return true if the task takes the new code behind this name. The first answer is stored as a step.

        The answer is false if earlier attempts have reached steps that this one has not: they have then passed this
        point with the old code.
        """
        is_new = name not in self._patches
        self._patches.add(name)
        async with Operation(self.operations, name, is_async, is_new=is_new, has_code=True) as operation:
            # The sequencer lets an operation without a step go before all outcomes. This one gets its place in the
            # order only if its answer turns out to be true.
            operation.step = None
            record = await self._stored_record(operation, "run")
            if record is None or not has_ended(record):
                await operation.pass_gate()
                await self._begin_work(operation, is_patch=True)
                self.operations.refuse_after_stop()
                # If several branches call this concurrently, all of them get the result that is stored first.
                answer = dumps(not self._records.has_unreached(self.operations.names, self.operations.races.received))
                record = await self._change(operation, self._store.save, {"output": answer, "is_patch": True})
            if is_patched := bool(_step_value(record, None, None)):
                operation.step = name
            return is_patched

    def _ends_attempt(self, error: Exception, tries: Tries | None) -> bool:
        """Return true if an error of the code is not stored: the task is retried for it, or pauses."""
        if self._state.pauses_at_mistakes and is_slip(self._attempt, error):
            return True
        # A step with its own retry options stores every error. Otherwise the error ends the attempt if the task may be
        # retried for it, which is the first element of the verdict.
        return tries is None and verdict(error, self._retry_on)[0]

    async def _prepare_code(self, operation: Operation, record: Record | None, undo: Call[Any] | None) -> Record | None:
        """Prepare for the code of a step.

        Suspend the attempt if the worker is draining. Otherwise record the step's undo task, or announce the step. So
        ``patched`` and replays know of the step even if its code is interrupted.
        """
        state = self._state
        # A draining worker hands the task on between two steps, but only after this attempt has stored a step.
        if self._last_saved and state.assignment.may_repeat and (self._records.is_draining or state.host.is_draining()):
            raise Suspended(self._last_saved)  # That step has ended, so the task wakes immediately.
        if undo is not None:
            record = await self._change(operation, self._store.add_undo, checked(undo, "`undo`"))
        elif record is None:
            await operation.request(self._store.announce, operation.name)
        return record

    async def _run(self, operation: Operation, code: Callable[[], Any], tries: Tries | None) -> CodeRun:
        """Make one try of a step's code. If the worker's lease has expired, first wait until it is renewed."""
        self.operations.refuse_after_stop()
        while not self._state.host.has_lease():
            await operation.request(self._attempt.stopped.wait, LEASE_PAUSE)
            self.operations.refuse_after_stop()
        run = CodeRun(self._attempt, operation.name, code, tries.timeout if tries else None)
        try:
            await run.run(operation.is_async)
        except asyncio.CancelledError:
            operation.is_cut_off = True
            raise
        operation.raised = run.error
        return run

    async def _record_try(self, operation: Operation, run: CodeRun, tries: Tries | None, number: int) -> Record:
        """Store the result of the try with this number: either the step's outcome, or that it will be retried."""
        # After a stop, the code may have ended early. The cluster could still accept that partial outcome, because the
        # fencing token stays valid if the worker itself has stopped the attempt.
        self.operations.refuse_after_stop()
        error = run.error
        # `pause_ms` returns the backoff before the next try, or None if this try was the last one.
        if tries and error and (pause_ms := tries.pause_ms(number, None if run.has_timed_out else error)) is not None:
            record = await self._change(operation, self._store.retry, number, message_of(error), pause_ms)
        else:
            record = await self._save(operation, run)
        # A fencing token of zero means that no worker runs the attempt, as in a test without a cluster.
        if run.is_abandoned and self._attempt.fence:
            # The code still runs after its time limit. Only the worker can end it, and no step may run before that.
            self.operations.grace = 0
            raise self.operations.suspension(operation.name)
        return record

    async def _save(self, operation: Operation, run: CodeRun) -> Record:
        try:
            outcome = run.outcome()
            self._drop_effects({key_hash(key) for key in map(key_of_effect, outcome.get("effects", ())) if key})
            record = await self._change(operation, self._store.save, outcome)
        except Mistake as mistake:
            mistake.unstored = operation.name
            raise
        self._last_saved = operation.name
        return record

    def _drop_effects(self, written: Collection[str]) -> None:
        """Drop the effects outside of steps on the keys with these hashes. They would overwrite the step's writes."""
        if written:
            self._state.effects.drop(lambda key: key_hash(key) in written)

    # ---- waits ----

    async def sleep(self, name: str, end: Any, *, is_async: bool = False) -> None:
        async with Operation(self.operations, name, is_async) as operation:
            await self._begin_wait(operation, "sleep", end, {})
            await self._wait_until_ready(operation, name)

    async def timer(self, name: str, end: Any, *, is_async: bool = False) -> Started[None]:
        async with Operation(self.operations, name, is_async, returns_handle=True) as operation:
            await self._begin_wait(operation, "sleep", end, {})
            return Started(name, self, lambda _: None)

    async def signal(
        self, name: str, of: str | None, timeout: Any, wanted: Any, default: Any, *, is_async: bool = False
    ) -> Any:
        with self._abandoned.noting(name):
            async with Operation(self.operations, name, is_async) as operation:
                fields = {} if of is None or of == name else source_fields(name, [of], {})
                record = await self._wait_for_signal(operation, timeout, fields)
                return signal_value(record, wanted) if winner_of(record, [name, of or name]) else default

    async def first(
        self, name: str, sources: Sequence[str | Started[Any]], timeout: Any, types: Named, *, is_async: bool = False
    ) -> First:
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
        # A replay or an operator may run the child again, and keep the wait that it has won. The child then ends after
        # the wait, so the child's end decides when this operation returns.
        if winner.name not in orders or orders[winner.name] > orders.get(operation.name, 0):
            operation.step = winner.name
        return await self._result(operation, winner)

    async def _wait_for_signal(self, operation: Operation, timeout: Any, fields: Named) -> Record:
        operation.sources = fields.get("of") or [operation.name]
        await self._begin_wait(operation, "signal", timeout, fields)
        record = await self._wait_until_ready(operation, operation.name)
        operation.has_setback = record["state"] == "elapsed"
        self._dropped_signals.note_wait(record)
        return record

    async def _begin_wait(self, operation: Operation, kind: str, end: Any, fields: Named) -> None:
        """Store a new wait, or the changed sources of an open one. ``end`` is its timeout or its date."""
        known = await self._stored_record(operation, kind)
        if known is None or has_other_sources(known, fields):
            await self._begin_work(operation)
            if known is None and kind == "signal":
                self._dropped_signals.check_new_wait(operation.name, operation.sources, operation.progress)
            await self._change(operation, self._store.wait, kind, {**end_fields(end), **fields})

    # ---- children ----

    async def call(self, name: str, child: Call[T], undo: Any, options: Named, *, is_async: bool = False) -> T:
        async with Operation(self.operations, name, is_async) as operation:
            return await self._result(operation, await self._start(operation, child, undo, options))

    async def start(
        self, name: str, child: Call[T], undo: Any, options: Named, *, is_async: bool = False
    ) -> Started[T]:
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
                self.operations.refuse_after_stop()
                key = _shortened_key(self._attempt.key_of(name))
                id = await operation.request(self._store.spawn, checked(call, "a child"), key, options)
                record = await self._change(operation, self._store.save, {"output": dumps(id)})
            return str(_step_value(record, None, None))

    async def result(self, started: Started[T], *, is_async: bool = False) -> T:
        async with Operation(self.operations, started.name, is_async, is_new=False) as operation:
            self._unawaited.discard(started.name)
            return await self._result(operation, started)

    async def map(
        self, name: str, kind: Any, inputs: Any, undo: Any, options: Named, *, is_async: bool = False
    ) -> list[Any]:
        async with Operation(self.operations, name, is_async) as operation:
            children = await operation.request(Children, self._store, name, kind, inputs)
            await self._submit(operation, children, undo, options)
            outcomes = await operation.request(children.outcomes, await self._wait_until_ready(operation, name))
            operation.has_setback = any(isinstance(outcome, StepFailed) for outcome in outcomes)
            return outcomes

    async def _start(self, operation: Operation, child: Call[T], undo: Any, options: Named) -> Started[T]:
        children = Children(self._store, operation.name, [child], None)
        await self._submit(operation, children, undo, options)
        return Started(operation.name, self, children.result)

    async def _submit(self, operation: Operation, children: Children, undo: Any, options: Named) -> None:
        known = await self._stored_record(operation, "children")
        if not (known and _is_submitted(known)):
            await self._begin_work(operation)
        # In a replay, the step may continue the children of the replayed task (see `children.py`).
        former = self._records.former_children.get(operation.name)
        await operation.change(children.submit, known, former, undo, options)

    async def _result(self, operation: Operation, started: Started[T]) -> T:
        return await operation.request(started._read, await self._wait_until_ready(operation, started.name))

    async def undone_value(self, default: Any, *, is_async: bool = False) -> Any:
        read = partial(undone_value, self._attempt, self._store, default)
        try:
            return await in_thread(read) if is_async else read()
        except Suspended as pause:
            self._end(pause)
            raise

    # ---- the end of the attempt ----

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
            self._finish_round()
        except (Exception, Suspended) as error:
            self.operations.abort(error)
        else:
            self._warn_of_unawaited_children()

    def accept_failure(self, error: Exception) -> None:
        """Note a pause in place of an error with which the function itself fails the task. This may block."""
        if _failed_steps(error) or self._attempt.stopped.is_set():
            return
        # If the task would fail permanently without reaching a wait that has received a signal, that signal would be
        # lost.
        if self.operations.names and self._dropped_signals.dropped_wait() and self._attempt.is_final(error):
            try:
                self._abandoned.withdraw()
                self._dropped_signals.check_end()
            except (Exception, Suspended) as ending:
                self.operations.abort(ending)

    def _finish_round(self, *, is_restart: bool = False) -> None:
        """Before a result or a restart, withdraw the abandoned waits, and check that no step or signal is lost."""
        # A branch that was cut short may have been given a coroutine that it had no chance to await.
        if not self.operations.has_cut_short:
            self._state.steps.coroutines.refuse_unawaited()
        if not self._records.is_read:
            self._records.read()
        if self._abandoned:
            self._abandoned.withdraw()
        # A function may find that its work is obsolete, and return before its first step.
        if self.operations.names or is_restart:
            self._dropped_signals.check_end()

    def _warn_of_unawaited_children(self) -> None:
        """Warn of the children that the result of the function cancels, although it has never looked at them."""
        names, self._unawaited = sorted(self._unawaited.difference(self._records.orders)), set()
        if names:
            steps = f"`{names[0]}`" + (f" and {len(names) - 1} more" if names[1:] else "")
            remedy = "wait for its `result()`, or use `spawn` for a child that outlives its parent"
            warn(self._attempt, f"the task returns, so the child of {steps} is cancelled unless it has ended; {remedy}")

    async def restart(self, args: Sequence[Any], kwargs: Named) -> NoReturn:
        """End this round, so that the task starts again with these arguments.

        The only other open operations may be those that the function has cancelled.
        """
        async with Operation(self.operations, "", False, is_new=False) as operation:
            others = {*self.operations.active, *self.operations.parked} - {operation}
            if running := [it.name for it in others if not it.is_dropped]:
                raise Mistake(f"the task restarts during the step `{min(running)}`; await that first")
            self.operations.decide_race(others)
            self.operations.refuse_after_ending()
            # A wait whose request is still in flight may take a signal, which the restart would discard.
            for request in self.operations.beginning.copy():
                request.wait()
            for loser in others:
                self.operations.has_cut_short = True
                self._abandoned.note_cancelled(loser.name)
            self._finish_round(is_restart=True)
            new, _ = resolve(Call(self._state.assignment.function or self._attempt.kind, args, kwargs), (), "task")
            headers = with_header(self._attempt.headers, new)
            raise Suspended("", restart={"payload": new["payload_text"], "headers": headers})

    def blame_for(self, error: BaseException) -> None:
        """Tell the store which steps a replay must repeat after this error. See ``setbacks.py``."""
        blamed = self._steps_to_blame(error)
        if blamed and isinstance(error, Exception) and self._attempt.is_final(error):
            with suppress(Stopped, Suspended):  # The attempt reports its own error.
                self.operations.races.store_last(blamed)
        for name in blamed:
            self._store.blame(name)

    async def blame_for_async(self, error: BaseException) -> None:
        if self._steps_to_blame(error):
            # The error must be reported even if the attempt is stopped meanwhile.
            with suppress(asyncio.CancelledError):
                await in_thread(self.blame_for, error)

    def _steps_to_blame(self, error: BaseException) -> list[str]:
        return sorted(self._setbacks.to_blame(_failed_steps(error)) & self.operations.names)

    def _end(self, error: BaseException) -> None:
        """Note the ending of the attempt. Raises an exception in place of an error that the function might catch."""
        if self._state.ending.error is None:
            name_task(self._attempt, error)
            self._state.ending.note(pause_for(self._attempt, error) or error)
        if isinstance(error, Exception) and not isinstance(error, Stopped):
            self.operations.refuse_after_ending()

    # ---- records ----

    async def _stored_record(self, operation: Operation, kind: str) -> Record | None:
        """Return the step of an operation, if an earlier attempt has reached it."""
        operation.kind = kind
        self._dropped_signals.note_step(operation.name)
        if not self._records.is_read:
            await operation.request(self._records.read)
        return self._records.find(operation.name, kind)

    async def _change(self, operation: Operation, change: Callable[..., Record], *args: Any) -> Record:
        """Call a method of the store for the operation's step, and keep the record that it returns."""
        return await operation.change(change, operation.name, *args)

    async def _begin_work(self, operation: Operation, *, is_patch: bool = False) -> None:
        """Wait until an operation may do something that has no stored outcome.

        Before such new work, the cluster must learn what the function has decided so far: the losers of its races, the
        waits that it has abandoned, and whether a deployment has changed its steps.
        """
        if operation.step is not None:
            await operation.pass_gate()
        if operation.step is None or not operation.is_async:  # The sequencer does this before it opens a gate.
            self.operations.decide_race()
            self.operations.refuse_after_ending()
        if self.operations.races.unstored:
            await operation.request(self.operations.races.store)
        if self._abandoned:
            await operation.request(self._abandoned.withdraw)
        if not is_patch:
            self._dropped_signals.check_new_work(operation.name, self.operations.open_names())
        if self.operations.deployments.needs_marker:
            await operation.request(self.operations.deployments.store_marker)

    async def _wait_until_ready(self, operation: Operation, name: str) -> Record:
        """Wait until the step with this name is ready, and return its record."""
        while not is_ready(self._records[name]):
            if operation.is_async:
                self._watcher.start()
            elif self._abandoned:
                self._abandoned.withdraw()
            await operation.park(name)
        return self._records[name]


def _failed_steps(error: BaseException) -> set[str]:
    """Return the steps whose stored failures have caused an error."""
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
        value = value_of(decoded(record, "output"), shape_of(wanted))
    return as_type(name, subject, value, wanted, ANNOTATION, remedy)


#: The longest idempotency key, in bytes.
KEY_MAX = 512

#: The time in seconds between two checks of a lease that has expired.
LEASE_PAUSE = 0.05
