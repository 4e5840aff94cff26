"""Submits a single task. The field for its idempotency key is called ``once_key``."""

from __future__ import annotations

import logging
from typing import Any

from .._base.text import printable
from .._http import Transport
from .._http.bound import SessionId, cluster_header
from .hooks import tell_submitted


def submit_once(http: Transport, new: dict[str, Any]) -> str:
    """Submit a described task, and return its id. Log a note if its key belongs to a task without a result."""
    session = new.get("attached_to")
    headers = cluster_header(session.cluster if isinstance(session, SessionId) else None)
    recorded = http.send("POST", "/v1/tasks", new, headers=headers, repeatable=True).json()
    if "note" in recorded:
        logging.getLogger("tenure").warning("%s", printable(recorded["note"]))
    id: str = recorded["id"]
    tell_submitted(new, id)
    return id
