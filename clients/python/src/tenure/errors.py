"""The package's exceptions. Each carries the error code and the hint from the cluster."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ._base.text import printable
from ._base.tokens import masked


class TenureError(Exception):
    """The base class for errors that the cluster reports, and for failures to reach the cluster."""

    #: The node's name for the reason, where one code has several, such as ``cluster-full`` for ``quota``.
    _reason: str | None = None

    def __init__(
        self, message: str, *, code: str = "internal", hint: str | None = None, maybe_applied: bool = False
    ) -> None:
        # The text may quote a token that was given in the wrong place, or that a proxy has repeated.
        message, hint = masked(str(message)), hint and masked(str(hint))
        super().__init__(f"{message} ({hint})" if hint else message)
        self.message = message
        #: The error code, as ``tenure`` prints it.
        self.code = code
        #: What to do next.
        self.hint = hint
        #: True if the request may have been executed in spite of the error.
        self.maybe_applied = maybe_applied

    def __reduce__(self) -> tuple[Any, ...]:
        # Pickle drops `__cause__`, so a worker's traceback is stored with the attributes.
        cause = {"__cause__": self.__cause__} if isinstance(self.__cause__, RemoteTraceback) else {}
        # Pickle would call the class with `args`, but the constructors take other arguments. So it gets `_restored`.
        return _restored, (type(self), self.args), {**vars(self), **cause}


def _restored(cls: type[TenureError], args: tuple[Any, ...]) -> TenureError:
    return cls.__new__(cls, *args)


class Unavailable(TenureError):
    """No node responded in time, or the cluster currently has no master. Retry later."""


class NotFound(TenureError):
    """There is no such task, job, key or session."""


class Invalid(TenureError, ValueError):
    """The cluster rejected the request as invalid, for example because of a malformed cron expression."""


class Conflict(TenureError):
    """A key does not have the expected revision, or a job has different tasks or options."""


class Held(TenureError):
    """Another client holds the lock or the leadership."""


class Lost(TenureError):
    """The lock, leadership or shard was lost, or the session or attempt has ended."""


class RemoteTraceback(Exception):
    """The traceback of a function that has failed in a worker."""

    def __str__(self) -> str:
        return f'\n"""\n{self.args[0]}"""'


class TaskFailed(TenureError):
    """The task ended without a result. If a Python function raised an exception, ``__cause__`` has its traceback."""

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
    """A durable actor failed to handle a message. The message changed nothing, and is not retried."""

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
    """Raise this in a task to fail it permanently, without further retries."""

    def __init__(self, message: str) -> None:
        super().__init__(message, code="invalid")


class NotJson(Fatal):
    """The task's input is not valid JSON. It is reported without a traceback, which would show only this package."""


class Mistake(Fatal):
    """The program has reached a limit or broken a rule. This pauses a task whose failure would undo steps."""

    #: The step whose code has begun, and whose outcome cannot be stored.
    unstored = ""
    #: True if the task has the largest number of steps.
    is_out_of_steps = False


class Stopped(TenureError):
    """The attempt may no longer run. A worker process raises this inside a function that has not stopped."""

    def __init__(self) -> None:
        super().__init__("the attempt was stopped", code="lost")


# Stored failures name these classes by the module that exports them.
Fatal.__module__ = Mistake.__module__ = Stopped.__module__ = "tenure.attempts"

#: The beginning of the message with which a worker refuses an input. A deployment recognises the pause by it.
_MISFIT = "the input does not fit"

#: The class for each error code. Other codes give a plain `TenureError`.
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


def of_problem(status: int, problem: Mapping[str, Any]) -> TenureError:
    """Return the error for a problem document (RFC 9457)."""
    code = str(problem.get("code") or "internal")
    message = str(problem.get("detail") or f"the node answered {status}")
    error = _CLASSES.get(code, TenureError)(
        message, code=code, hint=problem.get("hint"), maybe_applied=bool(problem.get("maybe_applied"))
    )
    error._reason = problem.get("reason")
    return error


__all__ = [
    "ActorFailed",
    "Conflict",
    "Fatal",
    "Held",
    "Invalid",
    "Lost",
    "NotFound",
    "Stopped",
    "TaskFailed",
    "TenureError",
    "Unavailable",
]
