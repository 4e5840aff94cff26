"""The signals that a test gives to the workflows that run without a cluster.

A test gives its signals in advance, and they are kept in ``QUEUED`` and ``PLAIN``. Each task has an :class:`Inbox`,
which remembers the signals that the task's waits have taken. The *sources* of a wait are the names that it accepts.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence
from dataclasses import dataclass

from ...errors import TenureError
from ..records import VALUE_MAX, VALUES_MAX


@dataclass(eq=False)
class Signal:
    name: str
    #: The value as JSON.
    value: str


class Inbox:
    """The signals as one task sees them. It receives a queued signal once, and a plain signal once in each round.

    A *plain* signal is one that is not queued: it has one value for each name. A *round* lasts until the task restarts.
    """

    def __init__(self) -> None:
        self._taken: set[Signal] = set()
        #: The last signal that each wait has consumed.
        self._by_wait: dict[str, Signal] = {}
        self._lock = threading.Lock()

    def take(self, wait: str, sources: Sequence[str]) -> dict[str, str] | None:
        """Return the fields with which the next signal ends a wait. Without ``sources``, it waits for its own name."""
        with self._lock:
            signals = (*QUEUED, *PLAIN.values())
            available = (it for it in signals if it.name in (sources or [wait]) and it not in self._taken)
            # A wait for its own name also gets a plain signal that another wait has taken.
            signal = next(available, None if sources else PLAIN.get(wait))
            if signal is None:
                return None
            if signal not in self._taken:
                self._by_wait[wait] = signal
            self._taken.add(signal)
        return {"output": signal.value, **({"winner": signal.name} if sources else {})}

    def put_back(self, wait: str) -> None:
        """Return the signal of a wait to its place."""
        with self._lock:
            self._taken.discard(self._by_wait.pop(wait, None))

    def restart(self) -> None:
        """Begin a new round, in which the plain signals can be received again."""
        self._taken.difference_update(PLAIN.values())
        self._by_wait.clear()


def check_queue(signals: Sequence[Signal]) -> None:
    """Refuse signals that the queue of a task could not hold together."""
    sizes = [len(signal.value.encode()) for signal in signals]
    for count, most, things in (
        (len(sizes), QUEUED_MAX, "queued signals"),
        (max(sizes), VALUE_MAX, "bytes in a signal"),
        (sum(sizes), VALUES_MAX, "bytes in all queued signals"),
    ):
        if count > most:
            raise TenureError(f"a task can have at most {most} {things}, not {count}", code="too-large")


#: The number of signals in the queue of a task.
QUEUED_MAX = 1000

#: The signals that the test has given: the queued ones in their order, and the plain ones by name.
QUEUED: list[Signal] = []
PLAIN: dict[str, Signal] = {}
