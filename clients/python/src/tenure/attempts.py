"""The attempt that a function runs in.

A task function calls ``tenure.current()`` to get its :class:`Attempt`, for example to read its fencing token, store a
checkpoint or add an effect. The same code must also run outside a worker, such as in a script. There, :func:`current`
returns a placeholder attempt, which has the fencing token 0.

An :class:`Attempt` keeps its private data in ``_state``, with these parts:

* ``host`` is the code that runs the attempt and carries out its requests, such as a worker or a test.
* ``assignment`` has what is known about the task, such as its function and its settings.
* ``steps.workflow`` is the engine that runs the task's steps. It is ``None`` until it is needed.
* ``ending.error`` is the *ending*: an exception that decides how the attempt ends, whatever the function does next. For
  example, a step that must wait for a signal sets a suspension as the ending.

The rest of the file is for the package itself. A host runs the function inside :class:`Settling`, which enforces the
ending. Code that waits for another task creates a :class:`Wait`, which *lends* the attempt's slot, so that the worker
can run other tasks meanwhile.
"""

from __future__ import annotations

import asyncio
import json
import os
import threading
import warnings
from collections.abc import Callable, Mapping, Sequence
from datetime import datetime
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from ._attempt.context import CURRENT, running
from ._attempt.host import NO_HOST, Callbacks
from ._attempt.state import State
from ._attempt.steps import STEP, Steps
from ._calls.options import TaskOptions
from ._calls.retries import verdict
from ._fork import PerProcess
from ._forms.decoding import from_json
from ._forms.fields import check_options
from ._forms.released.inputs import own_headers
from .errors import Fatal as Fatal
from .errors import Mistake as Mistake
from .errors import Stopped as Stopped
from .errors import TenureError
from .steps._mistakes import pause_for
from .steps.errors import Suspended, _UnreadableCheckpoint
from .steps.methods import StepMethods

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._workflows.workflow import Workflow
    from .tasks import Call, TaskFunction

T = TypeVar("T")


class SavesCheckpoints(Protocol):
    def __call__(self, data: bytes) -> None: ...


