"""The steps of one attempt, and the rules that hold wherever they are stored.

An operation returns a stored outcome, or raises a stored failure. Anything else that leaves it becomes the *ending* of
the attempt. The attempt is then reported with that ending, whatever its function does, and further steps are refused.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import logging
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from contextvars import copy_context
from datetime import datetime, timedelta
from functools import partial
from typing import Any, TypeVar

from .._calls.retries import message_of, verdict
from .._fork import PerProcess
from .._forms.annotations import returned_by
from .._forms.fields import decoded, millis, moment, value_of
from .._forms.results import retyped
from .._forms.text import json_text
from .._forms.values import to_json
from ..attempts import Attempt, Fatal, RunningStep, Stopped
from ..tasks import Call
from ._children import Children
from ._failures import error_fields, failure_of
from ._records import ANNOTATION, Record, Store, as_type, check_kind, checked, has_ended, reading, unless_pending
from .errors import StepAborted, StepFailed, Suspended

T = TypeVar("T")


class Workflow:
    """The operations on the steps of an attempt. The ``async`` ones use the store in other threads."""

    def __init__(
        self, attempt: Attempt, store: Store, retry_on: tuple[type[BaseException], ...] | None, *, has_steps: bool
    ) -> None:
        self._attempt = attempt
        self._store = store
        self._retry_on = retry_on
        #: The steps of earlier attempts by name. ``None`` until they are read.
        self._records: dict[str, Record] | None = None if has_steps else {}
        self._names: set[str] = set()
        #: The name of the operation in progress.
        self._open: str | None = None
        self._opening = threading.Lock()
        #: The number of imported modules when the code of the last step began.
        self._module_count = 0
        #: True if a step has had an error, a timeout or a failed child, and no code of a step has begun since.
        self._has_setback = False

    # ---- code ----

    def step(self, name: str, function: Any, args: Any, kwargs: Any, undo: Call[Any] | None) -> Any:
        with self._operation(name):
            record, raised = self._finished(name, "run") or self._announce(name, undo), None
            if record is None:
                with self._running(name) as step:
                    step.value = function(*args, **kwargs)
                record, raised = self._store.save(name, self._outcome(step)), step.error
            return _step_value(record, function, raised)

    async def step_async(self, name: str, function: Any, args: Any, kwargs: Any, undo: Call[Any] | None) -> Any:
        with self._operation(name):
            record, raised = await self._finished_async(name, "run"), None
            if record is None and (undo is not None or self._has_setback):
                record = await _in_thread(self._announce, name, undo)
            if record is None:
                with self._running(name) as step:
                    step.value = await _awaited(partial(function, *args, **kwargs))
                record, raised = await _in_thread(self._store.save, name, self._outcome(step)), step.error
            return _step_value(record, function, raised)

    def _announce(self, name: str, undo: Call[Any] | None) -> Record | None:
        """Record an undo task, or that the function went on after a setback. Returns the step if it has ended."""
        if self._has_setback and undo is None and name not in self._read():
            self._store.blame(name)
        self._has_setback = False
        record = None if undo is None else self._store.add_undo(name, checked(undo, "`undo`"))
        return record if record and has_ended(record) else None

    @contextmanager
    def _running(self, name: str) -> Iterator[RunningStep]:
        """Surround the code of a step. An error that allows no retry becomes its outcome."""
        step = self._attempt._step = RunningStep(name)
        self._module_count = len(sys.modules)
        try:
            yield step
        except Exception as error:
            if verdict(error, self._retry_on)[0]:
                raise
            step.error = error
        finally:
            self._attempt._leave_step()

    def _outcome(self, step: RunningStep) -> dict[str, Any]:
        """Return the fields that store the end of a step's code."""
        self._refuse_after_ending()
        # The code may have ended early because of the stop, and the fence of a recalled attempt is still valid.
        if self._attempt.stopped.is_set():
            raise Stopped
        took = {"took_ms": int((time.monotonic() - step.since) * 1000)}
        texts = {"output": _output_of(step)} if step.error is None else error_fields(step.error)
        if len(sys.modules) > self._module_count:
            _warn_of_imports(step.name, [*sys.modules][self._module_count :], "".join(texts.values()))
        return {**texts, **({"effects": _effects_of(step)} if step.effects and step.error is None else {}), **took}

    # ---- waits ----

    def sleep(self, name: str, end: float | timedelta | datetime) -> None:
        with self._operation(name):
            if not self._finished(name, "sleep"):
                self._wait(name, "sleep", end)

    async def sleep_async(self, name: str, end: float | timedelta | datetime) -> None:
        with self._operation(name):
            if not await self._finished_async(name, "sleep"):
                await _in_thread(self._wait, name, "sleep", end)

    def signal(self, name: str, timeout: float | timedelta | None, wanted: Any, default: Any) -> Any:
        with self._operation(name):
            record = self._finished(name, "signal") or self._wait(name, "signal", timeout)
            self._has_setback = record["state"] == "elapsed"
            return _signal_value(record, wanted, default)

    async def signal_async(self, name: str, timeout: float | timedelta | None, wanted: Any, default: Any) -> Any:
        with self._operation(name):
            record = await self._finished_async(name, "signal") or await _in_thread(self._wait, name, "signal", timeout)
            self._has_setback = record["state"] == "elapsed"
            return _signal_value(record, wanted, default)

    def _wait(self, name: str, kind: str, end: float | timedelta | datetime | None) -> Record:
        return unless_pending(self._store.wait(name, kind, _end_fields(end)))

    # ---- children ----

    def call(self, name: str, child: Call[Any], undo: Call[Any] | None, options: Mapping[str, Any]) -> Any:
        with self._operation(name):
            return self._children(name).call(child, undo, options)

    async def call_async(self, name: str, child: Call[Any], undo: Call[Any] | None, options: Mapping[str, Any]) -> Any:
        with self._operation(name):
            return await _in_thread(lambda: self._children(name).call(child, undo, options))

    def map(self, name: str, kind: Any, inputs: Any, undo: Call[Any] | None, options: Mapping[str, Any]) -> list[Any]:
        with self._operation(name):
            return self._map(name, kind, inputs, undo, options)

    async def map_async(
        self, name: str, kind: Any, inputs: Any, undo: Call[Any] | None, options: Mapping[str, Any]
    ) -> list[Any]:
        with self._operation(name):
            return await _in_thread(self._map, name, kind, inputs, undo, options)

    def _map(self, name: str, kind: Any, inputs: Any, undo: Call[Any] | None, options: Mapping[str, Any]) -> list[Any]:
        outcomes = self._children(name).map(kind, inputs, undo, options)
        self._has_setback = any(isinstance(outcome, StepFailed) for outcome in outcomes)
        return outcomes

    def _children(self, name: str) -> Children:
        return Children(self._store, name, self._known(name, "children"))

    # ---- all operations ----

    def blame_for(self, error: BaseException) -> None:
        """Name the step whose stored error ends the attempt, by itself or as the cause of another error."""
        if (name := self._source_of(error)) is not None:
            self._store.blame(name)

    async def blame_for_async(self, error: BaseException) -> None:
        if (name := self._source_of(error)) is not None:
            # The error must be reported even if the attempt is stopped meanwhile.
            with suppress(asyncio.CancelledError):
                await _in_thread(self._store.blame, name)

    def _source_of(self, error: BaseException) -> str | None:
        failure = error if isinstance(error, StepFailed) else error.__cause__
        return failure.step if isinstance(failure, StepFailed) and failure.step in self._names else None

    @contextmanager
    def _operation(self, name: str) -> Iterator[None]:
        self._refuse_after_ending()
        try:
            self._begin(name)
            try:
                yield
            finally:
                self._open = None
        except StepFailed:
            self._has_setback = True
            raise
        except BaseException as error:
            self._end(error)
            raise

    def _begin(self, name: str) -> None:
        if self._attempt.stopped.is_set() or self._attempt._has_ended:
            raise Stopped
        _check_name(name)
        with self._opening:
            if self._open is not None:
                raise Fatal(
                    f"the step `{name}` began during the step `{self._open}`; "
                    "run steps one after the other, and use `map` for work in parallel"
                )
            if name in self._names:
                raise Fatal(f'the step `{name}` is used twice; number the steps of a loop, as in f"{name}-{{number}}"')
            self._names.add(name)
            self._open = name

    def _end(self, error: BaseException) -> None:
        """Note the ending of the attempt. Raises an exception in place of an error that the function might catch."""
        self._attempt._end_with(error)
        if isinstance(error, Exception) and not isinstance(error, Stopped):
            raise StepAborted(message_of(error)) from error

    def _refuse_after_ending(self) -> None:
        ending = self._attempt._ending
        if isinstance(ending, Suspended):
            raise Suspended(ending.step, ending.pause)
        if ending is not None:
            raise StepAborted(message_of(ending)) from ending

    def _known(self, name: str, kind: str) -> Record | None:
        """Return a step that an earlier attempt has reached."""
        record = self._read().get(name)
        if record is not None:
            check_kind(record, kind)
        return record

    def _finished(self, name: str, kind: str) -> Record | None:
        record = self._known(name, kind)
        return record if record and has_ended(record) else None

    async def _finished_async(self, name: str, kind: str) -> Record | None:
        if self._records is None:
            await _in_thread(self._read)
        return self._finished(name, kind)

    def _read(self) -> dict[str, Record]:
        if self._records is None:
            # Only the cluster can tell what becomes of an early signal or skip.
            self._records = {record["name"]: record for record in self._store.read() if record["is_reached"]}
        return self._records


