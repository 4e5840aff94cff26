"""The waits for signals that a function has cancelled.

Such a wait stays open in the cluster, and would take a signal that a later wait expects. So the attempt *withdraws* it
before any new work: the wait gets a source that nobody sends. Unlike a skip, that stores no outcome, so a replay that
takes another branch can still use the wait. A signal that it has taken already goes back to the queue.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from .._forms.fields import decoded
from ..attempts import Attempt
from ..steps._mistakes import warn
from .records import Record, Records, Store, has_ended, key_hash


class AbandonedWaits:
    """The cancelled waits that are not withdrawn yet. It is true if there are any."""

    def __init__(self, attempt: Attempt, store: Store, records: Records) -> None:
        self._attempt = attempt
        self._store = store
        self._records = records
        self._names: list[str] = []
        self._lock = threading.Lock()

    def __bool__(self) -> bool:
        return bool(self._names)

    @contextmanager
    def noting(self, name: str) -> Iterator[None]:
        """Note the wait in the block if it is cancelled. Only a wait with sources competes for signals."""
        try:
            yield
        except asyncio.CancelledError:
            # A cluster without numbers for ends cannot replace sources either.
            if (record := self._records.get(name)) and record.get("of") and any(self._records.orders.copy().values()):
                self._names.append(name)
            raise

    def withdraw(self) -> None:
        """Withdraw the noted waits. This blocks, and each attempt can repeat it."""
        with self._lock:
            while self._names:
                record = self._records[self._names[0]]
                if not has_ended(record) and [*record["of"]] != [NO_SOURCE]:
                    record = self._records.note(self._store.wait(record["name"], "signal", {"of": [NO_SOURCE]}))
                if self._has_taken_signal(record):
                    self._requeue(record)
                del self._names[0]

    def _has_taken_signal(self, record: Record) -> bool:
        source = self._records.get(record.get("winner") or "")
        return record["state"] == "done" and (source is None or source["kind"] not in ("sleep", "children"))

    def _requeue(self, record: Record) -> None:
        name, signal = record["name"], record["winner"]
        self._store.requeue(signal, decoded(record, "output"), f"requeued-{key_hash(self._attempt.key_of(name))}")
        text = f"the cancelled wait `{name}` has taken the signal `{signal}`, which goes to the end of the queue"
        warn(self._attempt, f"{text}; to keep the order of signals, wait for all sources with one `first`")


#: The source of a withdrawn wait.
NO_SOURCE = "(cancelled)"
