"""Matches the inputs that an attempt gives to a step with the children that the step has already submitted.

For example, one attempt may pass ``tea, cups``, and the next one ``cups, tea``. Each input still gets the outcome of
its own child: a child belongs to one input with the same task type and arguments, at any position. Equal inputs get
their children in the order of the submission.

``places_of`` does the matching, and returns each child's *place*: its position in the list of this attempt's calls. In
the example, the children ``tea`` and ``cups`` get the places 1 and 0. The function first compares the encoded inputs
byte by byte. If that leaves a child unmatched or could mislead, it decodes the inputs and compares their canonical
forms. Decoding needs the task's ``Header``, which is sent beside its input and holds the names of its arguments.
"""

from __future__ import annotations

import json
from collections.abc import Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from .._base.text import json_text
from .._forms.fields import decoded
from .._forms.header import Header, header_in
from .._forms.values import TAG, to_json, with_sorted_sets, without_set_fields
from .._submission.describe import resolve
from ..tasks import Call, TaskFunction, task_of


def in_fixed_order(calls: Iterable[Call[Any]]) -> list[Call[Any]]:
    """Return the calls in an order that is the same in every process."""
    return sorted(calls, key=lambda call: _as_submitted(call)[0])


def places_of(children: Sequence[Mapping[str, Any]], calls: Sequence[Call[Any]]) -> list[int | None]:
    """Return the position of the call of each stored child, or ``None``."""
    # `stored` and `given` list the pairs of task type and encoded input, for the children and for the calls.
    stored = [(child["kind"], decoded(child, "input")) for child in children]
    given_with_headers = [*map(_as_submitted, calls)]
    given = [kind_and_input for kind_and_input, _ in given_with_headers]
    # The task types of the calls that have a header, which carries the names of their arguments.
    named_kinds = {kind for (kind, _), header in given_with_headers if header}

    # Most inputs have the same bytes in each attempt, and need no decoding. But after a change in the order of the
    # parameters, a call with named arguments may have the bytes of another call. With such calls, equal bytes count
    # only at equal positions.
    can_compare_bytes = not named_kinds or stored == given[: len(stored)]
    if can_compare_bytes and None not in (places := _places(stored, given)):
        return places

    # Decode both sides with the present signature of each task function, and compare the arguments.
    functions = {kind: task_of(call.kind) for (kind, _), call in zip(given, calls)}
    stored_headers = (_stored_header(child, has_named_calls=child["kind"] in named_kinds) for child in children)

    def canonical(inputs: Iterable[tuple[tuple[str, bytes], Header | None]]) -> list[Hashable]:
        return [(kind, _canonical_input(payload, header, functions.get(kind))) for (kind, payload), header in inputs]

    given_headers = (
        header or (_NO_NAMES if task_of(call.kind) else None) for (_, header), call in zip(given_with_headers, calls)
    )
    return _places(canonical(zip(stored, stored_headers)), canonical(zip(given, given_headers)))


def _as_submitted(call: Call[Any]) -> tuple[tuple[str, bytes], Header | None]:
    """Return the task type and the input of the child for a call, and the names of its arguments."""
    new, _ = resolve(call, ())
    return (new["kind"], with_sorted_sets(new["payload_text"]).encode()), header_in(new.get("headers", {}), new["kind"])


def _stored_header(child: Mapping[str, Any], *, has_named_calls: bool) -> Header | None:
    """Return the header that describes the arguments of a child (see ``_forms/header.py``).

    Its argument names are kept only if the code passes named arguments. Its *seal*, the caller's statements about
    the types of the arguments, is always kept, because decoding needs it to find a class that has moved.
    """
    header = header_in(child.get("headers", {}), child["kind"])
    if header is None or has_named_calls:
        return header
    return header._replace(names={}) if header.seal else None


def _places(stored: Iterable[Hashable], given: Sequence[Hashable]) -> list[int | None]:
    """Return for each stored key the position of an equal given key, or ``None``. Each position is used once."""
    # The unused positions of each key, in descending order, so that `pop` returns the first one.
    free: dict[Hashable, list[int]] = {}
    for place in reversed(range(len(given))):
        free.setdefault(given[place], []).append(place)
    return [free[key].pop() if free.get(key) else None for key in stored]


def _canonical_input(payload: bytes, header: Header | None, function: TaskFunction[Any, Any] | None) -> Hashable:
    """Return a canonical form of an input, which ignores the order in dicts and sets, and how arguments are passed."""
    text: str | bytes = payload
    if function is not None:
        # A stored input may not fit the function any more, and a decorator may supply arguments.
        with suppress(Exception):
            args, kwargs = function._arguments(payload, header)
            text = json_text(to_json(function._parameters._signature.bind_partial(*args, **kwargs).arguments))
    try:
        return json.dumps(json.loads(text, object_hook=_with_sorted_members))
    except ValueError:
        return payload


def _with_sorted_members(data: dict[str, Any]) -> dict[str, Any]:
    # The encoding writes a set, or a dict that JSON cannot represent, as an object with its type in `TAG` and its items
    # in `value`.
    if data.get(TAG) in ("set", "frozenset", "dict"):
        data["value"].sort(key=json.dumps)
    # Release 0.9.0 has stored some models as if all their fields were set.
    return dict(sorted(without_set_fields(data).items()))


#: The header for a call of a function without named arguments. A dictionary without marks is then one argument.
_NO_NAMES = Header(names={}, seal="")
