"""The *setbacks* of an attempt: the errors, timeouts and failed children that its steps have returned.

Suppose that a step has failed. If the function has caught the error and continued, a replay must keep the error to take
the same branch. If the error has ended the task, a replay must run the step again. So a failing attempt *blames* the
setbacks that a replay should repeat.
"""

from __future__ import annotations

from collections.abc import Set


class Setbacks:
    """The failed steps of an attempt. Times are values of the logical clock of its operations."""

    def __init__(self) -> None:
        #: For each step with an error, the times at which its operation began and ended.
        self._failures: dict[str, tuple[int, int]] = {}
        #: The setbacks after which the function has begun no new step.
        self._last_setbacks: list[str] = []

    def note_failure(self, name: str, began: int, ended: int) -> None:
        self._failures[name] = began, ended

    def note_seen(self, name: str) -> None:
        """Note that the function gets an error, a timeout or failed children from this step."""
        self._last_setbacks.append(name)

    def note_new_step(self) -> None:
        self._last_setbacks = []

    def to_blame(self, raised: Set[str]) -> set[str]:
        """Return the steps for a replay to repeat if the function fails with the errors of the ``raised`` steps."""
        concurrent = (other for name in raised for other in self._failed_concurrently(name))
        return {*raised, *self._last_setbacks, *concurrent}

    def _failed_concurrently(self, name: str) -> list[str]:
        """Return the failed steps that were open at the same time as this one."""
        began, ended = self._failures.get(name, (0, 0))
        return [other for other, (start, end) in self._failures.copy().items() if start <= ended and began <= end]
