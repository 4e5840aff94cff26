"""The waits for signals that the function no longer awaits, because it has cancelled them or they were removed.

Suppose that a branch waits for the signal ``item``, and the function cancels that branch, or a deployment removes it.
The wait stays open in the cluster, and would take a signal that a later wait expects. So the attempt *withdraws* it
before any new work, and before it sleeps, restarts or returns. A signal that the wait has taken returns to its place in
the queue. If the function reaches the wait after all, the wait begins again and takes the same signal.

A wait is abandoned in one of two ways:

* This attempt has reached the wait, and the function has then *cancelled* it. ``_cancelled`` lists these waits.
* An earlier attempt began the wait, and this attempt has not reached it. That matters only if the wait is *unreceived*:
  it is still open, or it has taken a signal that no attempt can have seen yet. ``records.unreceived`` lists such waits.

``noting`` and ``note_cancelled`` collect the cancelled waits, and ``withdraw`` withdraws both kinds.

A wait is a step, and its *record* is that step as the cluster has stored it. ``records`` is the attempt's copy of all
records, and ``store`` sends requests about them. ``operations.names`` has the steps that this attempt has reached.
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
        # A withdrawal in flight, during which the lock is held, counts too. Otherwise the function could begin the same
        # wait again, and that request could reach the cluster before the withdrawal.
        return bool(self._cancelled or self._unreached_waits() or self._lock.locked())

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
        # Whether a wait can be withdrawn depends on the cluster version:
        # * Since version 11, the record says so in `can_withdraw`.
        # * Version 10 has no such request, but `cluster.py` imitates it for a wait whose record lists, in the field
        #   `of`, the events that can end it. `has_end_numbers` shows that the cluster has reached that version.
        # * Older clusters allow no withdrawal.
        if record and (record.get("can_withdraw") or (record.get("of") and self._records.has_end_numbers)):
            self._cancelled.append(name)

    def withdraw(self) -> None:
        """Withdraw all abandoned waits. This blocks, and each attempt can repeat it."""
        # First the waits that this attempt has cancelled, and then the unreceived waits that it has not reached.
        self.withdraw_cancelled()
        with self._lock:
            for name in sorted(self._unreached_waits()):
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

    def _unreached_waits(self) -> frozenset[str]:
        """Return the unreceived waits of earlier attempts that this attempt has not reached."""
        return self._records.unreceived - self._operations.names

    def _was_received(self, name: str) -> bool:
        """Return true if an earlier attempt has used the signal of this cancelled wait, so that it must not be freed.

        Suppose that an attempt received the signal ``item``, and then ran the step ``ship``. After a deployment, the
        new code cancels that wait and never comes to ``ship``. Withdrawing the wait would deliver the item twice.

        The evidence is a step like ``ship``: it began after the end of the wait, and this attempt has left it out.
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
