"""The attempt that a function runs in."""

from __future__ import annotations

import asyncio
import json
import os
import threading
import warnings
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from datetime import datetime
from typing import TYPE_CHECKING, Any, ClassVar, Protocol, TypeVar

from ._attempt.context import CURRENT as CURRENT
from ._attempt.context import running as running
from ._calls.options import TaskOptions
from ._calls.retries import verdict
from ._fork import PerProcess, process
from ._forms.fields import check_options
from ._forms.names import Names, own_headers
from ._forms.values import dumps, from_json
from .errors import Fatal as Fatal
from .errors import Mistake as Mistake
from .errors import Stopped as Stopped
from .errors import TenureError
from .steps._mistakes import pause_for
from .steps.errors import Suspended
from .steps.methods import StepMethods

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ._workflows.workflow import Workflow
    from .tasks import Call, TaskFunction

T = TypeVar("T")


class SavesCheckpoints(Protocol):
    def __call__(self, data: bytes) -> None: ...


@dataclass(eq=False)
class RunningStep:
    """A step whose code runs."""

    name: str
    #: The thread that has begun it.
    thread: int = field(default_factory=threading.get_ident)
    effects: list[dict[str, Any]] = field(default_factory=list)
    #: A rule that its code has broken. The step then stores nothing.
    mistake: Mistake | None = None


