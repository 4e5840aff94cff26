"""Collects the results of short tasks into batches.

A request and a commit cost more CPU time than several short tasks. So the result of a short task waits a moment for
other results. The master refills all their slots in the same commit, and one poll fetches the next attempts. The
worker's registration adds each result with ``add``, and sends what ``take`` returns. A ``Run`` is an attempt on this
worker, and ``Done`` is its outcome.

An attempt is *prefetched* if the master has granted it before a slot is free, so that it waits at the node for a poll.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from .._base.clock import now
from .messages import Done
from .pool import Run


class Batches:
    """Results that are not sent yet. ``expected`` returns the number of results that are likely to follow soon."""

    def __init__(self, expected: Callable[[], int]) -> None:
        self._expected = expected
        self._changed = threading.Condition()
        self._results: list[tuple[Run, Done]] = []
        #: The next batch is sent when it has ``_wanted_count`` results, or ``_max_wait`` seconds after the first one.
        self._wanted_count = 1
        self._max_wait = GATHERING
        #: The time at which the first result of the next batch was added.
        self._first_added_at = 0.0
        self._is_closed = False

    def add(self, run: Run, done: Done) -> None:
        with self._changed:
            if not self._results:
                self._wanted_count = min(1 + self._expected(), WANTED_MAX) if is_short(run) else 1
                self._first_added_at = now()
            self._results.append((run, done))
            # The first result starts the timer of `take`, and the last wanted one ends its wait.
            if len(self._results) in (1, self._wanted_count):
                self._changed.notify()

    def set_prefetched(self, has_more: bool) -> None:
        """Let results wait longer while the node has prefetched attempts, since no slot then waits for a commit."""
        with self._changed:
            before, self._max_wait = self._max_wait, PREFETCHED_GATHERING if has_more else GATHERING
            if self._max_wait < before:
                self._changed.notify_all()

    def take(self) -> list[tuple[Run, Done]]:
        """Wait for the next batch. It is empty only after :meth:`close`."""
        with self._changed:
            while len(self._results) < self._wanted_count and not self._is_closed:
                left = self._first_added_at + self._max_wait - now()
                if self._results and left <= 0:
                    break
                self._changed.wait(left if self._results else None)
            batch, self._results = self._results[:BATCH_MAX], self._results[BATCH_MAX:]
            return batch

    def close(self) -> None:
        with self._changed:
            self._is_closed = True
            self._changed.notify_all()


def is_short(run: Run) -> bool:
    """Return true if an attempt has only just begun, and does not wait."""
    return now() - run.since < SHORT and not run.is_waiting


#: Times in seconds: the duration up to which an attempt counts as short, and the longest wait of its result, without
#: and with prefetched attempts.
SHORT = 0.01
GATHERING = 0.003
PREFETCHED_GATHERING = 0.02

#: Number of results at which a batch is sent without further waiting, and the maximum size of a batch.
WANTED_MAX = 32
BATCH_MAX = 256