class Attempt(StepMethods):
    """One execution of a task. A task function gets its attempt from :func:`current`."""

    def __init__(
        self,
        *,
        task: str,
        attempt: str,
        fence: int,
        once_key: str,
        checkpoint: bytes | None = None,
        save: SavesCheckpoints | None = None,
        previous: Mapping[str, Any] | None = None,
        undo: Callable[..., None] | None = None,
        write: Callable[[int, bytes], None] | None = None,
        kind: str = "",
        headers: Mapping[str, str] | None = None,
        parent: str | None = None,
        planned_at: datetime | None = None,
        resources: Mapping[str, int] | None = None,
        gpu_ids: Sequence[str] = (),
    ) -> None:
        #: The id of the task, such as ``t42``.
        self.task = task
        #: The id of the attempt, such as ``t42#1``.
        self.attempt = attempt
        #: The task type.
        self.kind = kind
        #: The headers with which the task was submitted.
        self.headers: Mapping[str, str] = own_headers(headers or {})
        #: The id of the task that has submitted this one, if a task has.
        self.parent = parent
        #: The scheduled time of the run, if a schedule has submitted the task.
        self.planned_at = planned_at
        #: The resources that the attempt may use, by name. ``memory`` is in bytes.
        self.resources: Mapping[str, int] = resources or {}
        #: The ids of its GPUs. A child process sees only these, and CUDA numbers them from 0 there.
        self.gpu_ids = list(gpu_ids)
        #: The fencing token. It increases with each attempt, so a storage system can reject older attempts.
        self.fence = fence
        #: The number of times that the task has started over: see :meth:`restart`.
        self.restarts = 0
        self._once_key = once_key
        #: The ``number``, ``end``, ``node`` and ``message`` of the last attempt that may have begun, if there is one.
        self.previous = previous
        #: Set when the attempt must stop. A long-running function should check it regularly.
        self.stopped = threading.Event()
        #: Called when the attempt must stop.
        self.on_stop: Callable[[], object] | None = None
        #: The last reported progress: a fraction from 0 to 1, and a description.
        self.reported: tuple[float | None, str] | None = None
        self._checkpoint = checkpoint
        #: The lock of :meth:`log`, which a forked process gets anew, and the number of bytes that were logged.
        self._writing = PerProcess(threading.Lock)
        self._written = 0
        has_no_callbacks = save is None and undo is None and write is None
        self._state = State(NO_HOST if has_no_callbacks else Callbacks(save, undo, write))

    @property
    def effects(self) -> list[dict[str, Any]]:
        """The changes to keys and counters that are committed atomically with the result, exactly once."""
        return self._state.effects.of_result

    @effects.setter
    def effects(self, effects: list[dict[str, Any]]) -> None:
        self._state.effects.of_result = effects

    @property
    def once_key(self) -> str:
        """An idempotency key for other systems. It is the same in all attempts of the task."""
        self._require_task("there is no idempotency key")
        return self._once_key

    @once_key.setter
    def once_key(self, key: str) -> None:
        self._once_key = key

    @property
    def number(self) -> int:
        """The number of this attempt, starting at 1.

        In a task with steps, it equals :attr:`repeats` plus one. In other tasks, it also counts attempts that were
        returned to the cluster before they started.
        """
        return self.repeats + 1 if self._state.assignment.is_in_workflow else int(self.attempt.rpartition("#")[2])

    @property
    def repeats(self) -> int:
        """The number of earlier attempts that may have started, excluding any that ended in a wait or a pause."""
        return begun_attempts(self.previous)

    @property
    def args(self) -> tuple[Any, ...]:
        """The arguments that the function can take by position, however they were passed. Empty if they do not fit."""
        return tuple(self._state.shown_call()[0])

    @property
    def kwargs(self) -> Mapping[str, Any]:
        """The function's other arguments, by name. Empty if they do not fit."""
        return dict(self._state.shown_call()[1])

    @property
    def result(self) -> Any:
        """The function's return value, or ``None``. The cluster records it after the hooks have run."""
        return self._state.shown_result()

    @property
    def is_last(self) -> bool:
        """True if no retries are left, or if the cluster does not respond. Blocks while it asks the cluster.

        It does not block in a hook that has received an exception from an ``async`` function, because the value is
        fetched in advance.
        """
        return not self._state.host.has_retry(self)

    def is_final(self, error: BaseException) -> bool:
        """Return true if this error fails the task permanently: it allows no retry, or :attr:`is_last` is true.

        An error that pauses the task is not final.
        """
        # A suspended task continues later, unless it is at-most-once (`may_repeat` is false).
        if self.is_suspended and self._state.assignment.may_repeat:
            return False
        function = self._state.assignment.function
        allows_retry, _delay = verdict(error, function.retry_on if function else None)
        return not allows_retry or self.is_last

    @property
    def step_key(self) -> str:
        """An idempotency key for other systems. It is the same in all runs of the current step."""
        step = self._state.steps.present()
        if step is None:
            raise TenureError("no step is running", code="usage", hint="outside of a step, use `key_of(name)`")
        return self.key_of(step.name)

    def key_of(self, step: str) -> str:
        """Return the :attr:`step_key` of the step with this name, for example for its undo task."""
        name = step.replace("%", "%25").replace("/", "%2F")
        return f"{self._state.assignment.steps_key or self.once_key}/{name}"

    @property
    def is_suspended(self) -> bool:
        """True if the attempt is ending because its task waits, pauses or restarts.

        A hook can use this to distinguish a wait from a result, and a pause from a failure.
        """
        return isinstance(self._state.ending.error, Suspended)

    def stop(self) -> None:
        """Mark the attempt as stopped, because it may no longer run. An ``async`` function is cancelled."""
        self.stopped.set()
        if self.on_stop is not None:
            self.on_stop()

    def resume(self, default: T) -> T:
        """Return the last checkpoint of an earlier attempt, or ``default``.

        Raises :class:`ValueError` if this code cannot read the checkpoint. Unless you catch that, the task pauses.
        """
        if self._checkpoint is None:
            return default
        try:
            state: T = from_json(json.loads(self._checkpoint), self._checkpoint)
        except ValueError as error:
            raise _UnreadableCheckpoint(f"the checkpoint cannot be read: {error}") from error
        return state

    def checkpoint(self, state: Any) -> None:
        """Store a state from which the next attempt can resume.

        If the attempt must stop, this raises :class:`Stopped`. The checkpoint is still stored, unless another attempt
        may already have started.
        """
        self._require_task("this checkpoint is lost", is_harmful=False)
        try:
            self._state.host.save(state)
        except TenureError:
            if not self.stopped.is_set():
                raise
        if self.stopped.is_set():
            raise Stopped

    async def checkpoint_async(self, state: Any) -> None:
        """Store a checkpoint from an ``async`` function, without blocking the event loop."""
        await asyncio.to_thread(self.checkpoint, state)

    def undo(self, kind: str | TaskFunction[Any, Any] | Call[Any], *args: Any, **options: Unpack[TaskOptions]) -> None:
        """Record a compensating task that runs if this attempt ends without a result.

        Call this before the side effect. The options override the options in the undo task's decorator. An undo task
        cannot have a start time, a deadline, limits or ``survive_outage``.
        """
        check_options(options, TaskOptions)
        if self.stopped.is_set():
            raise Stopped
        self._require_task("this undo task is lost")
        self._state.host.undo(kind, args, options)

    def log(self, text: str) -> None:
        """Add a line to the output that ``tenure task logs`` shows."""
        line = f"{text}\n".encode("utf-8", "replace")
        with self._writing.get():
            offset, self._written = self._written, self._written + len(line)
            self._state.host.write(offset, line)

    def progress(self, fraction: float | None, text: str = "") -> None:
        """Report progress as a fraction from 0 to 1. The task's status shows it within a few seconds."""
        self.reported = (fraction, text)

    def put(self, key: str, value: str) -> None:
        """Set a key when the result is recorded. Inside a step, effects are committed with the step's value."""
        self._add_effect({"put": key, "value": value})

    def delete(self, key: str) -> None:
        """Remove a key when the result is recorded."""
        self._add_effect({"delete": key})

    def add(self, counter: str, by: int = 1) -> None:
        """Add to a counter when the result is recorded."""
        self._add_effect({"add": counter, "by": by})

    def _require_task(self, loss: str, *, is_harmful: bool = True) -> None:
        """Raise or warn if this is the placeholder attempt, although the caller probably works for a real attempt.

        For example, a thread that the function has started may get the placeholder from :func:`current`, and an effect
        that it adds there would vanish silently. ``loss`` describes that, as in "this effect is lost".

        This raises only if the loss ``is_harmful`` and the process exists solely to run task functions. In a process
        that also runs other code, the caller may have nothing to do with a task, so it only gets a warning.
        """
        if self.fence or not _may_work_for_task():
            return
        message = f"{loss}, because this thread belongs to no running attempt"
        hint = "call `tenure.current()` in the function of the task, and pass on the attempt or its values"
        if is_harmful and any(RUNNERS.copy().values()):
            raise TenureError(message, code="usage", hint=hint)
        warnings.warn(f"{message}; {hint}", RuntimeWarning, stacklevel=3)

    def _add_effect(self, effect: dict[str, Any]) -> None:
        self._require_task("this effect is lost")
        # For a real attempt, `add` returns false if the effect comes too late, or from a forked process.
        if self._state.has_ended or not self._state.effects.add(effect, must_arrive=bool(self.fence)):
            hint = "add effects in the process of the function, before it returns"
            raise TenureError(f"this effect cannot reach the result of {self.attempt}", code="usage", hint=hint)

    def _workflow(self) -> Workflow:
        """Return the engine that runs steps. If the host has none, return one that runs a step without storing it."""
        if workflow := self._state.steps.open(self, self._state.host):
            return workflow
        self._require_task("this step is not stored")
        return Steps.single(self)