class Attempt(StepMethods):
    """The attempt that a function runs in: see :func:`current`."""

    _single_step: ClassVar[Callable[[Attempt], Workflow]]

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
        #: The kind of the task.
        self.kind = kind
        #: The headers with which the task was submitted.
        self.headers: Mapping[str, str] = own_headers(headers or {})
        #: The id of the task that has submitted this one, if a task has.
        self.parent = parent
        #: The planned time of the run, if a schedule has submitted the task.
        self.planned_at = planned_at
        #: The amounts that it may use, by name. ``memory`` is in bytes.
        self.resources: Mapping[str, int] = resources or {}
        #: The ids of its GPUs. A child process sees only these, and CUDA numbers them from 0 there.
        self.gpu_ids = list(gpu_ids)
        #: A number that is larger than that of every earlier attempt. A storage system can refuse lower ones.
        self.fence = fence
        #: The number of times that the task has begun anew: see :meth:`restart`.
        self.restarts = 0
        self._once_key = once_key
        #: The ``number``, ``end``, ``node`` and ``message`` of the last attempt that may have begun, if there is one.
        self.previous = previous
        #: Set when the attempt has lost its right to run. A long function should look at it.
        self.stopped = threading.Event()
        #: Changes that are written together with the result, exactly once.
        self.effects: list[dict[str, Any]] = []
        #: Called when the attempt has lost its right to run.
        self.on_stop: Callable[[], object] | None = None
        #: The last reported progress: a fraction from 0 to 1, and a text.
        self.reported: tuple[float | None, str] | None = None
        #: Its waits in progress. While there are any, its slot is lent.
        self._waits: set[Wait] = set()
        self._counting = PerProcess(threading.Lock)
        self._on_wait: Callable[[bool], object] | None = None
        self._checkpoint = checkpoint
        self._save = save
        self._undo = undo
        self._write = write
        self._writing = PerProcess(threading.Lock)
        self._written = 0
        self._has_ended = False
        #: The ids of the threads that it has started and that have called :func:`current`.
        self._users: set[int] = set()
        #: True if the message of a failure has the import path of the error's class, which Django's results need.
        self._qualifies_errors = False
        #: The process that may add effects. There is none once the result is made.
        self._collector: tuple[int, int] | None = process()
        #: True if the task has a stored step.
        self._has_steps = False
        #: True if the task had steps when the attempt began, or is the child of a step.
        self._is_in_workflow = False
        #: The beginning of the keys of its steps, unless that is the once key.
        self._steps_key: str | None = None
        #: Its steps. A worker gives a function that makes them at the first use, so that other tasks pay nothing.
        self._steps: Workflow | None = None
        self._open_steps: Callable[[Attempt], Workflow] | None = None
        #: The steps whose code runs, once for each block of :meth:`_within`.
        self._running: list[RunningStep] = []
        #: The keys that its effects have named.
        self._keys: set[str] = set()
        self._function: TaskFunction[Any, Any] | None = None
        #: The input with the names of its arguments, and these arguments from their first use on.
        self._input: tuple[bytes, Names] = (b"", {})
        self._decoded: tuple[list[Any], dict[str, Any]] | None = None
        self._result: Any = None
        #: True if the record of the done task may go early when the cluster is short of room.
        self._gives_way = False
        self._has_retry: Callable[[Attempt], bool] | None = None
        #: The asyncio task of an ``async`` function, and those that it has started.
        self._root: asyncio.Task[Any] | None = None
        self._tasks: Callable[[], Iterable[asyncio.Task[Any]]] = tuple
        self._has_lease: Callable[[], bool] = lambda: True
        #: Returns true if the worker drains. Only a task that may repeat can go on elsewhere.
        self._must_hand_over: Callable[[], bool] = lambda: False
        self._may_repeat = False
        #: The time of the lease clock at which the worker stops a function that goes on after its ending.
        self._stop_at: float | None = None
        #: The exception with which a step has ended the attempt. It replaces the outcome of the function.
        self._ending: BaseException | None = None

    @property
    def once_key(self) -> str:
        """A key that is the same in all attempts of the task, for systems that refuse a second write."""
        self._require_task("there is no once key")
        return self._once_key

    @once_key.setter
    def once_key(self, key: str) -> None:
        self._once_key = key

    @property
    def number(self) -> int:
        """The number of the attempt within its task, from 1. With steps, it is one more than :attr:`repeats`."""
        return self.repeats + 1 if self._is_in_workflow else int(self.attempt.rpartition("#")[2])

    @property
    def repeats(self) -> int:
        """The number of earlier attempts that may have begun. Those that ended in a wait or a pause do not count."""
        return begun_attempts(self.previous)

    @property
    def args(self) -> tuple[Any, ...]:
        """The positional arguments of the function. There are none if the input does not fit."""
        return tuple(self._shown_call()[0])

    @property
    def kwargs(self) -> Mapping[str, Any]:
        """The named arguments of the function. There are none if the input does not fit."""
        return dict(self._shown_call()[1])

    @property
    def result(self) -> Any:
        """The value that the function has returned, or ``None``. The cluster records it after the hooks."""
        unwrap = self._function._shown_result if self._function else None
        return unwrap(self._result) if unwrap and self._result is not None else self._result

    @property
    def is_last(self) -> bool:
        """True if no retry is left. This asks the cluster each time, and is also true without an answer."""
        return self._has_retry is None or not self._has_retry(self)

    def is_final(self, error: BaseException) -> bool:
        """Return true if this error fails the task for good, because it allows no retry or :attr:`is_last` holds."""
        return not verdict(error, self._function.retry_on if self._function else None)[0] or self.is_last

    @property
    def step_key(self) -> str:
        """A key that is the same in all runs of the present step, for systems that refuse a second write."""
        step = self._present_step()
        if step is None:
            raise TenureError("no step is running", code="usage", hint="outside of a step, use `key_of(name)`")
        return self.key_of(step.name)

    def key_of(self, step: str) -> str:
        """Return the :attr:`step_key` of the step with this name, for example for its undo task."""
        name = step.replace("%", "%25").replace("/", "%2F")
        return f"{self._steps_key or self.once_key}/{name}"

    @property
    def is_suspended(self) -> bool:
        """True once the attempt ends because its task waits, pauses or restarts. A hook can tell that from a result."""
        return isinstance(self._ending, Suspended)

    def stop(self) -> None:
        """Note that the attempt has lost its right to run. An ``async`` function is cancelled."""
        self.stopped.set()
        if self.on_stop is not None:
            self.on_stop()

    def _set_wait(self, wait: Wait, *, lasts: bool) -> None:
        with self._counting.get():
            was_waiting = bool(self._waits)
            if lasts:
                self._waits.add(wait)
            else:
                self._waits.discard(wait)
            if self._on_wait is not None and was_waiting != bool(self._waits):
                self._on_wait(not was_waiting)

    def _oldest_awaited(self) -> str | None:
        number = min((wait.number for wait in self._waits.copy() if wait.number), default=0)
        return f"t{number}" if number else None

    def resume(self, default: T) -> T:
        """Return the last checkpoint of an earlier attempt, or ``default``."""
        return default if self._checkpoint is None else from_json(json.loads(self._checkpoint), self._checkpoint)

    def checkpoint(self, state: Any) -> None:
        """Store a state from which the next attempt can continue.

        If the attempt must stop, this raises :class:`Stopped`. The state still counts, unless another attempt may have
        begun.
        """
        self._require_task("this checkpoint is lost", is_harmful=False)
        try:
            if self._save is not None:
                self._save(dumps(state).encode())
        except TenureError:
            if not self.stopped.is_set():
                raise
        if self.stopped.is_set():
            raise Stopped

    async def checkpoint_async(self, state: Any) -> None:
        """Do the same in an ``async`` function, without blocking the others."""
        await asyncio.to_thread(self.checkpoint, state)

    def undo(self, kind: str | TaskFunction[Any, Any] | Call[Any], *args: Any, **options: Unpack[TaskOptions]) -> None:
        """Record a task that runs if this attempt ends without a result. Call this before the side effect.

        The options replace those of its decorator. It cannot have a start, a deadline, limits or ``survive_outage``.
        """
        check_options(options, TaskOptions)
        if self.stopped.is_set():
            raise Stopped
        self._require_task("this undo task is lost")
        if self._undo is not None:
            self._undo(kind, args, **options)

    def log(self, text: str) -> None:
        """Add a line to the output that ``tenure task logs`` shows."""
        line = f"{text}\n".encode("utf-8", "replace")
        with self._writing.get():
            offset, self._written = self._written, self._written + len(line)
            if self._write is not None:
                self._write(offset, line)

    def progress(self, fraction: float | None, text: str = "") -> None:
        """Report the part of the work that is done, from 0 to 1. It is shown with the task within seconds."""
        self.reported = (fraction, text)

    def put(self, key: str, value: str) -> None:
        """Set a key when the result is recorded. Within a step, each effect is written with the value of that step."""
        self._add_effect({"put": key, "value": value})

    def delete(self, key: str) -> None:
        """Remove a key when the result is recorded."""
        self._add_effect({"delete": key})

    def add(self, counter: str, by: int = 1) -> None:
        """Add to a counter when the result is recorded."""
        self._add_effect({"add": counter, "by": by})

    def _arguments(self) -> tuple[list[Any], dict[str, Any]]:
        """Return the arguments, or raise :class:`Fatal`. They are decoded late, since a hook may prepare that."""
        if self._decoded is None:
            self._decoded = self._function._arguments(*self._input) if self._function else ([], {})
        return self._decoded

    def _shown_call(self) -> tuple[Sequence[Any], Mapping[str, Any]]:
        unwrap = self._function._shown_call if self._function else None
        try:
            return unwrap(*self._arguments()) if unwrap else self._arguments()
        except Fatal:
            return (), {}

    def _require_task(self, loss: str, *, is_harmful: bool = True) -> None:
        """Report a loss if this is the stand-in for an attempt, and the caller may work for a real one."""
        if self.fence or not _may_work_for_task():
            return
        message = f"{loss}, because this thread belongs to no running attempt"
        hint = "call `tenure.current()` in the function of the task, and pass on the attempt or its values"
        if is_harmful and any(RUNNERS.copy().values()):
            raise TenureError(message, code="usage", hint=hint)
        warnings.warn(f"{message}; {hint}", RuntimeWarning, stacklevel=3)

    def _add_effect(self, effect: dict[str, Any]) -> None:
        self._require_task("this effect is lost")
        with self._counting.get():
            if self.fence and (self._has_ended or self._collector != process()):
                hint = "add effects in the process of the function, before it returns"
                raise TenureError(f"this effect cannot reach the result of {self.attempt}", code="usage", hint=hint)
            effects = (self._present_step() or self).effects
            if key := key_of_effect(effect):
                if key in self._keys:
                    effects[:] = [other for other in effects if key_of_effect(other) != key]
                self._keys.add(key)
            effects.append(effect)

    def _seal_effects(self) -> list[dict[str, Any]]:
        """Return the effects, and refuse further ones."""
        with self._counting.get():
            self._collector = None
        return self.effects

    def _workflow(self) -> Workflow:
        if self._steps is None and self._open_steps is not None:
            with self._counting.get():
                self._steps = self._steps or self._open_steps(self)
        if self._steps is not None:
            return self._steps
        self._require_task("this step is not stored")
        return Attempt._single_step(self)

    @property
    def _is_in_step(self) -> bool:
        """True while the code of a step runs, or is being stored."""
        return bool(self._running or (self._steps and self._steps.operations.active))

    @property
    def _pauses_at_mistakes(self) -> bool:
        return self._has_steps or self._is_in_workflow

    @contextmanager
    def _within(self, step: RunningStep) -> Iterator[None]:
        outer = STEP.set(step)
        self._running.append(step)
        try:
            yield
        finally:
            with self._counting.get():
                self._running.remove(step)
            STEP.reset(outer)

    def _present_step(self) -> RunningStep | None:
        """Return the step of the calling code. A thread without a context belongs to the only one that runs."""
        try:
            return step if (step := STEP.get()) in self._running else None
        except LookupError:
            steps = {step for step in self._running.copy() if step.thread != threading.get_ident()}
        if len(steps) > 1:
            mistake = Mistake(
                "several steps run, and this thread belongs to none; "
                "start it with `asyncio.to_thread` or `contextvars.copy_context().run`"
            )
            for step in steps:
                step.mistake = mistake
            raise mistake
        return next(iter(steps), None)

    async def _run_async(self, function: Awaitable[T]) -> T:
        """Await the call of an ``async`` function, and then the steps that still run beside it."""
        self._root, has_failed = asyncio.current_task(), True
        try:
            result, has_failed = await function, False
            return result
        finally:
            if self._steps is not None:
                await self._steps.operations.close(has_failed=has_failed)

    def _end_with(self, ending: BaseException) -> None:
        """Note the exception with which the attempt ends, unless it has one."""
        with self._counting.get():
            if self._ending is None:
                self._ending = ending


