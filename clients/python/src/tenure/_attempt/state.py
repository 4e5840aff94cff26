"""The parts of an attempt that applications do not see.

The *host* of an attempt is the code that runs it, such as a worker or a test. A framework such as Django may wrap the
arguments and the result in data of its own, called an *envelope*. Hooks are *shown* the values without it.

Each public ``Attempt`` has a ``State``, which the rest of the package reaches through ``state_of``. A new ``State`` has
an empty ``Assignment``, until the host calls ``assign``.
"""

from __future__ import annotations

import math
import threading
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from .._fork import PerProcess
from .._forms.released.inputs import Header
from ..errors import Fatal
from .effects import Effects
from .ending import Ending
from .host import Host
from .steps import Steps
from .waits import Waits

if TYPE_CHECKING:
    from ..attempts import Attempt
    from ..tasks import TaskFunction


class Assignment(NamedTuple):
    """The facts with which a host begins an attempt."""

    function: TaskFunction[Any, Any] | None = None
    #: The input, with the names of its arguments.
    input: tuple[bytes, Header | None] = (b"", None)
    #: True if the task has steps already, or is the child or the undo task of a step.
    is_in_workflow: bool = False
    #: The prefix of its steps' idempotency keys, unless that is the task's own idempotency key.
    steps_key: str | None = None
    #: True if the task may run again on another worker, which means that it is not at-most-once.
    may_repeat: bool = False
    #: True for the undo task of a step.
    undoes_step: bool = False
    #: The ``task`` and the ``step`` that it undoes. A task that was submitted before cluster version 10 has none.
    undoes: Mapping[str, str] | None = None
    #: The end of the attempt's time limit, as a value of ``now()``.
    deadline: float = math.inf


class State:
    """The parts of one attempt. They share a lock."""

    def __init__(self, host: Host) -> None:
        # A forked process gets a lock of its own.
        lock = PerProcess(threading.Lock)
        self.host = host
        self.assignment = _UNASSIGNED
        self.steps = Steps(lock)
        #: The changes to keys and counters that are committed with the result or with a step.
        self.effects = Effects(lock, self.steps)
        #: The waits for other tasks that are in progress, during which the worker lends the attempt's slot.
        self.waits = Waits(lock)
        #: The exception that replaces the function's outcome, if any, and the time that the function has left.
        self.ending = Ending(lock)
        self.result: Any = None
        #: True once the worker has reported the outcome.
        self.has_ended = False
        #: The ids of the threads that the attempt has started and that have called :func:`tenure.current`.
        self.users: set[int] = set()
        #: True if the message of a failure has the import path of the error's class, which Django's results need.
        self.qualifies_errors = False
        self._arguments: tuple[list[Any], dict[str, Any]] | None = None

    def assign(self, host: Host, assignment: Assignment, *, has_steps: bool = False) -> None:
        """Connect a new attempt to its host. ``has_steps`` is true if the task has stored steps already."""
        self.host, self.assignment, self.steps.are_stored = host, assignment, has_steps

    @property
    def pauses_at_mistakes(self) -> bool:
        """True if a :class:`Mistake` pauses the task instead of failing it, because a failure could undo steps.

        A ``Mistake`` is raised when the program has reached a limit or broken a rule.
        """
        return self.steps.are_stored or self.assignment.is_in_workflow

    def arguments(self) -> tuple[list[Any], dict[str, Any]]:
        """Return the positional and the keyword arguments, or raise :class:`Fatal` if the input does not fit.

        They are decoded at the first call, so that a hook can first set up what the decoding needs.
        """
        if self._arguments is None:
            function = self.assignment.function
            self._arguments = function._arguments(*self.assignment.input) if function else ([], {})
        return self._arguments

    def shown_call(self) -> tuple[Sequence[Any], Mapping[str, Any]]:
        """Return the arguments for hooks, without the envelope of a framework."""
        function = self.assignment.function
        unwrap = function._shown_call if function else None
        try:
            return unwrap(*self.arguments()) if unwrap else self.arguments()
        except Fatal:
            return (), {}

    def shown_result(self) -> Any:
        """Return the result for hooks, without the envelope of a framework."""
        function = self.assignment.function
        unwrap = function._shown_result if function else None
        return unwrap(self.result) if unwrap and self.result is not None else self.result


def state_of(attempt: Attempt) -> State:
    """Return the parts of an attempt."""
    return attempt._state


_UNASSIGNED = Assignment()
