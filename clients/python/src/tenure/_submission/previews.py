"""Asks a node what a replay or a rerun would do, without doing it."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._http import Transport


def preview(http: Transport, path: str, body: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the response to the preview of a request."""
    found: Mapping[str, Any] = http.send("POST", path, {**body, "preview": True}, repeatable=True).json()
    return found
