"""The stored steps of a task, and the rules for reading them."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from typing import Any, Protocol

from .._forms.annotations import fitted
from ..errors import Invalid
from ..tasks import Call
from .errors import Suspended

#: A step, as a node describes it.
Record = Mapping[str, Any]


class Store(Protocol):
    """The place of the steps of a task. Each method blocks, and each change returns the step as it is stored."""

    def read(self) -> Iterable[Record]:
        """Return all steps."""

    def add_undo(self, name: str, undo: Call[Any]) -> Record:
        """Record the undo task of a step whose code is about to run."""

    def save(self, name: str, outcome: dict[str, Any]) -> Record:
        """Store the output and the effects of a step's code, or its error."""

    def blame(self, name: str) -> None:
        """Name the step that a replay runs again if the attempt fails now."""

    def wait(self, name: str, kind: str, end: dict[str, Any]) -> Record:
        """Begin a ``sleep`` or the wait for a ``signal``."""

    def add_children(
        self, name: str, calls: Sequence[Call[Any]], submitted: int, undo: Call[Any] | None, options: Mapping[str, Any]
    ) -> Record:
        """Submit the calls that a step with ``submitted`` children lacks."""

    def children(self, record: Record) -> Iterable[Mapping[str, Any]]:
        """Return the status of each child, with its input and headers. After the step's end, outputs are whole."""


def check_kind(record: Record, kind: str) -> None:
    """Pause the task if a step is stored with another kind. An early signal or skip gives way to any step."""
    if record["is_reached"] and record["kind"] != kind:
        raise Suspended(
            record["name"],
            f"the step `{record['name']}` is stored as `{record['kind']}`, and the code uses it as `{kind}`; "
            "give the step in the code another name",
        )


def has_ended(record: Record) -> bool:
    return bool(record["is_reached"] and record["state"] != "pending")


def unless_pending(record: Record) -> Record:
    if record["state"] == "pending":
        raise Suspended(record["name"])
    return record


def checked(call: object, role: str) -> Call[Any]:
    if not isinstance(call, Call):
        raise TypeError(f"{role} must be a call, such as function.with_args(ARGUMENTS), not {call!r}")
    return call


@contextmanager
def reading(name: str, subject: str) -> Iterator[None]:
    """Pause the task if the block cannot decode a stored value."""
    try:
        yield
    except ValueError as error:
        cause = error.__cause__ if isinstance(error, Invalid) else error
        why = f"{subject} cannot be read: {cause}; deploy code that reads it, or cancel the task"
        raise Suspended(name, why) from error


def as_type(name: str, subject: str, value: Any, wanted: Any, source: str) -> Any:
    """Return a stored value as a type, or pause the task. An annotation may be wrong since the first run."""
    try:
        return fitted(value, wanted)
    except ValueError as error:
        remedy = "correct or remove that, and the task goes on with the stored value"
        raise Suspended(name, f"{subject} does not fit {source}: {error}; {remedy}") from error


ANNOTATION = "the return annotation of its function"
