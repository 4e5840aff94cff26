"""The children of a step: the tasks that ``call`` and ``map`` submit, and their outcomes.

Suppose that a function maps ``pack`` over 1,000 items, and its attempt ends after it has submitted 600 children. The
next attempt comes to the same step, and builds the same list of *calls*, each a task function with its arguments.
``Children.submit`` reads the stored children from the ``Store``, and submits only the other 400. ``outcomes`` and
``result`` later return what the children have produced.

The calls may have another order in each attempt, so children are matched by their inputs. For each stored child,
``call_indexes_of`` returns the index of its call in the list of calls, or ``None`` if no call matches.
In that case the code has changed, and the task pauses by raising ``Suspended`` with a reason.

A ``Record`` is a step as the cluster stores it. Its field ``children`` only summarises the children, for example as
``{"total": 1000, "submitted": 600, …}``, and ``Store.children(record)`` reads them. A child's *position* is its index
in the order of submission, which may differ from the index of its call.

In a replay, a step may continue the *former children*, which the replayed task has submitted. They are matched in the
same way. The cluster refuses the step if that leaves out a former child with finished work, and the task then pauses.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any

from .._base.text import printable
from .._calls.options import TaskOptions, given
from .._calls.results import typed_result
from .._forms.annotations import returned_by
from .._forms.fields import check_options, decoded, result_of
from .._submission.functions import function_of
from ..errors import Mistake, TaskFailed
from ..steps.errors import ChildFailed, Suspended
from ..tasks import Call
from .inputs import call_indexes_of, in_fixed_order
from .records import ANNOTATION, NewChild, Record, Store, as_type, checked, has_ended, reading

#: The status of a child, as a node describes it.
Child = Mapping[str, Any]


class Children:
    """The children of one step. The arguments ``kind`` and ``inputs`` follow the two forms of ``map``.

    Either ``kind`` is a task function or a task type, and there is one child for each item of ``inputs``. Or ``inputs``
    is ``None``, and ``kind`` is the list of calls.
    """

    def __init__(self, store: Store, name: str, kind: Any, inputs: Any) -> None:
        self._store = store
        self._name = name
        self._calls = _calls_of(kind, inputs)
        self._is_set = isinstance(kind if inputs is None else inputs, (set, frozenset))

    def submit(
        self,
        record: Record | None,
        former: Mapping[str, Any] | None,
        undo: Call[Any] | None,
        options: Mapping[str, Any],
    ) -> Record:
        """Submit the children that the record of earlier attempts lacks, and return the new record.

        ``record`` is the stored step, if an earlier attempt has begun it. ``former`` names the job with the former
        children, if the step continues any.
        """
        check_options(options, TaskOptions)
        if options.get("keep") is not None:
            raise Mistake(f"the step `{self._name}` cannot have `keep`: a child stays as long as its parent")

        # A stored step must have the same number of children. It is complete if all of them are submitted.
        if record and (total := record["children"]["total"]) != len(self._calls):
            raise self._pause_for_difference(f"{total} children, and the code now gives {len(self._calls)}")
        if record and (has_ended(record) or record["children"]["submitted"] == len(self._calls)):
            return record

        # Find the calls that have no child yet. The idempotency key of a child includes its position, so a set needs
        # the same order in each attempt.
        calls = in_fixed_order(self._calls) if self._is_set else self._calls
        submitted_indexes = set(self._call_indexes(list(self._store.children(record)), calls) if record else ())
        missing = [call for call_index, call in enumerate(calls) if call_index not in submitted_indexes]

        # Submit them after the existing children. `checked` makes sure that `undo` is a call.
        undo = None if undo is None else checked(undo, "`undo`")
        new = self._continuing(missing, former, len(submitted_indexes)) if former else [*map(NewChild, missing)]
        return self._store.add_children(self._name, new, len(submitted_indexes), undo, given(options))

    def _continuing(self, calls: Sequence[Call[Any]], former: Mapping[str, Any], submitted: int) -> list[NewChild]:
        """Give each call that matches a former child the position of that child. The other calls fill the gaps.

        For example, the former children ``a, b, c`` and the calls ``c, x, a`` give the order ``a, x, c``. The first
        ``submitted`` positions are taken already.
        """
        # The store lists the children of a step, so the former children are wrapped in a record.
        former_step = {"name": self._name, "is_reached": False, "children": former}
        children = list(islice(self._store.children(former_step), submitted, submitted + len(calls)))
        # Each former child's position goes to its matching call, or else to the next call without a match.
        call_indexes = call_indexes_of(children, calls)
        taken = set(call_indexes)
        unmatched = (NewChild(call) for call_index, call in enumerate(calls) if call_index not in taken)
        new = [
            next(unmatched) if call_index is None else NewChild(calls[call_index], former_child)
            for call_index, former_child in zip(call_indexes, children)
        ]
        return [*new, *unmatched]

    def outcomes(self, record: Record) -> list[Any]:
        """Return for each input the outcome of its own child."""
        # If a step has a single child, its record includes that child as `only`, which saves a request. But that copy
        # may lack the input, which the matching needs. Clearing it makes the store read the child from the cluster.
        if "only" in record.get("children", ()):
            record = {**record, "children": {**record["children"], "only": None}}
        children = list(self._store.children(record))
        by_index = dict(zip(self._call_indexes(children, self._calls), children))
        return [
            _child_outcome(self._name, by_index[call_index], call.kind) for call_index, call in enumerate(self._calls)
        ]

    def result(self, record: Record) -> Any:
        """Return the result of the only child.

        The name of the step identifies the child, so its input may differ between attempts, for example if it contains
        the current time.
        """
        (child,), (call,) = self._store.children(record), self._calls
        outcome = _child_outcome(self._name, child, call.kind)
        if isinstance(outcome, ChildFailed):
            raise outcome
        return outcome

    def _call_indexes(self, children: Sequence[Child], calls: Sequence[Call[Any]]) -> list[int | None]:
        """Return the position of the call of each child. The task pauses if a child has none."""
        call_indexes = call_indexes_of(children, calls)
        if None in call_indexes:
            unmatched = children[call_indexes.index(None)]
            raise self._pause_for_difference(f"a child that the code no longer gives: {_shown(unmatched)}")
        return call_indexes

    def _pause_for_difference(self, difference: str) -> Suspended:
        remedy = "give it the same inputs in each attempt, or put the change behind `patched`"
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
    """Return the result of a finished child, or a ``ChildFailed`` if it has none."""
    subject = f"the result of {view['id']} in the step `{name}`"
    # A child that was given by the name of its task type may have no function, and then no annotation of its result.
    function = function_of(kind)
    # `reading` pauses the task if the result cannot be decoded, and `as_type` if it does not fit the annotation.
    try:
        with reading(name, subject):
            value = result_of(view)
    except TaskFailed as failure:
        return ChildFailed(failure, step=name)
    if function:
        with suppress(ValueError):  # `as_type` below reports a wrong type with its cause.
            value = typed_result(function, value)
    return as_type(name, subject, value, returned_by(kind), ANNOTATION)


#: The length of an input in a message, in bytes.
SHOWN_MAX = 200
