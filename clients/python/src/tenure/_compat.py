"""Facts for which released nodes and workers have no field, so they are inferred from a message or a number."""

from __future__ import annotations

import re
from typing import Any

from .errors import _UNKNOWN_PATH, TenureError


def is_cluster_full(error: TenureError) -> bool:
    """Return true if the cluster has reached its quota. A draining task type has the same error code."""
    return error.code == "quota" and "the cluster is full" in str(error)


def is_out_of_steps(error: TenureError) -> bool:
    """Return true if a task has the largest number of steps. The other limits of steps have the same code."""
    return re.search(r"at most \d+ steps", error.message) is not None


def is_unknown_field(error: TenureError) -> bool:
    """Return true if a node does not know a field of the request."""
    return "unknown field" in error.message


def is_unknown_parameter(error: TenureError) -> bool:
    """Return true if a node does not know a parameter in the query."""
    return "unknown parameter" in error.message


def needs_upgrade(error: TenureError) -> bool:
    """Return true if the cluster or the node is too old for a request."""
    return error.message.startswith(("this needs cluster version ", _UNKNOWN_PATH))


def is_crash(message: object) -> bool:
    """Return true if an attempt has failed with this message because its process ended."""
    return str(message).startswith(CRASH)


def was_paused(polled: dict[str, Any]) -> bool:
    """Return true if a task has paused before this attempt. Before release 0.10.0, a gap in its attempts shows that."""
    if "was_paused" in polled:
        return bool(polled["was_paused"])
    previous: int = (polled.get("previous") or {}).get("number", 0)
    return int(polled["attempt"].rpartition("#")[2]) > previous + 1


#: The beginning of the message of an attempt whose process has ended.
CRASH = "its process "
