"""Failures that released nodes and workers distinguish only by their text."""

from __future__ import annotations

import re

from .errors import _UNKNOWN_PATH, TenureError


def is_cluster_full(error: TenureError) -> bool:
    """Return true if the cluster has reached its quota. A draining kind has the same code."""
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


#: The beginning of the message of an attempt whose process has ended.
CRASH = "its process "
