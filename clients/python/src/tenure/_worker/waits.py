"""Reports which task each attempt waits for, so that the cluster can detect deadlocks.

For example, if t1 waits for the result of t2, and t2 needs a permit that t1 holds, only these reports reveal the cycle.

Each report is a write to the log, so short waits are not reported: a task is reported only if it was the oldest one
that the attempt waited for at two consecutive checks. One thread sends one report at a time, so that many waiting
attempts cannot crowd out results.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import dataclass

from .._http import is_transient
from ..errors import TenureError
from .link import Link
from .pool import Run


@dataclass
class _ReportState:
    """The state of the reports about one attempt."""

    #: The oldest awaited task at the last check.
    seen: str | None = None
    #: The awaited task that the cluster should have recorded, and the one that it has recorded.
    wanted: str | None = None
    stored: str | None = None
    #: The last refused value, with the number of times that the worker had moved to another node by then. The value is
    #: sent again only after a further move, because the next node may accept it.
    refused: tuple[str | None, int] | None = None


class Waits:
    """The waits during one registration of the worker with the cluster. ``running`` returns its attempts."""

    def __init__(self, link: Link, running: Callable[[], list[Run]], is_lost: threading.Event) -> None:
        self._link = link
        self._running = running
        self._is_lost = is_lost
        self._states: dict[Run, _ReportState] = {}

    def watch(self) -> None:
        """Report waits until the registration has ended."""
        while not self._is_lost.wait(CHECK_INTERVAL):
            self.look()

    def look(self) -> None:
        """Send the changes since the last check."""
        self._states = {run: self._states.get(run) or _ReportState() for run in self._running()}

        # A wait is worth reporting only if the previous check has seen it, too.
        for run, state in self._states.items():
            task = run.oldest_awaited
            state.wanted = task if task == state.seen else None
            state.seen = task

        # Send a report for each attempt about which the cluster has something else recorded.
        for run, state in self._states.items():
            if state.wanted != run.oldest_awaited:
                state.wanted = None  # The wait has ended during the earlier requests.
            if state.wanted != state.stored and not self._send(run, state):
                break

    def _send(self, run: Run, state: _ReportState) -> bool:
        """Send a report unless the node has refused it. Returns false if all reports must wait for the next check."""
        report = (state.wanted, self._link.moves)
        # `is_settled` is clear while the worker moves to another node.
        if self._is_lost.is_set() or not self._link.is_settled.is_set():
            return False
        if report == state.refused:
            return True
        try:
            body = {"fence": run.start.fence, "task": state.wanted}
            self._link.ask("wait", body, timeout=self._link.ttl / 2, once=True)
            state.stored, state.refused = state.wanted, None
        except TenureError as error:
            if is_transient(error):
                state.stored = UNKNOWN
                return False
            state.refused = report  # The attempt has ended, or the node does not know it.
        return True


#: Time in seconds between two checks.
CHECK_INTERVAL = 2.0

#: The stored task after a request that may have been executed. It differs from every wanted value.
UNKNOWN = "?"
