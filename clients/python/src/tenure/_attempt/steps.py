"""Tracks which steps of an attempt are running, and holds the workflow engine that stores them.

The *host* is the code that runs the attempt: a worker, a test without a cluster, or a direct call of the task function.
The *engine* (``Workflow``) comes from the host. A direct call has none, so its steps run without being stored.

Suppose that the code of a step changes a key. That change must be committed with this step's value, and not with the
task's result, so the attempt has to know in which step the caller runs. :meth:`Steps.within` marks the code of a step,
and :meth:`Steps.present` finds that step again.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, ClassVar, TypeVar

from .._fork import PerProcess
from ..errors import Mistake
from .coroutines import Coroutines
from .host import Host

if TYPE_CHECKING:
    from .._workflows.workflow import Workflow
    from ..attempts import Attempt

T = TypeVar("T")


@dataclass(eq=False)
class RunningStep:
    """A step whose code runs."""

    name: str
    #: The thread that has begun it.
    thread: int = field(default_factory=threading.get_ident)
    #: The changes to keys and counters that are committed together with the step's value.
    effects: list[dict[str, Any]] = field(default_factory=list)
    #: A rule of workflows that the step's code has broken. The step then stores nothing.
    mistake: Mistake | None = None


class Steps:
    """The steps of one attempt."""

    __slots__ = ("_lock", "are_stored", "coroutines", "root", "running", "thread", "workflow")

    #: Creates a temporary engine that runs one step without storing it, for a host that has no engine. The package's
    #: ``__init__`` sets this to ``SingleStep``, which is in a higher layer and cannot be imported here.
    single: ClassVar[Callable[[Attempt], Workflow]]

    def __init__(self, lock: PerProcess[threading.Lock]) -> None:
        self._lock = lock
        #: True if the task has a stored step.
        self.are_stored = False
        #: The coroutines of steps that the function has created, so that one that was never awaited is noticed.
        self.coroutines = Coroutines()
        #: The engine, from its first use on.
        self.workflow: Workflow | None = None
        #: The steps whose code runs. A step appears once for each of its active blocks of :meth:`within`.
        self.running: list[RunningStep] = []
        #: The asyncio task in which the task's function runs, if that function is ``async``.
        self.root: asyncio.Task[Any] | None = None
        #: The thread in which the task's function runs, until that function has ended.
        self.thread: int | None = None

    @property
    def are_active(self) -> bool:
        """True while the code of a step runs, or is being stored."""
        return bool(self.running or (self.workflow and self.workflow.operations.active))

    def open(self, attempt: Attempt, host: Host) -> Workflow | None:
        """Return the engine, if the host has one."""
        if self.workflow is None:
            with self._lock.get():
                self.workflow = self.workflow or host.open_steps(attempt)
        return self.workflow

    def accept_result(self, attempt: Attempt, host: Host) -> None:
        """Tell the engine that the function has returned.

        The engine is opened if the task has stored steps or unstarted step coroutines. It may not be open yet, because
        a deployment may have removed all steps from the function.
        """
        must_open = bool(self.are_stored or self.coroutines)
        workflow = self.open(attempt, host) if must_open else self.workflow
        if workflow:
            workflow.accept_result()

    @contextmanager
    def within(self, step: RunningStep) -> Iterator[None]:
        """Let the code in the block belong to this step."""
        outer = STEP.set(step)
        self.running.append(step)
        try:
            yield
        finally:
            with self._lock.get():
                self.running.remove(step)
            STEP.reset(outer)

    def present(self) -> RunningStep | None:
        """Return the current step: the one that the calling code runs in, or ``None`` outside of all steps.

        A thread that the function has started without copying its context variables has no ``STEP``. It is taken to
        belong to the only step that runs on another thread. If there are several, that is a mistake.
        """
        try:
            return step if (step := STEP.get()) in self.running else None
        except LookupError:
            candidates = {step for step in self.running.copy() if step.thread != threading.get_ident()}
        if len(candidates) > 1:
            mistake = Mistake(
                "several steps run, and this thread belongs to none; "
                "start it with `asyncio.to_thread` or `contextvars.copy_context().run`"
            )
            for step in candidates:
                step.mistake = mistake
            raise mistake
        return next(iter(candidates), None)

    async def run_async(self, function: Awaitable[T]) -> T:
        """Await the call of an ``async`` function, and then the steps that still run beside it."""
        self.root, error = asyncio.current_task(), None
        try:
            return await function
        except BaseException as raised:
            error = raised
            raise
        finally:
            if self.workflow is not None:
                await self.workflow.close(error)
            del error  # Its traceback has this frame, which would be a reference cycle.


#: The steps on whose behalf the engine runs the current code, for example to submit a child.
ENGINE: ContextVar[Steps] = ContextVar("tenure_engine")

#: The step in which the current code runs, or ``None`` in the rest of the task's function. It is unset on a thread that
#: was started without a copy of the context.
STEP: ContextVar[RunningStep | None] = ContextVar("tenure_step")
