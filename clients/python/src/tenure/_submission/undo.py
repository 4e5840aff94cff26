"""Builds the request for an undo task, which reverses a side effect of an attempt or of a step.

For example, a task that reserves a room registers the call that frees it again. The *description* (``new``) is the JSON
object that defines that task for the cluster.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any

from .._forms.marks import MARK
from ..tasks import Call
from .describe import describe, sent_fields


def describe_undo(call: Call[Any], options: Mapping[str, Any] = MappingProxyType({})) -> dict[str, Any]:
    """Return the description of an undo task.

    The function's decorator also serves other calls, so it may set options that an undo task cannot have. These are
    dropped with a warning.
    """
    new, explicit = describe(call, options=options, way="undo"), sent_fields(options)
    unsupported = [name for name in new if name.startswith(_NOT_FOR_UNDO) and name not in explicit]
    return _without(new, unsupported, "undo tasks do not support these options")


def record_undo(call: Call[Any], options: Mapping[str, Any], send: Callable[[dict[str, Any]], object]) -> None:
    """Send the undo task of an attempt."""
    new = describe_undo(call, options)
    # A call without arguments is sent with an empty input.
    if new["payload_text"].lstrip() in ("null", f"null{MARK}"):
        new["payload_text"] = ""
    send({"task": new})


def _without(new: Mapping[str, Any], names: list[str], why: str) -> dict[str, Any]:
    if names:
        text = f"the undo task `{new['kind']}` runs without the {', '.join(names)} of its decorator: {why}"
        warnings.warn(text, RuntimeWarning, stacklevel=2)
    return {name: value for name, value in new.items() if name not in names}


#: The beginnings of the fields that an undo task cannot have.
_NOT_FOR_UNDO = ("start_", "deadline_", "limits", "one_per", "survive_outage")
