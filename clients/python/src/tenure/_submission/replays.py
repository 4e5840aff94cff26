"""Warns about the steps that the replay of a task would run again, although they were not undone.

Suppose that a workflow has booked a room, sent a mail and then failed, so that the booking was undone. Its
replay runs the undone step and all later ones again, and so sends a second mail. The warning names such steps.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from .._base.text import printable
from .._http import Transport, escape, is_transient, with_query
from ..errors import TenureError
from .previews import preview


def warning_of_repeats(http: Transport, id: str, known: Collection[str | None]) -> str | None:
    """Return the warning about the steps that a replay repeats although they were not undone, except ``known`` ones."""
    path = f"/v1/tasks/{escape(id)}"
    try:
        # The repeated steps of the task itself, and the repeated steps of its descendants.
        names, in_children = [], []
        for step in _steps(http, path):
            if step.get("is_repeated_by_replay") and step["name"] not in known:
                names.append(step["name"])
            else:
                in_children += step.get("repeated_in_children", ())
        # A task that has been replayed already needs no warning.
        if not (names or in_children) or http.send("GET", path).json().get("replay"):
            return None
    except TenureError as error:
        if is_transient(error):
            raise
        return None  # The node is too old for steps, or the token cannot read them, or the replay is refused, too.
    listed = ", ".join(f"`{name}`" for name in (*names, *in_children))
    text = f"the replay of {id} repeats finished steps that were not undone, with new idempotency keys: {listed}"
    if names:
        text += f"; to keep their values, pass keep_steps={names!r}"
    return printable(text + ("; the steps of children cannot be kept" if in_children else ""))


def warning_of_failed_undos(http: Transport, id: str) -> str | None:
    """Return the warning about the undo tasks without a result, of a dead task and of its descendants."""
    undos = preview(http, "/v1/tasks:replay", {"tasks": [id]}).get("failed_undos")
    if not undos:
        return None
    listed = ", ".join(f"{undo['id']} for `{undo['step']}` of {undo['task']}" for undo in undos)
    text = f"the replay of {id} may repeat steps that were not undone, with new idempotency keys"
    return printable(f"{text}; first replay their undo tasks, which have no result: {listed}")


def _steps(http: Transport, path: str) -> list[Any]:
    """Return all steps of the task at this path, without their values, in the order of their numbers."""
    steps: list[Any] = []
    after = ""
    while after is not None:
        page = http.send("GET", with_query(f"{path}/steps", {"values": "false", "after": after or None})).json()
        steps += page.get("steps", ())
        after = page.get("next")
    return sorted(steps, key=lambda step: step["number"])