class Settling:
    """A context manager around a task function that decides how its attempt ends.

    If a step has ended the attempt, for example with a suspension, that exception is raised in place of whatever the
    function returns or raises. Some errors become a pause. After an exception of the class ``absorbs``, the
    block ends without an error.
    """

    __slots__ = ("_absorbs", "_attempt")

    def __init__(self, attempt: Attempt, absorbs: type[BaseException] | tuple[()] = ()) -> None:
        self._attempt = attempt
        self._absorbs = absorbs

    def __enter__(self) -> None:
        # `STEP` is the context variable with the running step. Setting it, even to `None`, distinguishes the function's
        # context from the context of a new thread, in which it is unset.
        STEP.set(STEP.get(None))
        self._attempt._state.steps.thread = threading.get_ident()

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool | None:
        # `error` is what the function has raised, if anything. The following checks determine `ending`, the exception
        # that takes precedence over the function's outcome.
        state = self._attempt._state
        state.steps.thread = None

        # If the function has returned, the workflow checks whether it may end here. If not, that sets an ending.
        if error is None and state.ending.error is None:
            state.steps.accept_result(self._attempt, state.host)
        ending, workflow = state.ending.error, state.steps.workflow
        is_from_step = ending is not None

        # If the ending comes only from the cancellation of a step, the function's own error says more.
        if workflow and workflow.operations.yields_to(error):
            ending, is_from_step = error, False

        # Some errors, such as a wrong use of a step, pause the task instead of failing it. `pause_for` returns the
        # pause for such an error, and `None` for any other.
        cause = error if ending is None else ending
        if isinstance(cause, Exception):
            ending = state.ending.error = pause_for(self._attempt, cause) or ending

        # The final failure of a task with steps becomes a pause, too, unless the code has intended it.
        if isinstance(cause, _FAILURES) and state.steps.are_stored and not isinstance(ending, Suspended):
            workflow = state.steps.open(self._attempt, state.host)
            if workflow and (pause := workflow.accept_failure(cause, is_from_step=is_from_step)):
                ending = state.ending.error = pause

        # A paused task normally tries again every minute. If the code of a step was cancelled halfway, that would run
        # this code again and again, so the pause is made to wait for an operator.
        if workflow:
            workflow.operations.hold_if_cut_off(ending)

        # Leave the block. True suppresses the function's exception, and false lets its result or exception through.
        if ending is None or isinstance(ending, self._absorbs):
            return ending is not None
        if ending is error:
            return False
        context = ending.__context__
        try:
            raise ending
        finally:
            ending.__context__ = context  # The traceback leaves out the exception that has unwound the function.


