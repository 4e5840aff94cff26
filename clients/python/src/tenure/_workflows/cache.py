"""The cache of ended steps, with which a task that wakes up downloads only the steps that its worker lacks.

Suppose that a workflow has 500 finished steps and sleeps between any two of them. Each new attempt needs all stored
outcomes, so without a cache it would download all 500 again.

Each list of steps comes with a *cursor*, a hash of the ended steps in it. If the next read presents that cursor and
these steps are unchanged, the node leaves them out. After a restart of the task, an operator's change to a step, or a
restore, the hash differs, and the node sends the whole list. So the cache needs no invalidation, and any entry can be
dropped at any time.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from .records import Record


class EndedStep:
    """A step that has ended. Attempts share it, so they must not change its record or its children."""

    __slots__ = ("children", "record", "size")

    def __init__(self, record: Record) -> None:
        self.record = record
        #: Its child tasks with their whole outputs, if reading them took further requests.
        self.children: Sequence[Mapping[str, Any]] | None = None
        self.size = size_of(record)


@dataclass(frozen=True)
class Snapshot:
    """The ended steps of a task that a cursor represents. The default is an empty snapshot."""

    cursor: str = "0"
    ended: Mapping[str, EndedStep] = field(default_factory=dict)

    @property
    def size(self) -> int:
        return TASK_OVERHEAD + sum(step.size for step in self.ended.values())

    def updated(self, cursor: str, records: Iterable[Record]) -> Snapshot:
        """Return a copy of this snapshot in which the records of a partial list replace the steps with their names."""
        ended = dict(self.ended)
        for record in records:
            if record.get("end_order") is None:  # Only a step that has ended has a position in the order of ends.
                ended.pop(record["name"], None)
            else:
                ended[record["name"]] = EndedStep(record)
        return Snapshot(cursor, ended)

    def find(self, record: Record) -> EndedStep | None:
        """Return the entry for a step with children, unless the entry belongs to another run of the step."""
        step = self.ended.get(record["name"])
        is_same = step is not None and _identity_of_run(step.record) == _identity_of_run(record)
        return step if is_same else None


class StepCache:
    """The snapshots of the tasks that a process has run most recently. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: The snapshot of each task with its size, the least recently stored one first.
        self._tasks: dict[str, tuple[Snapshot, int]] = {}
        self._size = 0

    def get(self, task: str) -> Snapshot:
        snapshot, _ = self._tasks.get(task) or (Snapshot(), 0)
        return snapshot

    def put(self, task: str, snapshot: Snapshot) -> None:
        """Replace the snapshot of a task, and evict the oldest ones that no longer fit."""
        size = snapshot.size
        with self._lock:
            self._remove(task)
            if snapshot.ended and size <= SIZE_MAX:
                self._tasks[task] = snapshot, size
                self._size += size
            while self._size > SIZE_MAX:
                self._remove(next(iter(self._tasks)))

    def put_children(
        self, task: str, snapshot: Snapshot, record: Record, children: Sequence[Mapping[str, Any]]
    ) -> None:
        """Add the children of a step to a snapshot, unless the task would then crowd out most others."""
        step = snapshot.find(record)
        if step is not None and step.children is None and snapshot.size + (size := size_of(children)) <= SIZE_MAX // 2:
            step.children = children
            step.size += size
            self.put(task, snapshot)

    def forget(self, task: str) -> None:
        with self._lock:
            self._remove(task)

    def _remove(self, task: str) -> None:
        if entry := self._tasks.pop(task, None):
            self._size -= entry[1]


def size_of(data: object) -> int:
    """Return an estimate of the memory of parsed JSON, in bytes."""
    if isinstance(data, str):
        return ITEM_OVERHEAD + len(data) * (1 if data.isascii() else 4)
    if isinstance(data, dict):
        return ITEM_OVERHEAD + sum(map(size_of, data.values()))
    return ITEM_OVERHEAD + (sum(map(size_of, data)) if isinstance(data, list) else 0)


def _identity_of_run(record: Record) -> tuple[object, object]:
    """Return the fields that differ between two runs of a step: its end number, and the job of its children."""
    return record.get("end_order"), (record.get("children") or {}).get("job_id")


#: The size of the cache of a process, in bytes. The values of one task have at most 4 MiB.
SIZE_MAX = 64 * 1024 * 1024

#: The estimated memory in bytes of one JSON value apart from its characters, and of one task's entry.
ITEM_OVERHEAD = 100
TASK_OVERHEAD = 1000
