"""The options of a step that has its own retries and time limit.

A *try* is one run of a step's code. A step with these options is tried again after an error, and the task's own retries
are not used for that.
"""

from __future__ import annotations

from datetime import timedelta

from .._calls.retries import Errors, classes_of, verdict
from .._forms.fields import millis


class Tries:
    """The checked arguments of ``with_options``."""

    def __init__(
        self,
        retries: int = 3,
        backoff: float | timedelta = 1,
        backoff_max: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
        retry_on: Errors | None = None,
    ) -> None:
        if retries < 0:
            raise ValueError(f"`retries` cannot be negative: {retries}")
        self._retries = retries
        self._backoff_ms = millis(backoff)
        self._backoff_max_ms = max(self._backoff_ms, BACKOFF_MAX_MS) if backoff_max is None else millis(backoff_max)
        self._retry_on = None if retry_on is None else classes_of(retry_on)
        #: The time limit of a try, in seconds.
        self.timeout = None if timeout is None else millis(timeout) / 1000

    def pause_ms(self, number: int, error: Exception | None) -> int | None:
        """Return the delay after the failed try with this number, counted from 1, or ``None`` if it was the last one.

        ``error`` is ``None`` if the try has timed out.
        """
        may_retry, delay_ms = (True, None) if error is None else verdict(error, self._retry_on)
        if not may_retry or number > self._retries:
            return None
        # The backoff doubles with each try, unless the error names its own delay. 64 doublings exceed any maximum.
        return min(self._backoff_ms << min(number - 1, 64), self._backoff_max_ms) if delay_ms is None else delay_ms


#: The default of the longest pause.
BACKOFF_MAX_MS = 3_600_000

#: The names of the arguments of ``with_options``.
OPTIONS = frozenset({"retries", "backoff", "backoff_max", "timeout", "retry_on"})
