"""Matches the inputs that an attempt gives to a step with the children that the step has already submitted.

For example, one attempt may pass ``tea, cups``, and the next one ``cups, tea``. Each input still gets the outcome of
its own child: a child belongs to one input with the same task type and arguments, at any position. Equal inputs get
their children in the order of the submission.

``call_indexes_of`` does the matching, and returns each child's index in the list of this attempt's calls. In
the example, the children ``tea`` and ``cups`` get the indexes 1 and 0. The function first compares the encoded inputs
byte by byte. If that leaves a child unmatched, it compares their arguments, since an earlier release may have encoded
them.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterable, Mapping, Sequence
from typing import Any

from .._forms.fields import decoded
from .._forms.identity import identity
from .._forms.released.forms import sort_key
from .._forms.released.inputs import Header, header_in
from .._submission.describe import resolve
from .._submission.functions import function_of
from ..tasks import Call


def in_fixed_order(calls: Iterable[Call[Any]]) -> list[Call[Any]]:
    """Return the calls in an order that is the same in every process."""

    def key(call: Call[Any]) -> tuple[str, str, bytes]:
        kind, payload = _as_submitted(call)
        return kind, sort_key(*call._by_position()), payload

    return sorted(calls, key=key)


def call_indexes_of(children: Sequence[Mapping[str, Any]], calls: Sequence[Call[Any]]) -> list[int | None]:
    """Return the position of the call of each stored child, or ``None``."""
    # `stored` and `given` list the pairs of task type and encoded input, for the children and for the calls.
    stored = [(child["kind"], decoded(child, "input")) for child in children]
    given = [*map(_as_submitted, calls)]
    if None not in (call_indexes := _call_indexes(stored, given)):
        return call_indexes

    functions = {kind: function_of(call.kind) for (kind, _), call in zip(given, calls)}

    def key(kind: str, payload: bytes, header: Header | None = None) -> Hashable:
        function = functions.get(kind)
        return kind, identity(payload, header, function._parameters if function else None)

    headers = (header_in(child.get("headers", {}), child["kind"]) for child in children)
    return _call_indexes((key(*it, header) for it, header in zip(stored, headers)), [key(*it) for it in given])


def _as_submitted(call: Call[Any]) -> tuple[str, bytes]:
    """Return the task type and the input of the child for a call."""
    new, _ = resolve(call)
    return new["kind"], new["payload_text"].encode()


def _call_indexes(stored: Iterable[Hashable], given: Sequence[Hashable]) -> list[int | None]:
    """Return for each stored key the position of an equal given key, or ``None``. Each position is used once."""
    # The unused positions of each key, in descending order, so that `pop` returns the first one.
    free: dict[Hashable, list[int]] = {}
    for call_index in reversed(range(len(given))):
        free.setdefault(given[call_index], []).append(call_index)
    return [free[key].pop() if free.get(key) else None for key in stored]
