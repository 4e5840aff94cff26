"""Builds the request for an undo task, which reverses a side effect of an attempt or of a step.

For example, a task that reserves a room registers the call that frees it again. The *description* (``new``) is the JSON
object that defines that task for the cluster.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from types import MappingProxyType
from typing import Any

from ..errors import Mistake
from ..tasks import Call
from .describe import describe, sent_fields


def describe_undo(call: Call[Any], options: Mapping[str, Any] = MappingProxyType({})) -> dict[str, Any]:
    """Return the description of an undo task. Raises ``Mistake`` if its decorator sets an option that it cannot have.

    The cluster refuses such an option, too, but only this function knows where it comes from.
    """
    new, explicit = describe(call, options=options, way="undo"), sent_fields(options)
    if names := ", ".join(name for name in new if name.startswith(_NOT_FOR_UNDO) and name not in explicit):
        remedy = "call its function from another task function that lacks these options"
        raise Mistake(f"`{new['kind']}` cannot be an undo task with the {names} of its decorator; {remedy}")
    return new


def record_undo(call: Call[Any], options: Mapping[str, Any], send: Callable[[dict[str, Any]], object]) -> None:
    """Send the undo task of an attempt."""
    send({"task": describe_undo(call, options)})


#: The beginnings of the fields that an undo task cannot have.
_NOT_FOR_UNDO = ("start_", "deadline_", "limits", "one_per", "survive_outage")
