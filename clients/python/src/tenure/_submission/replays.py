"""Warns about the steps that a replay would run again although they were not undone, or would keep after a failure.

Suppose that a workflow has booked a room, sent a mail and then failed, so that the booking was undone. Its
replay runs the undone step and all later ones again, and so sends a second mail. The warning names such steps.

The facts come from a *preview*: the response to a replay request that only reports what it would do. There are three
warnings, with one function each: for steps that are repeated, for steps that are kept although the failed step before
them is tried again, and for undo tasks that have failed.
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
    previewed = preview(http, "/v1/tasks:replay", {"tasks": [id], **choices})
    texts = (
        _of_repeats(http, id, [*kept, from_step], previewed),
        _of_steps_kept_after_failures(id, previewed),
        _of_failed_undos(id, previewed),
    )
    return [printable(text) for text in texts if text]


def _of_repeats(http: Transport, id: str, chosen: Collection[str | None], previewed: Mapping[str, Any]) -> str | None:
    """Return the warning about the steps that a replay repeats although they were not undone.

    The ``chosen`` steps are left out, because the caller has named them and so has already decided about them.
    """
    path = f"/v1/tasks/{escape(id)}"
    in_children = [it["name"] for it in previewed.get("repeated_steps", ()) if it.get("is_in_child")]
    try:
        # The list of steps gives their order and their states, which the preview lacks.
        steps = [it for it in _steps(http, path) if it.get("is_repeated_by_replay") and it["name"] not in chosen]
        # A task that has been replayed already needs no warning.
        if not (steps or in_children) or http.send("GET", path).json().get("replay"):
            return None
    except TenureError as error:
        if is_transient(error):
            raise
        return None  # The token cannot read the steps, or the replay is refused, too.

    listed = _listed([*(it["name"] for it in steps), *in_children])
    text = f"the replay of {id} repeats steps that were not undone, with new idempotency keys: {listed}"
    # Add the advice. A step whose code has not returned has no value to keep, but may have done its work.
    unfinished = [it["name"] for it in steps if it["kind"] == "run" and it["state"] != "done"]
    if names := [it["name"] for it in steps if it["name"] not in unfinished]:
        text += f"; to keep their values, pass keep_steps={names!r}"
    if unfinished:
        text += f"; first check whether the work of the unfinished {_listed(unfinished)} was done"
    return text + ("; the steps of children cannot be kept" if in_children else "")


def _of_steps_kept_after_failures(id: str, previewed: Mapping[str, Any]) -> str | None:
    """Return the warning about the steps that keep their values, although they ran after a failure that is repeated."""
    # For each failed step, this has the names of the steps that ran after it.
    if not (by_failed := previewed.get("kept_after_failures")):
        return None
    later = _listed(sorted({name for names in by_failed.values() for name in names}))
    return (
        f"the replay of {id} may change the outcome of {_listed(by_failed)}, but skips the steps that ran after the "
        f"failure, even if their arguments change: {later}; check that their names still stand for the same work, or "
        "repeat them with from_step"
    )


def _of_failed_undos(id: str, previewed: Mapping[str, Any]) -> str | None:
    """Return the warning about the undo tasks without a result, of a dead task and of its descendants."""
    if not (undos := previewed.get("failed_undos")):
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
