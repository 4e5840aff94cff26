"""The inputs that an attempt gives to a step, and the stored children that belong to them.

A child belongs to one input with its kind and its arguments, wherever that input stands. Equal inputs get their
children in the order of the submission.
"""

from __future__ import annotations

import json
from collections.abc import Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from .._calls.describe import resolve
from .._forms.fields import decoded
from .._forms.text import json_text
from .._forms.values import TAG, to_json
from ..tasks import Call, TaskFunction, task_of


def places_of(children: Sequence[Mapping[str, Any]], calls: Sequence[Call[Any]]) -> list[int | None]:
    """Return the position of the call of each stored child, or ``None`` if it has none."""
    stored = [(child["kind"], decoded(child, "input")) for child in children]
    given = [(new["kind"], new["payload_text"].encode()) for new, _ in (resolve(call, ()) for call in calls)]
    # Most inputs have the same bytes in each attempt, and need no decoding.
    if None not in (places := _places(stored, given)):
        return places
    functions = {kind: task_of(call.kind) for (kind, _), call in zip(given, calls)}
    return _places(*([(kind, _meaning(it, functions.get(kind))) for kind, it in side] for side in (stored, given)))


def _places(stored: Iterable[Hashable], given: Sequence[Hashable]) -> list[int | None]:
    free: dict[Hashable, list[int]] = {}
    for place in reversed(range(len(given))):
        free.setdefault(given[place], []).append(place)
    return [free[key].pop() if free.get(key) else None for key in stored]


def _meaning(payload: bytes, function: TaskFunction[Any, Any] | None) -> Hashable:
    """Return a form of an input without the order of keys and sets, and without the way in which it gives arguments."""
    text: str | bytes = payload
    if function is not None:
        # A stored input may not fit the function any more, and a decorator may supply arguments.
        with suppress(Exception):
            args, kwargs = function._arguments(payload)
            text = json_text(to_json(function._parameters._signature.bind_partial(*args, **kwargs).arguments))
    try:
        return json.dumps(json.loads(text, object_hook=_sorted))
    except ValueError:
        return payload


def _sorted(data: dict[str, Any]) -> dict[str, Any]:
    if data.get(TAG) in ("set", "frozenset", "dict"):
        data["value"].sort(key=json.dumps)
    return dict(sorted(data.items()))
