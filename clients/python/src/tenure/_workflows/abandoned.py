"""The waits for signals that the function no longer awaits, because it has cancelled or skipped them.

Suppose that a branch waits for the signal ``item``, and the function cancels that branch, or a checkpoint skips it.
The wait stays open in the cluster, and would take a signal that a later wait expects. So the attempt *withdraws* it
before any new work, and before it sleeps, restarts or returns. A signal that the wait has taken returns to its place in
the queue. If the function reaches the wait after all, the wait begins again and takes the same signal.

An attempt *reaches* a wait when the function comes to it. Two kinds of waits are withdrawn:

* This attempt has reached the wait, and the function has then *cancelled* it. ``_cancelled`` lists these waits.
* The wait is a *leftover*: an earlier attempt began it, this attempt has not reached it, and it is *unreceived*.

Unreceived means that the wait is still open, or that no code can have acted on its signal. The cluster decides this.
When a wait takes a signal, the cluster notes the task's last step and the first attempt that can see the signal. The
signal counts as received once the task reaches a further step, or an attempt after that one begins.

``noting`` and ``note_cancelled`` collect the cancelled waits, and ``withdraw`` withdraws both kinds. Nothing is
withdrawn while the attempt has missed a step (``missed.py``), so that the earlier code finds its waits unchanged.

A wait is a step, and its *record* is that step as the cluster has stored it. ``records`` is the attempt's copy of all
records, and ``store`` sends requests about them. ``records.unreceived`` has the waits that the cluster reported as
unreceived when this attempt loaded the records. ``operations.names`` has the steps that this attempt has reached.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING

from .records import Records, Store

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
        # A withdrawal in flight, during which the lock is held, counts too. Otherwise the function could begin the same
        # wait again, and that request could reach the cluster before the withdrawal.
        return bool(self._cancelled or self._leftover_waits() or self._lock.locked())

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
        if record and record.get("can_withdraw"):
            self._cancelled.append(name)

    def withdraw(self) -> None:
        """Withdraw all abandoned waits. This blocks, and each attempt can repeat it."""
        if self._operations.missed:
            return
        self.withdraw_cancelled()
        with self._lock:
            for name in sorted(self._leftover_waits()):
                self._withdraw(name, is_cancelled=False)

    def withdraw_cancelled(self) -> None:
        """Withdraw the waits that this attempt has cancelled, in the order of their cancellation."""
        with self._lock:
            while self._cancelled and not self._operations.missed:
                # An attempt that is ending or stopping cancels all its waits, even those whose signals an earlier
                # attempt has received. Such waits must not be withdrawn, so these two calls raise.
                self._operations.raise_if_ending()
                self._operations.raise_if_stopped()
                self._withdraw(self._cancelled[0], is_cancelled=True)
                del self._cancelled[0]

    def _leftover_waits(self) -> frozenset[str]:
        """Return the unreceived waits of earlier attempts that this attempt has not reached."""
        return self._records.unreceived - self._operations.names

    def _withdraw(self, name: str, *, is_cancelled: bool) -> None:
        """Withdraw one wait in the cluster, and forget its record unless the cluster still has the wait."""
        # The function may have reached a leftover wait meanwhile, and then needs it. `taking_out` checks that under a
        # lock, and yields `None` for such a wait. A cancelled wait has always been reached, so it gets no such check.
        still_needed = () if is_cancelled else self._operations.names
        with self._records.taking_out(name, unless_in=still_needed) as record:
            if not record:
                return
            response = self._store.withdraw(record, is_cancelled=is_cancelled)
            # The field `is_reached` is not about this attempt. The cluster sets it when any attempt begins the wait,
            # and clears it on a withdrawal. It stays set if the wait keeps a signal that code has received.
            cluster_kept_wait = response["is_reached"]
            if cluster_kept_wait:
                self._records.note(response)  # Put the record back.
