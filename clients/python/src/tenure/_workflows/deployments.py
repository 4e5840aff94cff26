"""The steps that a deployment has added in front of stored steps of an ``async`` function.

Suppose that two branches each run a step, and append its value to a shared list. The step ``quote`` of the first branch
ends first. A deployment then adds a step ``check`` in front of ``quote``. In the next attempt, ``check`` has to run,
while the stored outcome of the second branch is available immediately. So the second branch would overtake ``quote``,
and the list would get another order.

The sequencer (``sequencer.py``), which passes outcomes to the function, therefore holds such outcomes back until the
added step has returned. Later attempts must do the same, although they find the added step stored like any other. So
the attempt first stores a *marker* step. The markers divide the steps of a task into *generations*: the generation of a
step is the number of markers that were stored before it. So ``check`` has a later generation than ``quote``, which
shows that it was added. A step that is not stored yet is later than all generations.

None of this applies to an attempt that resumes from a checkpoint, because that skips stored steps without a deployment.

A ``Record`` is a stored step. Its ``number`` is its position in the order in which the steps were stored. Its *end
number* (``end_order``, or ``Records.orders`` by name) is its position in the order in which they ended. A stored step
is *unreached* if this attempt has not come to it yet. An *open operation* is a step or a wait that the function awaits.
"""

from __future__ import annotations

import threading
from collections.abc import Collection
from math import inf
from typing import TYPE_CHECKING

from .._forms.fields import date_of
from .records import MARKER, Record, Records, Store

if TYPE_CHECKING:
    from .operations import Operation


class Deployments:
    """Distinguishes added steps from stored ones. ``reached`` has the names that the attempt has used so far."""

    def __init__(self, store: Store, records: Records, reached: Collection[str]) -> None:
        self._store = store
        self._records = records
        self._reached = reached
        self._lock = threading.Lock()
        #: True if added steps are about to run, so that a marker must be stored before any new work.
        self.must_record_code_change = False

    def skipped_by(self, name: str) -> Record | None:
        """Return a stored step that this finished step would overtake if it returned its outcome immediately.

        Such a step ran concurrently with it and ended earlier, but the attempt has not reached it. Steps of older
        generations do not count, because an added step is meant to come before them.
        """
        if self._records.has_checkpoint:
            return None
        record, end_number = self._records[name], self._records.orders.get(name, inf)
        for skipped in self._records.unreached(self._reached, before=end_number):
            if self._generation(skipped) >= self._generation(record) and _overlap(skipped, record):
                return skipped
        return None

    def added_since(self, skipped: Record, operations: Collection[Operation]) -> list[Operation]:
        """Return the open operations that were added after the skipped step was stored, and so may lead to it.

        Sleeps and waits for signals do not count, since they may take a year.
        """
        generation = self._generation(skipped)
        records = ((it, self._records.get(it.name)) for it in operations)
        return [
            operation
            for operation, record in records
            if (record["kind"] if record else operation.kind) not in ("sleep", "signal")
            and self._generation(record) > generation
        ]

    def pass_over(self, name: str) -> None:
        """Stop expecting the unreached steps that ended before this one, unless their generation is older.

        The sequencer calls this when the step returns its outcome.
        """
        generation, end_number = self._generation(self._records[name]), self._records.orders[name]
        unreached = self._records.unreached(self._reached, before=end_number)
        self._records.stop_expecting({it["name"] for it in unreached if self._generation(it) >= generation})

    def precedes_stored_steps(self, operations: Collection[Operation]) -> bool:
        """Return true if the new work of these open operations comes before stored steps, and has no marker yet."""
        if self._records.has_checkpoint:
            return False
        # `ordered_by` is the name of the step whose outcome an operation returns, or None if it returns a handle.
        stored_names = (it.ordered_by for it in operations if it.ordered_by and self._records.get(it.ordered_by))
        last = self._records.last_before(marker=None)  # The step that earlier attempts have begun last.
        # The stored steps that still lie ahead: those that an open step would overtake, and the last one to begin.
        last_if_unreached = last if last and last["name"] not in self._reached else None
        unreached = [*map(self.skipped_by, stored_names), last_if_unreached]
        # If such a step is of the newest generation, no marker separates it from the new work yet.
        lacks_marker = any(it and self._generation(it) == len(self._records.markers) for it in unreached)
        # Steps that ended before cluster version 10 have no end numbers, so there is no order to keep.
        return lacks_marker and self._records.has_end_numbers

    def record_code_change(self) -> None:
        """Store a marker, by which later attempts recognise the following steps as added. This blocks."""
        with self._lock:
            if self.must_record_code_change:
                name = f"{MARKER}{len(self._records.markers) + 1})"
                self._records.note(self._store.save(name, {"output": "true", "is_patch": True}))
                self.must_record_code_change = False

    def _generation(self, record: Record | None) -> float:
        """Return the number of markers that were stored before a step. It is infinite for a step without a record."""
        return inf if record is None else sum(it["number"] < record["number"] for it in self._records.markers)


def began_since(record: Record, ended: Record) -> bool:
    """Return true if the cluster knows that a step has begun at or after the end of another."""
    start, end = date_of(record.get("began_at")), date_of(ended.get("ended_at"))
    return start is not None and end is not None and start >= end


def _overlap(earlier: Record, later: Record) -> bool:
    """Return true if the step ``later`` had begun before the step ``earlier`` ended.

    A step that ended before cluster version 10 has no ``end_order``, and overlaps with nothing.
    """
    return bool(earlier.get("end_order")) and (later["number"] < earlier["number"] or not began_since(later, earlier))
