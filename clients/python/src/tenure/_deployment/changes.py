"""Tells whether a deployment changes a schedule.

The cluster shows neither the input of a schedule nor the values of its headers, so a node makes the comparison.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._http import Transport, escape


def is_unchanged(http: Transport, name: str, new: Mapping[str, Any]) -> bool:
    """Return true if a node confirms that a schedule has this definition."""
    response = http.send("PUT", f"/v1/schedules/{escape(name)}", {**new, "compare_only": True}, repeatable=True)
    return bool(response.json()["is_unchanged"])
