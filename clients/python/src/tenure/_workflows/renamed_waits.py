"""The check that a new wait does not take the place of a wait whose signal the task has received.

Suppose that the wait ``approval`` has delivered its signal, and a deployment then renames it to ``consent``. The signal
does not return to the queue, and the stored steps after the old wait would not run again for another signal. The task
therefore pauses before a new wait if the attempt has skipped such a wait, and one of these holds:

* The new wait accepts the same signal, and the function has not passed a later wait for signals.
* The skipped wait is the next step in the order in which the steps of earlier attempts ended.
"""

from __future__ import annotations

from collections.abc import Collection, Container
from typing import NamedTuple

from ..steps.errors import Suspended
from .records import Record, Records


class Progress(NamedTuple):
    """A point in an attempt. Both fields are positions in the order in which steps ended."""

    #: The last step whose outcome the function has received, and the last wait for a signal among these steps.
    after_step: int = 0
    after_wait: int = 0

    def after(self, order: int, kind: str | None) -> Progress:
        return Progress(order, max(order, self.after_wait) if kind == "signal" else self.after_wait)


def check_new_wait(
    name: str, sources: Collection[str], progress: Progress, records: Records, reached: Container[str]
) -> None:
    """Pause the task if a wait that has opened at this point replaces another. Call this after the withdrawals."""
    if records.has_checkpoint or name in records.discarded_waits:
        return
    unreached = records.ended_but_unreached(reached)
    next_end = min((it["end_order"] for it in unreached if it["end_order"] > progress.after_step), default=None)

    def is_replaced(wait: Record) -> bool:
        is_same_signal = (wait.get("winner") or wait["name"]) in sources and wait["end_order"] > progress.after_wait
        return bool(wait.get("can_withdraw")) and (is_same_signal or wait["end_order"] == next_end)

    old = max(filter(is_replaced, unreached), key=lambda it: it["number"], default=None)
    if old and not records.may_be_skipped_by_replay(old):
        why = f"the new wait `{name}` takes the place of `{old['name']}`, whose signal the task has received"
        raise Suspended("", f"{why}; deploy the earlier code again, or keep the old wait for this task with `patched`")
