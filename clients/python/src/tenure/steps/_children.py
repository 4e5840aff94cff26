"""The children of a step: the tasks that ``call`` and ``map`` submit, and their outcomes."""

from __future__ import annotations

import logging
import warnings
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from .._calls.options import TaskOptions, given
from .._forms.annotations import returned_by
from .._forms.fields import check_options, decoded, result_of
from .._forms.results import retyped
from .._forms.text import printable
from ..errors import TaskFailed
from ..tasks import Call
from ._inputs import in_fixed_order, places_of
from ._records import ANNOTATION, Record, Store, as_type, checked, has_ended, reading, unless_pending
from .errors import ChildFailed, Suspended

#: The status of a child, as a node describes it.
Child = Mapping[str, Any]


class Children:
    """A step with children. ``record`` is what earlier attempts have stored of it."""

    def __init__(self, store: Store, name: str, record: Record | None) -> None:
        self._store = store
        self._name = name
        self._record = record

    def map(self, kind: Any, inputs: Any, undo: Call[Any] | None, options: Mapping[str, Any]) -> list[Any]:
        """Return for each input the outcome of its own child."""
        calls = _calls_of(kind, inputs)
        # The once key of a child has its position.
        is_set = isinstance(kind if inputs is None else inputs, (set, frozenset))
        children = self._join(in_fixed_order(calls) if is_set else calls, undo, options)
        by_place = dict(zip(self._places(children, calls), children))
        return [_child_outcome(self._name, by_place[place], call.kind) for place, call in enumerate(calls)]

    def call(self, call: Call[Any], undo: Call[Any] | None, options: Mapping[str, Any]) -> Any:
        """Return the result of one child. The name identifies it, so its input may have the current time."""
        (child,) = self._join([checked(call, "a child")], undo, options)
        if places_of([child], [call]) == [None]:
            text = "the step `%s` returns the outcome of %s, although the code now gives another child"
            logging.getLogger("tenure").warning(text, self._name, _shown(child))
        outcome = _child_outcome(self._name, child, call.kind)
        if isinstance(outcome, ChildFailed):
            raise outcome
        return outcome

    def _join(self, calls: list[Call[Any]], undo: Call[Any] | None, options: Mapping[str, Any]) -> list[Child]:
        """Submit the children that the step lacks, and return all when they have ended."""
        check_options(options, TaskOptions)
        if options.get("keep") is not None:
            warnings.warn("`keep` has no effect: a child stays as long as its parent", RuntimeWarning, stacklevel=2)
        record = self._record
        if record and (total := record["children"]["total"]) != len(calls):
            raise self._other_children(f"{total} children, and the code now gives {len(calls)}")
        if record is None or (not has_ended(record) and record["children"]["submitted"] < len(calls)):
            taken = set(self._places(list(self._store.children(record)), calls) if record else ())
            missing = [call for place, call in enumerate(calls) if place not in taken]
            undo = None if undo is None else checked(undo, "`undo`")
            record = self._store.add_children(self._name, missing, len(taken), undo, given(options))
        return list(self._store.children(unless_pending(record)))

    def _places(self, children: Sequence[Child], calls: Sequence[Call[Any]]) -> list[int | None]:
        """Return the position of the call of each child. The task pauses if a child has none."""
        places = places_of(children, calls)
        if None in places:
            raise self._other_children(f"a child that the code no longer gives: {_shown(children[places.index(None)])}")
        return places

    def _other_children(self, difference: str) -> Suspended:
        remedy = "give it the same inputs in each attempt, or cancel the task"
        return Suspended(self._name, f"the step `{self._name}` has begun with {difference}; {remedy}")


def _shown(child: Child) -> str:
    text = printable(decoded(child, "input")[:SHOWN_MAX].decode(errors="replace").rstrip())
    return f"`{child['kind']}` with the input {text}"


def _calls_of(kind: Any, inputs: Any) -> list[Call[Any]]:
    items = kind if inputs is None else inputs
    if isinstance(items, (str, bytes, Mapping)) or not isinstance(items, Iterable):
        raise TypeError(
            f"`map` takes a function and a list of inputs, or a list of calls, not `{type(items).__name__}`"
        )
    return [checked(item, "a child") if inputs is None else Call(kind, [item]) for item in items]


def _child_outcome(name: str, view: Child, kind: object) -> Any:
    subject = f"the result of {view['id']} in the step `{name}`"
    try:
        with reading(name, subject):
            value = result_of(view)
    except TaskFailed as failure:
        return ChildFailed(failure, step=name)
    wanted = returned_by(kind)
    return as_type(name, subject, retyped(value, wanted), wanted, ANNOTATION)


#: The length of an input in a message, in bytes.
SHOWN_MAX = 200