class Settling:
    """Surrounds a function, and raises the ending of its attempt in place of any other outcome.

    A mistake becomes a pause. After an ending of the class ``absorbs``, the block ends without an error.
    """

    __slots__ = ("_absorbs", "_attempt")

    def __init__(self, attempt: Attempt, absorbs: type[BaseException] | tuple[()] = ()) -> None:
        self._attempt = attempt
        self._absorbs = absorbs

    def __enter__(self) -> None:
        STEP.set(STEP.get(None))  # This tells the context of the function from that of a new thread.

    def __exit__(self, _: object, error: BaseException | None, __: object) -> bool | None:
        ending = self._attempt._ending
        is_own = ending is None
        if self._attempt._steps and self._attempt._steps.operations.yields_to(error):
            ending, is_own = error, True
        if isinstance(cause := error if is_own else ending, Exception):
            ending = self._attempt._ending = pause_for(self._attempt, cause, is_of_step=not is_own) or ending
        if self._attempt._steps:
            self._attempt._steps.operations.hold_if_cut_off(ending)
        if ending is None or isinstance(ending, self._absorbs):
            return ending is not None
        if ending is error:
            return False
        context = ending.__context__
        try:
            raise ending
        finally:
            ending.__context__ = context  # The traceback leaves out the exception that has unwound the function.