def _check_name(name: object) -> None:
    """Refuse a name before the code of its step runs."""
    is_valid = isinstance(name, str) and 0 < len(name.encode("utf-8", "replace")) <= NAME_MAX
    if not is_valid or any(map(_is_forbidden, "" if str(name).isprintable() else str(name))):
        raise Fatal(f"the name of a step has 1 to {NAME_MAX} bytes of text without control characters, not {name!r}")


def _is_forbidden(sign: str) -> bool:
    return sign < " " or "\x7f" <= sign <= "\x9f" or "\ud800" <= sign <= "\udfff"


def _end_fields(end: float | timedelta | datetime | None) -> dict[str, Any]:
    """Return the fields for the end of a wait. A duration that was computed from a past date counts as zero."""
    if isinstance(end, datetime):
        return {"until": moment("until", end)["until_at"]}
    seconds = end.total_seconds() if isinstance(end, timedelta) else end
    return {} if seconds is None else {"timeout_ms": millis(max(seconds, 0))}


def _output_of(step: RunningStep) -> str:
    if inspect.iscoroutine(step.value):
        step.value.close()
        raise Fatal(f"the code of the step `{step.name}` is `async`; run it with `await step_async(…)`")
    try:
        output = "" if step.value is None else json_text(to_json(step.value, is_exact=True))
    except Exception as error:
        raise Fatal(f"the value of the step `{step.name}` cannot be stored: {error}") from error
    if (size := len(output.encode())) > VALUE_MAX:
        raise Fatal(
            f"the value of the step `{step.name}` has {size} bytes, and a step can have at most {VALUE_MAX >> 10} KiB; "
            "store it elsewhere and pass a reference"
        )
    return output


