"""Rewrites an input as release 0.9.0 wrote it. A job from that release can only be resumed with the same bytes.

That release has no exact form for a member of a union, no mark for a dictionary that could be read as named arguments,
and no list of the set fields beside the JSON of a model.
"""

from __future__ import annotations

import json
from typing import Any

from .._base.text import json_text
from .arguments import encode
from .decoding import from_json
from .marks import GIVEN, MARK
from .values import TAG, to_json, with_sorted_sets


def as_released(text: str) -> str:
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
