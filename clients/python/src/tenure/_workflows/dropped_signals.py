"""The check that a round does not end without a signal that the task has received.

Suppose that a cart has received six items in a loop, and a deployment then lowers the number of iterations to three.
The function would restart with three items, and the other three would be lost. So the task pauses instead of returning,
restarting or failing if the function has left out a wait that has delivered its signal, and also all stored steps after
it, up to and including the next wait or child.

A function that reaches one of these steps has only had a wait removed. Later steps prove nothing, because the new code
may have stored them itself. The check cannot precede a new step, which a deployment may add in front of any wait.
"""

from __future__ import annotations

from collections.abc import Collection

from ..steps.errors import Suspended
from .deployments import began_since
from .records import Record, Records


def dropped_wait(records: Records, reached: Collection[str]) -> Record | None:
    """Return the last wait with a signal that the function has left out, if it has not caught up after that wait."""
    waits = (it for it in records.ended_but_unreached(reached) if it.get("can_withdraw"))
    wait = max(waits, key=lambda it: it["end_order"], default=None)
    if wait is None or not reached or records.has_checkpoint or records.may_be_skipped_by_replay(wait):
        return None
    for step in records.earlier:
        # A signal that was sent early has a lower number than the steps before its wait.
        is_later = step["number"] > wait["number"] or began_since(step, wait)
        if not is_later or 0 < (step.get("end_order") or 0) <= wait["end_order"]:
            continue
        if step["name"] in reached:
            return None
        if step["kind"] != "run":
            break
    return wait


def check_end(records: Records, reached: Collection[str]) -> None:
    """Pause the task if the end of its round would drop a signal. Call this after the withdrawals."""
    if wait := dropped_wait(records, reached):
        why = f"the code ends without reaching the wait `{wait['name']}`, whose signal the task has received"
        remedy = "deploy the earlier code again, or keep it for this task with `patched`"
        raise Suspended("", f"{why}; {remedy}, or end the task with `tenure task resume TASK --result VALUE`")
