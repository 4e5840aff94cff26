"""Builds the request for an undo task, which reverses a side effect of an attempt or of a step.

For example, a task that reserves a room registers the call that frees it again. The *description* (``new``) is the JSON
object that defines that task for the cluster.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any

from .._compat import is_unknown_field, needs_upgrade
from .._forms.marks import MARK
from ..errors import TenureError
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
    """Send the undo task of an attempt.

    A node before release 0.9.0 accepts only the fields in ``_SHORT_FORM``. For such a node, the other options of the
    decorator are dropped with a warning. Options that the caller has given explicitly are never dropped.
    """
    new = describe_undo(call, options)
    # A call without arguments is sent with an empty input.
    if new["payload_text"].lstrip() in ("null", f"null{MARK}"):
        new["payload_text"] = ""
    try:
        send({"task": new})
    except TenureError as error:
        if not (is_unknown_field(error) or needs_upgrade(error)) or sent_fields(options).keys() - _SHORT_FORM:
            raise
        # An old node has refused the request, so it is sent again in the short form.
        del new["queue"]
        new["payload"] = new.pop("payload_text")
        send(_without(new, sorted(new.keys() - _SHORT_FORM), "the nodes need an upgrade for that"))


def _without(new: Mapping[str, Any], names: list[str], why: str) -> dict[str, Any]:
    if names:
        text = f"the undo task `{new['kind']}` runs without the {', '.join(names)} of its decorator: {why}"
        warnings.warn(text, RuntimeWarning, stacklevel=2)
    return {name: value for name, value in new.items() if name not in names}


#: The beginnings of the fields that an undo task cannot have.
_NOT_FOR_UNDO = ("start_", "deadline_", "limits", "one_per", "survive_outage")

#: The fields that all nodes take for the undo task of an attempt.
_SHORT_FORM = frozenset({"kind", "payload", "headers", "resources"})
