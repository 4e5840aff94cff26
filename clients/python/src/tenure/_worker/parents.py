"""Prevents deadlocks of parents, which are attempts that wait for other tasks.

Suppose that a worker is asked to stop while one of its tasks waits for a child. The cluster still gives that worker the
children of its parents, unless the cluster is too old. If the awaited task does not start anywhere, :class:`Parents`
lets the worker *hand back* the parent: give its attempt up, so that the cluster runs it again elsewhere. That is not
done if the parent may be an at-most-once task.

:class:`Blockade` handles another case: waiting parents occupy all processes of the worker.

A ``Run`` is the worker's record of one attempt. The worker calls ``look`` of both classes periodically.
"""

from __future__ import annotations

from collections.abc import Callable

from .._base.clock import now
from .pool import Run


class Parents:
    """The waiting parents of a worker that stops.

    ``note`` prints a line for the user. ``is_pending`` asks the cluster whether a task still waits for a worker.
    """

    def __init__(self, note: Callable[[str], None], is_pending: Callable[[str], bool]) -> None:
        self._note = note
        self._is_pending = is_pending
        #: The oldest task that each parent waits for, and the time at which that began or was last checked.
        self._waits: dict[Run, tuple[str | None, float]] = {}

    @property
    def are_left(self) -> bool:
        """True if an attempt that has waited was still running at the last check."""
        return bool(self._waits)

    def look(self, runs: list[Run], *, has_room: bool) -> list[Run]:
        """Tell the user about new parents among these attempts, and return those that should be handed back.

        ``has_room`` is true if the worker could start another attempt. No parent is handed back while the worker is
        full, because the awaited task may only be waiting for a free slot here.
        """
        # Forget the attempts that have ended.
        self._waits = {run: self._waits[run] for run in runs if run in self._waits}
        parents = [run for run in runs if run.is_parent and not run.is_stopped]
        for run in parents:
            if run not in self._waits:
                self._note(f"{run.start.attempt} {run.start.kind}: waits for other tasks; {_describe_handling(run)}")
            # The timer restarts when the parent waits for another task. `None` does not count as one, because a parent
            # that polls has no awaited task between two polls.
            if run not in self._waits or run.oldest_awaited not in (None, self._waits[run][0]):
                self._waits[run] = run.oldest_awaited, now()
        repeatable = [run for run in parents if run.start.may_repeat]
        # Only one parent is checked at a time. Each check is a request, and the worker needs time to poll for tasks.
        oldest = min(repeatable, key=lambda run: self._waits[run][1], default=None)
        return [oldest] if oldest and has_room and self._is_stalled(oldest) else []

    def _is_stalled(self, run: Run) -> bool:
        """Return true if the awaited task has not started after ``STALL_TIMEOUT``. Each check restarts the timer."""
        task, since = self._waits[run]
        if now() - since < STALL_TIMEOUT:
            return False
        self._waits[run] = task, now()
        return task is not None and self._is_pending(task)


class Blockade:
    """The parents that hold all processes of a worker, so that their children cannot start there.

    Suppose that a worker has two processes, and each runs a parent that waits for a child. If no other worker takes
    the children, the parents wait forever. So the worker starts further processes, one at a time:

    * After ``GROWTH_PAUSE``, if an awaited task *lacks only a process*: it would start here if there were one more.
    * Otherwise after ``STALL_TIMEOUT``, because the awaited task may run on another worker, and in turn wait for a task
      that needs this worker.

    If an awaited task lacks only a process, and the worker may start no more, the attempt of its parent fails. Children
    use that process during the backoff. If the parent were handed back, it would come before them, because it is older.

    ``note`` prints a line for the user. ``lacks_process`` returns true if a task lacks only a process. ``grow`` starts
    a process, or returns false if there are too many. Its limit is higher if its argument is true, which says that an
    awaited task lacks only this process.
    """

    def __init__(
        self, note: Callable[[str], None], lacks_process: Callable[[str], bool], grow: Callable[[bool], bool]
    ) -> None:
        self._note = note
        self._lacks_process = lacks_process
        self._grow = grow
        #: The parents at the last check, and the time at which they last changed or the worker acted.
        self._parents: set[Run] = set()
        self._since = 0.0
        #: Each blockade gets one early check after ``GROWTH_PAUSE``. Once it is done, only ``STALL_TIMEOUT`` counts.
        self._has_checked_early = False

    def look(self, parents: list[Run]) -> list[Run]:
        """Return the parent whose attempt should fail, if any. ``parents`` is empty unless they hold all processes."""
        # Act only if the same parents have held all processes for long enough.
        if self._parents != {*parents}:
            self._parents, self._since, self._has_checked_early = {*parents}, now(), False
        is_stalled = now() - self._since >= STALL_TIMEOUT
        is_due = is_stalled or (not self._has_checked_early and now() - self._since >= GROWTH_PAUSE)
        if not parents or not is_due or any(run.is_stopped for run in parents):
            return []

        # Try to start one more process. `blocked` is a parent whose awaited task lacks only a process.
        blocked = self._blocked(parents)
        self._has_checked_early = True
        is_process_needed = blocked is not None
        has_grown = (is_process_needed or is_stalled) and self._grow(is_process_needed)
        if not (has_grown or is_stalled):
            # The early check has changed nothing, so the timer keeps running towards `STALL_TIMEOUT`.
            return []

        # Restart the timer and tell the user. A new process may be blocked soon, too, so it gets a new early check.
        self._since, self._has_checked_early = now(), not has_grown
        effect = "so one more process starts" if has_grown else "and hold all processes"
        self._note(f"{len(parents)} tasks wait for other tasks, {effect}; {_REMEDY}")
        # If no process could be added even after `STALL_TIMEOUT`, the blocked parent fails, provided that it may run
        # again.
        return [blocked] if blocked and blocked.start.may_repeat and not has_grown else []

    def _blocked(self, parents: list[Run]) -> Run | None:
        """Return a parent whose awaited task lacks only a process: if possible, the newest one that may run again."""
        # Parents that may run again come first. A higher fencing token means a newer attempt.
        newest = sorted(parents, key=lambda run: (not run.start.may_repeat, -run.start.fence))
        return next((run for run in newest if (task := run.oldest_awaited) and self._lacks_process(task)), None)


def _describe_handling(run: Run) -> str:
    if run.start.may_repeat:
        return "it is handed back if they do not start"
    return "it may be an at-most-once task, so the worker ends only after them"


_REMEDY = "start the children as steps, which wait without a process, or use --slots 2"

#: The reason for the failure of a parent in a blockade.
BLOCKADE = f"nested waits hold all processes of the worker, and the awaited task does not start; {_REMEDY}"

#: Time in seconds for which the same parents hold all processes before one more starts for an awaited task.
GROWTH_PAUSE = 0.5

#: Time in seconds for which a parent waits for one pending task before it is handed back.
STALL_TIMEOUT = 10.0
