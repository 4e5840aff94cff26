"""Recognises a call in the encodings of all releases, so that a job or a workflow can be resumed after an upgrade."""

from __future__ import annotations

import json
from collections.abc import Hashable

from .arguments import Parameters
from .decoding import from_json
from .released.forms import WithLosses
from .released.inputs import Header, is_named_call


def identity(payload: bytes, header: Header | None, parameters: Parameters | None) -> Hashable:
    """Return a key that is equal for the inputs that different releases write for one call.

    It ignores the types that plain JSON loses, and the order of dictionaries. ``parameters`` is the function's, if the
    call has one.
    """
    try:
        value = parameters.passed(payload, header) if parameters else from_json(json.loads(payload or b"null"), payload)
        return json.dumps(WithLosses().encode(value), sort_keys=True)
    except (TypeError, ValueError, RecursionError):  # The input is not JSON, or this process cannot decode it.
        return payload


def same_call(stored: bytes, header: Header | None, text: str, parameters: Parameters | None) -> bool:
    """Return true if an earlier release has stored this input for the call whose input is ``text``."""
    if is_named_call(stored):
        return stored == text.encode()
    return identity(stored, header, parameters) == identity(text.encode(), None, parameters)
