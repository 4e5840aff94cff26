"""The check that new code does not drop a signal that the task has received.

Suppose that a cart has received five items in a loop, and a deployment then lowers the number of iterations to three,
or renames the waits. A received signal does not return to the queue, so items would be lost. The rule is:

    The function may leave out a wait that has delivered its signal only if that wait was *removed*: the function
    continues with the stored steps after it, no new wait takes its place, and no loop is cut short.

Waits form a *loop* if their names differ only in digits. A wait that is not reached yet may still follow, for example
after an added step. So the task pauses at the first of three points at which the rule is evidently broken: a new wait
opens in place of the old one, new work follows a loop that is cut short, or the round ends.

The verdict depends only on the stored steps and on the code of this attempt, so other code ends the pause.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Collection, Container, Iterable
from typing import NamedTuple

from ..steps.errors import Suspended
from .deployments import began_since
from .records import Record, Records


class Progress(NamedTuple):
    """A point in an attempt. Both fields are positions in the order in which steps ended."""

    #: The last step whose outcome the function has received, and the last wait for a signal among these steps.
    after_step: int = 0
    after_wait: int = 0

    def after(self, order: int, kind: str | None) -> Progress:
        return Progress(order, max(order, self.after_wait) if kind == "signal" else self.after_wait)


class _PassedWait(NamedTuple):
    record: Record
    #: The number of steps that the attempt had reached by then.
    place: int
    thread: int


class DroppedSignals:
    """Pauses a task that would drop a signal. Call each check after the withdrawals.

    ``reached`` has the names that the attempt has used so far.
    """

    def __init__(self, records: Records, reached: Collection[str]) -> None:
        self._records = records
        self._reached = reached
        #: The reached steps in their order.
        self._path: list[str] = []
        #: The waits that the function has passed, by their loops.
        self._loops: dict[str, list[_PassedWait]] = {}

    def note_step(self, name: str) -> None:
        self._path.append(name)

    def note_wait(self, record: Record) -> None:
        """Note that the function passes a wait for signals."""
        if record.get("end_order"):
            passed = _PassedWait(record, len(self._path), threading.get_ident())
            self._loops.setdefault(_loop_of(record["name"]), []).append(passed)

    def check_new_wait(self, name: str, sources: Collection[str], progress: Progress) -> None:
        """Pause the task if a wait that has opened at this point takes the place of another."""
        if self._records.has_checkpoint or name in self._records.discarded_waits:
            return
        # A rollback leaves out the `patched` in front of a wait, too.
        ends = (it["end_order"] for it in self._records.ended_but_unreached(self._reached) if not it.get("is_patch"))
        next_end = min((it for it in ends if it > progress.after_step), default=None)
        # After a rollback, a loop continues at its withdrawn wait, whatever the other code has done there.
        resumes_loop = name in self._records.reopened and _loop_of(name) in self._loops

        def is_replaced(wait: Record) -> bool:
            is_same_signal = (wait.get("winner") or wait["name"]) in sources and wait["end_order"] > progress.after_wait
            return is_same_signal or (wait["end_order"] == next_end and not resumes_loop)

        if old := self._last(filter(is_replaced, self._left_out())):
            raise _pause(f"the new wait `{name}` takes the place of", old)

    def check_new_work(self, name: str, open_steps: Iterable[str]) -> None:
        """Pause the task if this step follows a loop that is cut short. Its outcome would outlast a rollback."""
        # A branch that is at a finished step may still be on its way to the wait.
        if not self._loops or name in self._records.reopened or any(it in self._records.orders for it in open_steps):
            return
        if (wait := self._cut_off_wait()) and self._has_left_loop(wait):
            raise _pause(f"the code begins the step `{name}` without reaching the wait", wait)

    def check_end(self) -> None:
        """Pause the task if the end of its round would drop a signal."""
        if wait := self.dropped_wait():
            remedy = ", or end the task with `tenure task resume TASK --result VALUE`"
            raise _pause("the code ends without reaching the wait", wait, remedy)

    def dropped_wait(self) -> Record | None:
        """Return a wait whose signal would be lost if the round ended here."""
        if (wait := self._cut_off_wait()) or self._records.has_checkpoint:
            return wait
        if (wait := self._last(self._left_out())) is None or self._continues_after(wait, self._reached):
            return None
        # After a rollback, the function returns to an older wait.
        passed = (it.record for loop in [*self._loops.values()] for it in loop)
        is_rolled_back = any(it["number"] < wait["number"] and it["end_order"] > wait["end_order"] for it in passed)
        return None if is_rolled_back else wait

    def _left_out(self) -> list[Record]:
        """Return the unreached waits that have delivered a signal, from the last to the first."""
        waits = (it for it in self._records.ended_but_unreached(self._reached) if it.get("can_withdraw"))
        return sorted(waits, key=lambda it: it["end_order"], reverse=True)

    def _last(self, waits: Iterable[Record]) -> Record | None:
        """Return the last of some left-out waits, unless a replay explains why the function has not reached it."""
        wait = next(iter(waits), None)
        return None if wait is None or self._records.may_be_skipped_by_replay(wait) else wait

    def _cut_off_wait(self) -> Record | None:
        """Return the last wait that the function has left out after earlier waits of the same loop."""

        def is_cut_off(wait: Record) -> bool:
            passed, end = [it.record for it in self._loops.get(_loop_of(wait["name"]), ())], wait["end_order"]
            if not self._records.has_checkpoint:
                return any(it["end_order"] < end for it in passed)
            # A checkpoint may contain any signal, unless the function evidently repeats the iterations before it.
            return all(it["end_order"] < end for it in passed) and sum(it["state"] == "done" for it in passed) > 1

        return self._last(filter(is_cut_off, self._left_out()))

    def _has_left_loop(self, wait: Record) -> bool:
        """Return true if the function is evidently past the loop of this wait.

        It has then gone on to a stored step after the wait, or has passed a whole iteration without an added step.
        """
        loop = self._loops[_loop_of(wait["name"])]
        if loop[-1].thread != threading.get_ident():
            return False
        older = {it["name"] for it in self._records.earlier if not _follows(it, wait)}
        is_unchanged = len(loop) > 1 and older.issuperset(self._path[loop[0].place : loop[-1].place])
        return is_unchanged or self._continues_after(wait, self._path[loop[-1].place :])

    def _continues_after(self, wait: Record, reached: Container[str]) -> bool:
        """Return true if the function has reached a stored step after this wait, up to the next wait or child.

        Later steps prove nothing, because the new code may have added them in front of the wait.
        """
        for step in self._records.earlier:
            if _follows(step, wait):
                if step["name"] in reached:
                    return True
                if step["kind"] != "run":
                    break
        return False


def _loop_of(wait: str) -> str:
    return re.sub("[0-9]", "", wait)


def _follows(step: Record, wait: Record) -> bool:
    """Return true if an earlier attempt has reached a step after the end of a wait."""
    # A signal that was sent early has a lower number than the steps before its wait.
    is_later = step["number"] > wait["number"] or began_since(step, wait)
    return is_later and not 0 < (step.get("end_order") or 0) <= wait["end_order"]


def _pause(event: str, wait: Record, further_remedy: str = "") -> Suspended:
    # The answer of an existing `patched` is stored, and may be the very reason for the pause.
    remedy = "deploy the code that has received it again, or keep that code for this task behind a new `patched`"
    return Suspended("", f"{event} `{wait['name']}`, whose signal the task has received; {remedy}{further_remedy}")