def _effects_of(step: RunningStep) -> Any:
    try:
        return json.loads(json.dumps(step.effects))
    except Exception as error:
        raise Fatal(f"the effects of the step `{step.name}` cannot be sent: {error}") from error


def _warn_of_imports(name: str, modules: list[str], stored: str) -> None:
    """Warn of a stored class whose module only the step has imported. A later process skips that code."""
    for module in modules:
        if f'["{module}:' in stored:
            text = "the step `%s` imports `%s` and stores one of its classes; import it at the top, for later attempts"
            logging.getLogger("tenure").warning(text, name, module)


def _step_value(record: Record, function: object, raised: Exception | None) -> Any:
    if record["state"] == "failed":
        raise failure_of(record, raised)
    subject = f"the value of the step `{record['name']}`"
    with reading(record["name"], subject):
        value = value_of(decoded(record, "output"))
    return as_type(record["name"], subject, value, returned_by(function), ANNOTATION)


def _signal_value(record: Record, wanted: Any, default: Any) -> Any:
    if record["state"] == "elapsed":
        return default
    subject = f"the signal `{record['name']}`"
    with reading(record["name"], subject):
        value = value_of(decoded(record, "output"))
    return as_type(record["name"], subject, retyped(value, wanted), wanted, "its `type`")


async def _awaited(code: Callable[[], Any]) -> Any:
    """Return the value of a step's code. A plain function may block, or may hide an ``async`` one."""
    value = code() if inspect.iscoroutinefunction(code) else await asyncio.to_thread(code)
    return await value if inspect.isawaitable(value) else value


async def _in_thread(function: Callable[..., T], /, *args: Any) -> T:
    # The threads are not those of the loop, which the code of steps may occupy.
    return await asyncio.wrap_future(_THREADS.get().submit(copy_context().run, function, *args))


#: The longest name and the largest value of a step, in bytes.
NAME_MAX = 128
VALUE_MAX = 256 * 1024

#: The number of requests that the ``async`` functions of one process have in flight.
REQUESTS_MAX = 64

_THREADS = PerProcess(lambda: ThreadPoolExecutor(REQUESTS_MAX, thread_name_prefix="tenure-steps"))
