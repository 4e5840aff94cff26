"""The signals for the queue of a task, and the request that also starts the task if none is live."""

from __future__ import annotations

import uuid
from typing import Any

from .._forms.values import dumps
from .._http import Transport
from .hooks import tell_submitted


def describe_signal(value: Any, id: str | None) -> dict[str, Any]:
    """Return the fields of a queued signal. It always has an id, so that it can be sent again."""
    return {"value": dumps(value), "id": uuid.uuid4().hex if id is None else id}


def signal_or_start(http: Transport, new: dict[str, Any], name: str, signal: dict[str, Any]) -> str:
    """Queue a signal in the unfinished task with the key of a described task, or in a new one. Returns its id.

    A separate submission and signal cannot replace it, since the task may end between them.
    """
    id: str = http.send("POST", "/v1/signals", {"task": new, "name": name, **signal}, repeatable=True).json()["task"]
    tell_submitted(new, id)
    return id