#: The exceptions with which a function can fail its attempt.
_FAILURES = (Exception, SystemExit, asyncio.CancelledError)

#: The parts of workers that run task functions in this process. The value is true if the process does nothing else.
RUNNERS: dict[object, bool] = {}

#: The environment variable that marks the programs which an executor of a worker has started.
STARTED_BY = "_TENURE_STARTED_BY"

#: Thread-local data. The attribute ``starter`` is the attempt that has started the calling thread.
THREAD = threading.local()


def begun_attempts(previous: Mapping[str, Any] | None) -> int:
    """Return the number of attempts that may have begun, up to the previous one."""
    return int(previous.get("number", 0) - previous.get("skipped", 0)) if previous else 0


def current() -> Attempt:
    """Return the attempt that the calling function or thread belongs to.

    Outside an attempt, this returns a placeholder whose fencing token is 0. Inside a worker, the placeholder rejects
    effects and has no idempotency key.

    A thread belongs to the attempt that started it, and a call in a thread pool to the attempt that submitted it. A
    daemon thread belongs to no attempt, and neither does one that an import or ``on_process_start`` has started.
    """
    attempt = CURRENT.get(None)
    # If the attempt has started this thread, the thread may outlive it. Note in `users` that the thread uses the
    # attempt, so that the worker can warn about that.
    if attempt is getattr(THREAD, "starter", None) and attempt is not None:
        attempt._state.users.add(threading.get_ident())
        attempt = running()  # This is None if the attempt has ended.
    if attempt is None:
        attempt = Attempt(task="t0", attempt="t0#1", fence=0, once_key="t0")
        CURRENT.set(attempt)
    return attempt


def _may_work_for_task() -> bool:
    """Return true in a program that a worker has started, or in any non-main thread of a process with a worker."""
    return STARTED_BY in os.environ or (bool(RUNNERS) and threading.current_thread() is not threading.main_thread())


def lend_slot() -> Callable[..., None]:
    """Lend the slot of the calling attempt, if there is one, until the returned function is called."""
    return Wait().end


class Wait:
    """A wait for a task. The attempt, by default the calling one, lends its slot until :meth:`end`."""

    __slots__ = ("_state", "number")

    def __init__(self, task: str = "", attempt: Attempt | None = None) -> None:
        self.name(task)
        attempt = attempt or CURRENT.get(None)
        self._state = attempt._state if attempt else None
        if self._state is not None:
            self._state.waits.note(self, self._state.host, lasts=True)

    def __enter__(self) -> Wait:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    @property
    def is_reported(self) -> bool:
        """True if the wait belongs to an attempt, which must report the id of the awaited task from the start."""
        return self._state is not None

    def name(self, task: str) -> None:
        """Note the id of the task. The future of an executor has none until its task is recorded."""
        digits = task.removeprefix("t")
        #: The number in the id, or zero.
        self.number = int(digits) if digits.isdecimal() else 0

    def end(self, *_: object) -> None:
        """Take the slot back."""
        if self._state is not None:
            self._state.waits.note(self, self._state.host, lasts=False)


__all__ = ["Attempt", "Fatal", "Stopped", "current"]
