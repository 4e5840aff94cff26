"""The waits for signals that the function no longer awaits, because it has cancelled them or they were removed.

Suppose that a branch waits for the signal ``item``, and the function cancels that branch, or a deployment removes it.
The wait stays open in the cluster, and would take a signal that a later wait expects. So the attempt *withdraws* it
before any new work, and before it sleeps, restarts or returns. A signal that the wait has taken returns to its place in
the queue. If the function reaches the wait after all, the wait begins again and takes the same signal.

A wait is abandoned in one of two ways. This attempt has *cancelled* it, or it is *unreceived* and this attempt has not
reached it. An unreceived wait is one of an earlier attempt that is still open, or whose signal no code has seen.

``operations.names`` has the names of the steps that this attempt has reached. ``records`` has the stored steps as the
attempt knows them, and ``store`` sends requests about them to the cluster.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from .deployments import began_since
from .records import Records, Store, has_ended

if TYPE_CHECKING:
    from .operations import Operations


class AbandonedWaits:
    """The abandoned waits that are not withdrawn yet. The object is truthy if there are any."""

    def __init__(self, operations: Operations, store: Store, records: Records) -> None:
        self._operations = operations
        self._store = store
        self._records = records
        self._cancelled: list[str] = []
        self._lock = threading.Lock()

    def __bool__(self) -> bool:
        # The lock is held while a withdrawal is in flight. That counts, so that a wait which begins again does not
        # overtake its own withdrawal.
        return bool(self._cancelled or self._records.unreceived - self._operations.names or self._lock.locked())

    @property
    def has_cancelled(self) -> bool:
        return bool(self._cancelled)

    @contextmanager
    def noting(self, name: str) -> Iterator[None]:
        """Record the wait with this name as cancelled if the block is cancelled."""
        try:
            yield
        except asyncio.CancelledError:
            self.note_cancelled(name)
            raise

    def note_cancelled(self, name: str) -> None:
        """Record the wait with this name as cancelled, if it has begun and the cluster can take it back."""
        record = self._records.get(name)
        # Since cluster version 11, the record says whether the wait can be withdrawn. In version 10, which is
        # recognised by the numbers that it gives to the ends of steps, this client can imitate a withdrawal
        # (`cluster.py`). It does so only for a wait that lists its sources, such as signals and timers, in the field
        # `of`. Older clusters allow no withdrawal.
        if record and (record.get("can_withdraw") or (record.get("of") and self._records.has_end_numbers)):
            self._cancelled.append(name)

    def withdraw(self) -> None:
        """Withdraw all abandoned waits. This blocks, and each attempt can repeat it."""
        # First the waits that this attempt has cancelled, and then the unreceived waits that it has not reached.
        self.withdraw_cancelled()
        with self._lock:
            for name in sorted(self._records.unreceived - self._operations.names):
                self._withdraw(name, is_cancelled=False)

    def withdraw_cancelled(self) -> None:
        """Withdraw the waits that this attempt has cancelled, in the order of their cancellation."""
        with self._lock:
            while self._cancelled:
                # An attempt that is ending or stopping cancels all its waits, even those whose signals an earlier
                # attempt has received. Such waits must not be withdrawn, so these two calls raise.
                self._operations.raise_if_ending()
                self._operations.raise_if_stopped()
                if not self._was_received(self._cancelled[0]):
                    self._withdraw(self._cancelled[0], is_cancelled=True)
                del self._cancelled[0]

    def _was_received(self, name: str) -> bool:
        """Return true if earlier code has used the signal of a wait that only the new code cancels.

        The evidence is a stored step that began after the end of the wait, and that this attempt has not reached.
        """
        record = self._records.get(name)
        if record is None or not has_ended(record) or name in self._records.unreceived:
            return False
        return any(began_since(it, record) for it in self._records.left_out(self._operations.names))

    def _withdraw(self, name: str, *, is_cancelled: bool) -> None:
        """Withdraw one wait in the cluster, and forget its record."""
        # The function may have reached an unreceived wait meanwhile. `taking_out` then keeps its record, and yields
        # `None`. A cancelled wait has always been reached, so it is taken out in any case.
        with self._records.taking_out(name, unless_in=() if is_cancelled else self._operations.names) as record:
            # The cluster marks a withdrawn wait as not reached. If its response still says `is_reached`, the wait has
            # kept its signal, so its record is put back.
            if record and (answer := self._store.withdraw(record, is_cancelled=is_cancelled))["is_reached"]:
                self._records.note(answer)
