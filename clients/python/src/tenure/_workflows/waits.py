"""Builds the request fields that begin a workflow's wait, and reads the outcome from the wait's stored record.

The *sources* of a wait are the signals and steps that can end it, and its *winner* is the source that has ended it.

For example, a workflow may wait for the first of the signal ``approved`` and the timer ``deadline``. The request and
the record list both sources in the field ``of``. Raising ``Suspended`` with an empty step name and a reason pauses the
task until an operator or a deployment has removed the cause.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from datetime import datetime, timedelta
from typing import Any

from .._forms.fields import decoded, millis, moment, value_of
from ..errors import Mistake
from ..steps.errors import Suspended
from .records import Record, as_type, check_name, has_ended, reading


def end_fields(end: float | timedelta | datetime | None) -> dict[str, Any]:
    """Return the fields for the end of a wait. A duration that was computed from a past date counts as zero."""
    if isinstance(end, datetime):
        return {"until": moment("until", end)["until_at"]}
    seconds = end.total_seconds() if isinstance(end, timedelta) else end
    return {} if seconds is None else {"timeout_ms": millis(max(seconds, 0))}


def source_fields(name: str, sources: Sequence[str], types: Mapping[str, Any]) -> dict[str, Any]:
    """Return the field with the names of the signals and steps that can end a wait."""
    for source in sources:
        check_name(source)
    # The set is larger than `sources` only if they all differ from each other and from `name`.
    if not 0 < len(sources) <= SOURCES_MAX or len({name, *sources}) <= len(sources):
        raise Mistake(f"the wait `{name}` needs 1 to {SOURCES_MAX} distinct names other than its own, not {sources}")
    if unknown := types.keys() - set(sources):
        raise Mistake(f"the wait `{name}` has a type for `{min(unknown)}`, but does not wait for it")
    return {"of": sources}


def has_other_sources(record: Record, fields: Mapping[str, Any]) -> bool:
    """Return true if an open wait has sources, and the code gives it others."""
    stored, given = record.get("of"), fields.get("of")
    return bool(stored and given and not has_ended(record) and [*stored] != [*given])


def winner_of(record: Record, sources: Collection[str]) -> str | None:
    """Return the source that has ended a wait, or ``None`` after a timeout. An unknown one pauses the task."""
    if record["state"] == "elapsed":
        return None
    name = record["name"]
    winner: str = record.get("winner") or name
    if winner not in sources:
        command = f"`tenure task resume TASK --step {name} --rerun`"
        remedy = f"name it again, or, if no finished step follows the wait, repeat the wait with {command}"
        raise Suspended("", f"`{winner}` has ended the wait `{name}`, and the code does not name it; {remedy}")
    return winner


def signal_value(record: Record, wanted: Any) -> Any:
    """Return the value of the signal that has ended a wait, as the ``wanted`` type, or pause the task."""
    name = record["name"]
    signal = record.get("winner") or name
    subject, remedy = f"the signal `{signal}`", f"replace it with `tenure task signal TASK {signal} VALUE`"
    # `reading` pauses the task if the value cannot be decoded, and `as_type` does so if it has the wrong type.
    with reading(name, subject, remedy):
        value = value_of(decoded(record, "output"))
    return as_type(name, subject, value, wanted, "its `type`", remedy)


#: The maximum number of sources of a wait.
SOURCES_MAX = 64
