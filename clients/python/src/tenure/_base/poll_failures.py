"""Decides when a worker's polls have failed for so long that retrying is not enough.

For example, a network that drops large packets lets heartbeats through, but no poll response with tasks. The worker
then needs a *remedy*: it moves to another node, or hands its tasks back.
"""

from __future__ import annotations

from .clock import now


class PollFailures:
    """The current series of failed polls at one node. ``ttl`` is the duration of the worker's lease in seconds."""

    def __init__(self, ttl: float) -> None:
        self._ttl = ttl
        #: The time of the first failure in the series, and the worker's number of moves at that time.
        self._since: float | None = None
        self._moves = 0
        self._last_failure = 0.0
        #: The number of remedies that were due since polls have last worked.
        self.remedies = 0

    def note_success(self, *, has_tasks: bool) -> None:
        """End the series. An empty response proves little, because the fault may affect only large responses."""
        self._since = None
        if has_tasks or now() - self._last_failure > QUIET_LEASES * self._ttl:
            self.remedies = 0

    def note_failure(self, moves: int, renewed_at: float) -> bool:
        """Return true if a remedy is due: polls have failed for half a lease, and a heartbeat has succeeded meanwhile.

        ``renewed_at`` is the time at which the last successful heartbeat was sent.

        ``moves`` is the number of times that the worker has moved to another node. A move begins a new series.
        """
        self._last_failure = now()
        if self._since is None or moves != self._moves:
            self._since, self._moves = self._last_failure, moves
        if self._last_failure - self._since < self._ttl / 2 or renewed_at <= self._since:
            return False
        self._since = None
        self.remedies += 1
        return True


#: Number of lease durations without a failed poll after which the last remedy counts as a success.
QUIET_LEASES = 3
