"""Recognises the inputs that earlier releases have stored for a call, so that their jobs can be resumed.

Up to release 0.11.0, an input also holds the defaults of the function, and at first it had escapes for all non-ASCII
characters. Release 0.9.0 has no exact form for a member of a union, no mark for a dictionary that could be read as
named arguments, and no list of the set fields beside the JSON of a model.
"""

from __future__ import annotations

import json
from typing import Any

from .._base.text import json_text
from .arguments import Parameters, encode
from .decoding import from_json
from .marks import GIVEN, MARK
from .values import TAG, to_json, with_sorted_sets


def is_same_call(stored: bytes, text: str, parameters: Parameters | None) -> bool:
    """Return true if a stored input has the same arguments as ``text``. ``parameters`` is the function's, if known."""

    def arguments(payload: bytes) -> str:
        try:
            return json.dumps((parameters or _ANY_ARGUMENTS).passed(payload))
        except TypeError:  # The arguments fit only a decorator of the function.
            return json.dumps(_ANY_ARGUMENTS.passed(payload))

    try:
        return (found := arguments(stored)) == arguments(text.encode()) or found == arguments(_as_in_0_9(text).encode())
    except (TypeError, ValueError):  # The stored input is not JSON, or this process cannot decode a registered type.
        return False


def _as_in_0_9(text: str) -> str:
    """Return the input of release 0.9.0 for the same arguments."""
    data, ending = json.loads(text), text[len(text.rstrip()) :]
    if isinstance(data, dict) and data.get(TAG) == "call":
        args, kwargs = from_json([data["args"], data["kwargs"]], text.encode())
        plain = encode(args, kwargs) if kwargs else text
    elif ending in ("", MARK + GIVEN):
        plain = encode([from_json(data, text.encode())], {})
    else:
        plain = json_text(to_json(from_json(data, text.encode()))) + ending
    ending = plain[len(plain.rstrip()) :]
    return with_sorted_sets(json_text(json.loads(plain, object_hook=_without_set_fields)) + ending)


def _without_set_fields(data: dict[str, Any]) -> dict[str, Any]:
    is_model = data.get(TAG) == "tenure:model" and isinstance(data["value"], dict)
    return {**data, "value": [*data["value"]]} if is_model else data


_ANY_ARGUMENTS = Parameters(lambda *args, **kwargs: None)
