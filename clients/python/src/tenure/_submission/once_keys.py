"""Submits a single task, and detects if its idempotency key already belongs to a task of another type.

Idempotency keys are global, and not per task type. Suppose that ``charge`` was submitted with the key ``order-7``, and
that ``ship`` is then submitted with the same key. The cluster returns the first task, and ``ship`` never runs. The
caller must be told so.

The field for the idempotency key is called ``once_key``.
"""

from __future__ import annotations

import logging
from typing import Any

from .._base.text import printable
from .._http import Transport
from .._http.bound import SessionId, cluster_header
from .hooks import tell_submitted


def submit_once(http: Transport, new: dict[str, Any]) -> tuple[str, str | None]:
    """Submit a described task. Return its id, and a message if the key belongs to a task of another type.

    The message is also logged, because many callers never ask for a result. A note is logged, too, if the key belongs
    to an earlier task that has finished without a result.
    """
    session = new.get("attached_to")
    headers = cluster_header(session.cluster if isinstance(session, SessionId) else None)
    recorded = http.send("POST", "/v1/tasks", new, headers=headers, repeatable=True).json()
    id, new_kind = recorded["id"], new["kind"]
    # The response has a type only if the key belongs to an earlier task whose record exists.
    recorded_kind = recorded.get("kind", new_kind)
    if recorded_kind == new_kind:
        if recorded.get("state") in ("failed", "lost", "cancelled") and "note" in recorded:
            logging.getLogger("tenure").warning("%s", printable(recorded["note"]))
        tell_submitted(new, id)
        return id, None
    key = new["once_key"]
    why = printable(
        f"the idempotency key `{key}` belongs to {id} of the type `{recorded_kind}`, so `{new_kind}` does not run"
    )
    logging.getLogger("tenure").warning("%s", why)
    return id, why
