"""The children of a step: the tasks that ``call`` and ``map`` submit, and their outcomes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from .._calls.options import TaskOptions, given
from .._forms.annotations import returned_by
from .._forms.fields import check_options, result_of
from ..errors import TaskFailed
from ..tasks import Call
from ._records import ANNOTATION, Record, Store, as_type, checked, has_ended, reading, unless_pending
from .errors import ChildFailed, Suspended


def join(
    store: Store,
    name: str,
    record: Record | None,
    kind: Any,
    inputs: Any,
    undo: Call[Any] | None,
    options: Mapping[str, Any],
) -> list[Any]:
    """Submit the children that a step lacks, and return the outcomes of all."""
    check_options(options, TaskOptions)
    calls = _calls_of(kind, inputs)
    submitted, total = (record["children"]["submitted"], record["children"]["total"]) if record else (0, len(calls))
    if record is None or (not has_ended(record) and submitted < total):
        if total != len(calls):
            why = f"the step `{name}` has begun with {total} children, and the code now gives {len(calls)}"
            raise Suspended(name, f"{why}; give it the same ones in each attempt, or cancel the task")
        undo = None if undo is None else checked(undo, "`undo`")
        record = store.add_children(name, calls, submitted, undo, given(options))
    views = store.children(unless_pending(record))
    kinds = [call.kind for call in calls] if len(calls) == total else [None] * total
    return [_child_outcome(name, view, kind) for view, kind in zip(views, kinds)]


def only(name: str, outcomes: list[Any]) -> Any:
    """Return the result of the child of a ``call``."""
    if len(outcomes) != 1:
        why = f"the step `{name}` has {len(outcomes)} children, and `call` expects one; give it another name"
        raise Suspended(name, why)
    if isinstance(outcomes[0], ChildFailed):
        raise outcomes[0]
    return outcomes[0]


def _calls_of(kind: Any, inputs: Any) -> list[Call[Any]]:
    items = kind if inputs is None else inputs
    if isinstance(items, (set, frozenset)):
        raise TypeError("a set has another order in each attempt; give `map` sorted(…)")
    if isinstance(items, (str, bytes, Mapping)) or not isinstance(items, Iterable):
        raise TypeError(
            f"`map` takes a function and a list of inputs, or a list of calls, not `{type(items).__name__}`"
        )
    return [checked(item, "a child") if inputs is None else Call(kind, [item]) for item in items]


def _child_outcome(name: str, view: Mapping[str, Any], kind: object) -> Any:
    subject = f"the result of {view['id']} in the step `{name}`"
    try:
        with reading(name, subject):
            value = result_of(view)
    except TaskFailed as failure:
        return ChildFailed(failure, step=name)
    return as_type(name, subject, value, returned_by(kind), ANNOTATION)
