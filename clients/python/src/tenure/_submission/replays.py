"""The finished steps that the replay of a task runs again."""

from __future__ import annotations

from collections.abc import Collection

from .._base.text import printable
from .._http import Transport, escape, may_pass, with_query
from ..errors import TenureError


def warning_of_repeats(http: Transport, id: str, known: Collection[str | None]) -> str | None:
    """Return the warning about the steps that a replay repeats although they were not undone, except ``known`` ones."""
    path = f"/v1/tasks/{escape(id)}"
    try:
        names = [name for name in _repeated_steps(http, path) if name not in known]
        if not names or http.send("GET", path).json().get("replay"):
            return None
    except TenureError as error:
        if may_pass(error):
            raise
        return None  # The node is too old for steps, or the token cannot read them, or the replay is refused, too.
    listed = ", ".join(f"`{name}`" for name in names)
    return printable(
        f"the replay of {id} repeats finished steps that were not undone, with new idempotency keys: {listed}; "
        f"to keep their values, pass keep_steps={names!r}"
    )


def _repeated_steps(http: Transport, path: str) -> list[str]:
    steps, after = [], ""
    while after is not None:
        page = http.send("GET", with_query(f"{path}/steps", {"values": "false", "after": after or None})).json()
        steps += [step for step in page.get("steps", ()) if step.get("is_repeated_by_replay")]
        after = page.get("next")
    return [step["name"] for step in sorted(steps, key=lambda step: step["number"])]
