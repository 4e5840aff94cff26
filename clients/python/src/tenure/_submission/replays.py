"""Warns about the steps that a replay would run again although they were not undone, or would keep after a failure.

Suppose that a workflow has booked a room, sent a mail and then failed, so that the booking was undone. Its
replay runs the undone step and all later ones again, and so sends a second mail. The warning names such steps.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any

from .._base.text import printable
from .._http import Transport, escape, is_transient, with_query
from ..errors import TenureError
from .previews import preview


def warnings_before_replay(http: Transport, id: str, kept: Sequence[str], from_step: str | None) -> list[str]:
    """Return the warnings about a replay that keeps these steps, and starts from that step."""
    choices = {name: it for name, it in (("keep_steps", kept), ("from_step", from_step)) if it}
    found = preview(http, "/v1/tasks:replay", {"tasks": [id], **choices})
    texts = _of_repeats(http, id, [*kept, from_step], found), _of_kept_followers(id, found), _of_failed_undos(id, found)
    return [printable(text) for text in texts if text]


def _of_repeats(http: Transport, id: str, known: Collection[str | None], found: Mapping[str, Any]) -> str | None:
    """Return the warning about the steps that a replay repeats although they were not undone, except ``known`` ones."""
    path = f"/v1/tasks/{escape(id)}"
    in_children = [it["name"] for it in found.get("repeated_steps", ()) if it.get("is_in_child")]
    try:
        # The list of steps gives their order and their states, which the preview lacks.
        steps = [it for it in _steps(http, path) if it.get("is_repeated_by_replay") and it["name"] not in known]
        # A task that has been replayed already needs no warning.
        if not (steps or in_children) or http.send("GET", path).json().get("replay"):
            return None
    except TenureError as error:
        if is_transient(error):
            raise
        return None  # The node is too old for steps, or the token cannot read them, or the replay is refused, too.
    listed = _listed([*(it["name"] for it in steps), *in_children])
    text = f"the replay of {id} repeats steps that were not undone, with new idempotency keys: {listed}"
    unfinished = [it["name"] for it in steps if it["kind"] == "run" and it["state"] != "done"]
    if names := [it["name"] for it in steps if it["name"] not in unfinished]:
        text += f"; to keep their values, pass keep_steps={names!r}"
    if unfinished:
        text += f"; first check whether the work of the unfinished {_listed(unfinished)} was done"
    return text + ("; the steps of children cannot be kept" if in_children else "")


def _of_kept_followers(id: str, found: Mapping[str, Any]) -> str | None:
    """Return the warning about the steps that keep their values, although they ran after a failure that is repeated."""
    if not (followers := found.get("kept_after_failures")):
        return None
    later = _listed(sorted({name for names in followers.values() for name in names}))
    return (
        f"the replay of {id} may change the outcome of {_listed(followers)}, but skips the steps that ran after the "
        f"failure, even if their arguments change: {later}; check that their names still stand for the same work, or "
        "repeat them with from_step"
    )


def _of_failed_undos(id: str, found: Mapping[str, Any]) -> str | None:
    """Return the warning about the undo tasks without a result, of a dead task and of its descendants."""
    if not (undos := found.get("failed_undos")):
        return None
    listed = ", ".join(f"{undo['id']} for `{undo['step']}` of {undo['task']}" for undo in undos)
    text = f"the replay of {id} may repeat steps that were not undone, with new idempotency keys"
    return f"{text}; first replay their undo tasks, which have no result: {listed}"


def _listed(names: Iterable[str]) -> str:
    return ", ".join(f"`{name}`" for name in names)


def _steps(http: Transport, path: str) -> list[Any]:
    """Return all steps of the task at this path, without their values, in the order of their numbers."""
    steps: list[Any] = []
    after = ""
    while after is not None:
        page = http.send("GET", with_query(f"{path}/steps", {"values": "false", "after": after or None})).json()
        steps += page.get("steps", ())
        after = page.get("next")
    return sorted(steps, key=lambda step: step["number"])
