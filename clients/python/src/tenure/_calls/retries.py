"""Decides which errors lead to a retry of the task, and after what delay.

When a task's function raises, ``verdict`` decides, and ``message_of`` produces the message that the cluster stores.
``Fatal`` never leads to a retry, and ``Retry`` always allows one. Any other error allows one unless the task's option
``retry_on`` lists classes that do not include it. The *members* of an error are the exceptions in an exception group.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable, Iterator
from datetime import datetime, timedelta
from email.utils import mktime_tz, parsedate_tz
from typing import Any, Union

from .._base.text import sendable
from .._base.tokens import masked
from .._forms.fields import millis
from ..errors import Fatal, Stopped

#: One class of errors, or several.
Errors = Union[type[BaseException], Iterable[type[BaseException]]]


class Retry(Exception):
    """Raise this in a task to fail the attempt, and to choose when the next attempt starts.

    ``after`` is a number of seconds, a ``timedelta``, a ``datetime``, or the value of an HTTP ``Retry-After`` header.
    If it is ``None`` or cannot be parsed, the usual backoff applies. The attempt counts against the task's ``retries``.
    """

    def __init__(
        self,
        message: str = "the task has asked for a retry",
        *,
        after: float | timedelta | datetime | str | None = None,
    ) -> None:
        super().__init__(message)
        seconds = _header_seconds(after) if isinstance(after, str) else _seconds(after)
        #: The delay in seconds.
        self.after = None if seconds is None else min(max(0.0, seconds), DELAY_MAX)


def classes_of(errors: Errors, option: str = "retry_on") -> tuple[type[BaseException], ...]:
    """Return the classes in an option. Raises :class:`TypeError` for anything else."""
    classes = tuple(errors) if isinstance(errors, Iterable) else (errors,)
    if not all(isinstance(cls, type) and issubclass(cls, BaseException) for cls in classes):
        raise TypeError(f"`{option}` takes classes of exceptions, not {errors!r}")
    return classes


def verdict(error: BaseException, retry_on: tuple[type[BaseException], ...] | None) -> tuple[bool, int | None]:
    """Return true if another attempt may follow this error, and the delay in milliseconds that replaces the backoff.

    A group of exceptions allows another attempt if each of its members does, and asks for their longest delay.
    """
    # If `retry_on` names the class of the error itself, which may be a group, its members need not be named, too.
    is_listed_itself = retry_on is not None and isinstance(error, retry_on)
    verdicts = [_single_verdict(member, None if is_listed_itself else retry_on) for member in members_of(error)]
    if not all(may_retry for may_retry, _ in verdicts):
        return False, None
    return True, max((delay for _, delay in verdicts if delay is not None), default=None)


def _single_verdict(error: BaseException, retry_on: tuple[type[BaseException], ...] | None) -> tuple[bool, int | None]:
    if isinstance(error, Fatal):  # The stored failure of a step may also be a `Retry`.
        return False, None
    if isinstance(error, Retry):
        return True, None if error.after is None else millis(error.after)
    # An attempt that was stopped may be retried whatever `retry_on` says, because the function has not failed.
    return retry_on is None or isinstance(error, (*retry_on, Stopped, asyncio.CancelledError)), None


def message_of(error: BaseException, *, is_qualified: bool = False) -> str:
    """Return the message of a failure. With ``is_qualified``, it has the import path of the error's class."""
    if is_qualified:
        message = f"{type(error).__module__}.{type(error).__qualname__}: {_text(error)}"
    else:
        message = f"{type(error).__name__}: {_text(error)}"
        if isinstance(error, Fatal):
            message = getattr(error, "message", message)  # A dataclass does not call the constructor of its base.
    # The text of a group only counts its members. So append the message of one member, preferably a fatal one,
    # because that member decides the outcome of the task.
    cause = min(members_of(error), key=lambda member: not isinstance(member, Fatal))
    if cause is not error:
        message = f"{message}: {message_of(cause)}"
    return sendable(masked(message)[:MESSAGE_MAX])


def members_of(error: BaseException) -> Iterator[BaseException]:
    """Yield the exceptions in a group and in its inner groups, or else the error itself."""
    left: list[Any] = [error]
    while left:
        member = left.pop()
        # Before Python 3.11, the class is in the package `exceptiongroup`.
        if any(cls.__name__ == "BaseExceptionGroup" for cls in type(member).__mro__):
            left.extend(reversed(member.exceptions))
        else:
            yield member


def _text(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "its message cannot be shown"


def _seconds(after: float | timedelta | datetime | None) -> float | None:
    if isinstance(after, datetime):
        return after.timestamp() - time.time()
    return after.total_seconds() if isinstance(after, timedelta) else after


def _header_seconds(text: str) -> float | None:
    """Return the delay in a number of seconds or in an HTTP date (RFC 9110, 10.2.3)."""
    try:
        if text.strip().replace(".", "", 1).isdecimal():
            return float(text)
        date = parsedate_tz(text)
        return None if date is None else mktime_tz(date) - time.time()
    except (ValueError, OverflowError, IndexError):
        return None


#: The value of ``retries`` that sets no limit.
FOREVER = 2**32 - 1

#: Maximum length of a failure's message. A longer one is truncated.
MESSAGE_MAX = 4096

#: The longest delay of the cluster, in seconds.
DELAY_MAX = 30 * 24 * 3600.0
