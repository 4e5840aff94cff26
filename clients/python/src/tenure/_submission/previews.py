"""Asks a node what a replay or a rerun would do, without doing it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._http import Transport
from ..errors import Invalid


def preview(http: Transport, path: str, body: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the response to the preview of a request. It is empty if the node is too old for previews."""
    try:
        found: Mapping[str, Any] = http.send("POST", path, {**body, "preview": True}, repeatable=True).json()
    except Invalid:
        return {}  # If the request is invalid for another reason, the request itself reports that.
    return found
