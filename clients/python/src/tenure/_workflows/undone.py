"""The value of the step that an undo task compensates."""

from __future__ import annotations

from typing import Any

from .._attempt.state import state_of
from .._forms.fields import decoded, result_of, value_of
from ..attempts import Attempt
from ..steps.errors import Suspended
from .records import Store, reading


def undone_value(attempt: Attempt, store: Store, default: Any) -> Any:
    """Return the value of the step, the result of its only child, or else ``default``."""
    assignment = state_of(attempt).assignment
    if assignment.undoes is None:
        if assignment.undoes_step:
            # The task is from before cluster version 10. The default would say that the step has not finished, and the
            # compensation might be left out.
            why = "`undone_value` cannot find the step, because an earlier release has submitted this undo task"
            raise Suspended("", f"{why}; {_REMEDY}")
        return default
    task, name = assignment.undoes["task"], assignment.undoes["step"]
    record = store.undone_step(task, name)
    if record is None or record["state"] != "done":
        return default
    with reading("", f"the value of the step `{name}` of {task}", _REMEDY):
        if record["kind"] != "children":
            return value_of(decoded(record, "output"))
        children = [*store.children(record)] if record["children"]["total"] == 1 else []
        return result_of(children[0]) if children and children[0]["state"] == "done" else default


_REMEDY = "end this task with `tenure task resume TASK --result VALUE`"