#: The step in whose code the context was made, or ``None`` in the rest of the function.
STEP: ContextVar[RunningStep | None] = ContextVar("tenure_step")

#: The runners of functions in this process. True for one that has the process to itself.
RUNNERS: dict[object, bool] = {}

#: The environment variable that marks the programs which a child of a worker has started.
STARTED_BY = "_TENURE_STARTED_BY"

#: Its ``starter`` is the attempt that has started the calling thread.
THREAD = threading.local()


def key_of_effect(effect: Mapping[str, Any]) -> str | None:
    """Return the key that an effect sets or removes."""
    key = effect.get("put", effect.get("delete"))
    return key if isinstance(key, str) else None


def begun_attempts(previous: Mapping[str, Any] | None) -> int:
    """Return the number of attempts that may have begun, up to the previous one."""
    return int(previous.get("number", 0) - previous.get("skipped", 0)) if previous else 0


def current() -> Attempt:
    """Return the attempt that runs the calling function, or for which the calling thread works.

    If there is none, this returns a stand-in with the fence 0. In a worker, that refuses effects and has no once key.
    """
    attempt = CURRENT.get(None)
    if attempt is getattr(THREAD, "starter", None) and attempt is not None:
        attempt._users.add(threading.get_ident())
        attempt = running()
    if attempt is None:
        attempt = Attempt(task="t0", attempt="t0#1", fence=0, once_key="t0")
        CURRENT.set(attempt)
    return attempt


def _may_work_for_task() -> bool:
    """Return true in a program that a worker has started, and in a thread beside a worker of the application."""
    return STARTED_BY in os.environ or (bool(RUNNERS) and threading.current_thread() is not threading.main_thread())


def lend_slot() -> Callable[..., None]:
    """Lend the slot of the calling attempt, if there is one, until the returned function is called."""
    return Wait().end


class Wait:
    """A wait for a task. The attempt, by default the calling one, lends its slot until :meth:`end`."""

    __slots__ = ("_attempt", "number")

    def __init__(self, task: str = "", attempt: Attempt | None = None) -> None:
        self.name(task)
        self._attempt = attempt or CURRENT.get(None)
        if self._attempt is not None:
            self._attempt._set_wait(self, lasts=True)

    def __enter__(self) -> Wait:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    @property
    def is_reported(self) -> bool:
        """True if an attempt waits, which needs the name of the task from the start."""
        return self._attempt is not None

    def name(self, task: str) -> None:
        """Note the id of the task. The future of an executor has none until its task is recorded."""
        digits = task.removeprefix("t")
        #: The number in the id, or zero.
        self.number = int(digits) if digits.isdecimal() else 0

    def end(self, *_: object) -> None:
        """Take the slot back."""
        if self._attempt is not None:
            self._attempt._set_wait(self, lasts=False)
