"""The errors of the package. Each has the code and the hint that the cluster gives."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ._base.text import printable
from ._base.tokens import masked


class TenureError(Exception):
    """An error of the cluster, or of the way to it."""

    def __init__(
        self, message: str, *, code: str = "internal", hint: str | None = None, maybe_applied: bool = False
    ) -> None:
        # The text may quote a token that was given in the wrong place, or that a proxy has repeated.
        message, hint = masked(str(message)), hint and masked(str(hint))
        super().__init__(f"{message} ({hint})" if hint else message)
        self.message = message
        #: The kind of failure, as ``tenure`` prints it.
        self.code = code
        #: What to do next.
        self.hint = hint
        #: True if the request may have been executed in spite of the error.
        self.maybe_applied = maybe_applied

    def __reduce__(self) -> tuple[Any, ...]:
        # The constructors take other arguments than `args`.
        cause = {"__cause__": self.__cause__} if isinstance(self.__cause__, RemoteTraceback) else {}
        return _restored, (type(self), self.args), {**vars(self), **cause}


def _restored(cls: type[TenureError], args: tuple[Any, ...]) -> TenureError:
    return cls.__new__(cls, *args)


class Unavailable(TenureError):
    """No node answered in time, or the cluster has no master at the moment. Try again later."""


class NotFound(TenureError):
    """There is no such task, job, key or session."""


class Invalid(TenureError, ValueError):
    """The cluster refuses the request, for example because a cron expression is wrong."""


class Conflict(TenureError):
    """A key is at another revision than expected, or a job has other tasks or options."""


class Held(TenureError):
    """Another client holds the right."""


class Lost(TenureError):
    """The right, the session or the attempt has ended."""


class RemoteTraceback(Exception):
    """The traceback of a function that has failed in a worker."""

    def __str__(self) -> str:
        return f'\n"""\n{self.args[0]}"""'


class TaskFailed(TenureError):
    """The task has ended without a result. If a Python function has raised an error, the cause has its traceback."""

    def __init__(self, message: str, *, task: str, state: str, output: bytes = b"") -> None:
        super().__init__(message, code="task-failed")
        #: The id of the task.
        self.task = task
        #: The state of the task: ``failed``, ``cancelled`` or ``lost``.
        self.state = state
        #: What the task had written before it failed.
        self.output = output
        if b"Traceback (most recent call last):" in output:
            self.__cause__ = RemoteTraceback(printable(output.decode("utf-8", "replace"), keep="\n\t"))


class ActorFailed(TenureError):
    """The turn of a durable actor has failed. The message has changed nothing, and is not tried again."""

    def __init__(self, kind: str, key: str, reason: str, detail: str, rejection: Any = None) -> None:
        super().__init__(printable(f"{kind} {key}: {detail}"), code="task-failed")
        self.kind = kind
        self.key = key
        #: ``rejected``, ``failed``, ``unreadable-message``, ``unreadable-state``, ``refused``, ``kills-hosts`` or
        #: ``removed``.
        self.reason = reason
        #: The text of the failure. For ``rejected`` and ``failed``, it is the handler's own.
        self.detail = detail
        #: For ``rejected``, the handler's reason as plain JSON data.
        self.rejection = rejection


class Fatal(TenureError):
    """Raised by a task: another attempt would fail, too."""

    def __init__(self, message: str) -> None:
        super().__init__(message, code="invalid")


class Mistake(Fatal):
    """The program has met a limit or broken a rule. That pauses a task whose failure would undo steps."""

    #: The step whose code has begun, and whose outcome cannot be stored.
    unstored = ""
    #: True if the task has the largest number of steps.
    is_out_of_steps = False


class Stopped(TenureError):
    """The attempt has lost its right to run. A child process raises this in a function that goes on."""

    def __init__(self) -> None:
        super().__init__("the attempt was stopped", code="lost")


# Stored failures name these classes by the module that exports them.
Fatal.__module__ = Mistake.__module__ = Stopped.__module__ = "tenure.attempts"

_CLASSES: Mapping[str, type[TenureError]] = {
    "no-quorum": Unavailable,
    "busy": Unavailable,
    "deadline": Unavailable,
    "unreachable": Unavailable,
    "session-expired": Unavailable,
    "not-found": NotFound,
    "invalid": Invalid,
    "usage": Invalid,
    "conflict": Conflict,
    "held": Held,
    "fenced": Lost,
    "lost": Lost,
    "no-session": Lost,
}

#: The beginning of the message of a node that lacks a route.
_UNKNOWN_PATH = "no such path: "


def of_problem(status: int, problem: Mapping[str, Any]) -> TenureError:
    """Return the error for a problem document (RFC 9457)."""
    code = str(problem.get("code") or "internal")
    message = str(problem.get("detail") or f"the node answered {status}")
    hint = problem.get("hint")
    is_unknown = message.startswith(("invalid request: unknown field", "unknown parameter"))
    if is_unknown or (not hint and message.startswith(_UNKNOWN_PATH)):
        hint = "the node may be older than this package; upgrade it"
    return _CLASSES.get(code, TenureError)(
        message, code=code, hint=hint, maybe_applied=bool(problem.get("maybe_applied"))
    )
