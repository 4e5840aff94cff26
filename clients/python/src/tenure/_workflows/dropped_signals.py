"""The check that new code does not drop a signal that the task has received.

Suppose that a cart has received five items in a loop, and a deployment then lowers the number of iterations to three,
or renames the waits. A received signal does not return to the queue, so items would be lost. The rule is:

    The function may leave out a wait that has delivered its signal only if that wait was *removed*: the function
    continues with the stored steps after it, no new wait takes its place, and no loop is cut short.

Waits form a *loop* if their names differ only in digits. A wait that is not reached yet may still follow, for example
after an added step. So the task pauses at the first of three points at which the rule is evidently broken: a new wait
opens in place of the old one, new work follows a loop that is cut short, or the round ends. A *round* is the life of a
task up to its result, its final failure or its next ``restart``.

The verdict depends only on the stored steps and on the code of this attempt, so deploying suitable code ends the pause.
A *rollback* is such a deployment of the earlier code.

A ``Record`` is a stored step, and a step is *reached* once the function has come to it in this attempt. A record has
two positions: ``number`` counts the steps as they are created, and ``end_order`` as they end. A wait is *withdrawn*
when the function stops awaiting it. A step is *reopened* if a withdrawal, a replay or an operator has opened it again.
``patched`` is the step with which new code keeps the old behaviour for tasks that began earlier.

An attempt with a checkpoint skips stored steps although its code is unchanged, so most checks do not apply to it.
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

    #: The last step whose outcome the function has received.
    after_step: int = 0
    #: The last wait for a signal whose outcome the function has received.
    after_wait: int = 0

    def after(self, order: int, kind: str | None) -> Progress:
        """Return the progress after the function has received the outcome of a step with this ``end_order``."""
        return Progress(order, max(order, self.after_wait) if kind == "signal" else self.after_wait)


class _PassedWait(NamedTuple):
    """A wait for signals that has returned to the function in this attempt."""

    record: Record
    #: The number of steps that the attempt had reached by then.
    path_length: int
    #: The thread that has passed it.
    thread: int


class DroppedSignals:
    """Pauses a task that would drop a signal.

    The caller reports the function's path with ``note_step`` and ``note_wait``. It calls ``check_new_wait``,
    ``check_new_work`` and ``check_end`` at the three points above, each time after it has withdrawn the waits that the
    function has stopped awaiting. ``reached`` has the names of the steps that the attempt has reached so far.
    """

    def __init__(self, records: Records, reached: Collection[str]) -> None:
        self._records = records
        self._reached = reached
        #: The reached steps in their order.
        self._path: list[str] = []
        #: The waits that the function has passed, by their names without digits.
        self._loops: dict[str, list[_PassedWait]] = {}

    def note_step(self, name: str) -> None:
        self._path.append(name)

    def note_wait(self, record: Record) -> None:
        """Note that the function passes a wait for signals."""
        if record.get("end_order"):
            passed = _PassedWait(record, len(self._path), threading.get_ident())
            self._loops.setdefault(_loop_of(record["name"]), []).append(passed)

    def check_new_wait(self, name: str, sources: Collection[str], progress: Progress) -> None:
        """Pause the task if the new wait ``name`` takes the place of an old one. ``sources`` are its signals."""
        if self._records.has_checkpoint or name in self._records.discarded_waits:
            return
        # Find the stored step that the earlier code has received next at this point. Steps of `patched` are skipped,
        # because a rollback leaves out the `patched` in front of a wait, too.
        ends = (it["end_order"] for it in self._records.ended_but_unreached(self._reached) if not it.get("is_patch"))
        next_end = min((it for it in ends if it > progress.after_step), default=None)
        # After a rollback, a loop continues at its withdrawn wait, whatever the other code has done there.
        resumes_loop = name in self._records.reopened and _loop_of(name) in self._loops

        def is_replaced(wait: Record) -> bool:
            """Return true if the new wait accepts the signal of this old wait, or stands at its position."""
            is_same_signal = (wait.get("winner") or wait["name"]) in sources and wait["end_order"] > progress.after_wait
            return is_same_signal or (wait["end_order"] == next_end and not resumes_loop)

        if old := self._last_unexplained(filter(is_replaced, self._left_out())):
            raise _pause(f"the new wait `{name}` takes the place of", old)

    def check_new_work(self, name: str, open_steps: Iterable[str]) -> None:
        """Pause the task if this new step follows a loop that is cut short.

        The step must not run, because its outcome would stay stored even after a rollback.
        """
        # The function may have concurrent branches. If one of `open_steps` has a stored outcome (is in `orders`), its
        # branch is about to continue, and may still reach the wait. So nothing is evident yet.
        if not self._loops or name in self._records.reopened or any(it in self._records.orders for it in open_steps):
            return
        if (wait := self._wait_of_shortened_loop()) and self._has_left_loop(wait):
            raise _pause(f"the code begins the step `{name}` without reaching the wait", wait)

    def check_end(self) -> None:
        """Pause the task if the end of its round would drop a signal."""
        if wait := self.dropped_wait():
            remedy = ", or end the task with `tenure task resume TASK --result VALUE`"
            raise _pause("the code ends without reaching the wait", wait, remedy)

    def dropped_wait(self) -> Record | None:
        """Return a wait whose signal would be lost if the round ended here."""
        if (wait := self._wait_of_shortened_loop()) or self._records.has_checkpoint:
            return wait
        if (wait := self._last_unexplained(self._left_out())) is None or self._continues_after(wait, self._reached):
            return None
        # A passed wait that was created before the left-out wait, but ended after it, shows a rollback: the function
        # has returned to a wait of the earlier code.
        passed = (it.record for loop in [*self._loops.values()] for it in loop)
        is_rolled_back = any(it["number"] < wait["number"] and it["end_order"] > wait["end_order"] for it in passed)
        return None if is_rolled_back else wait

    def _left_out(self) -> list[Record]:
        """Return the unreached waits that have delivered a signal, from the last to the first."""
        # For a wait that has ended, `can_withdraw` means that it has taken a signal.
        waits = (it for it in self._records.ended_but_unreached(self._reached) if it.get("can_withdraw"))
        return sorted(waits, key=lambda it: it["end_order"], reverse=True)

    def _last_unexplained(self, waits: Iterable[Record]) -> Record | None:
        """Return the wait that ended last, unless a replay explains why the function has not reached it.

        ``waits`` has the order of ``_left_out``.
        """
        wait = next(iter(waits), None)
        return None if wait is None or self._records.may_be_skipped_by_replay(wait) else wait

    def _wait_of_shortened_loop(self) -> Record | None:
        """Return the last wait that the function has left out after earlier waits of the same loop."""

        def is_in_shortened_loop(wait: Record) -> bool:
            passed, end = [it.record for it in self._loops.get(_loop_of(wait["name"]), ())], wait["end_order"]
            if not self._records.has_checkpoint:
                return any(it["end_order"] < end for it in passed)
            # A checkpoint may hold the signal of any wait, so the function may skip that wait. But if it has passed
            # only earlier waits, and two of them with signals, it evidently runs the loop again.
            return all(it["end_order"] < end for it in passed) and sum(it["state"] == "done" for it in passed) > 1

        return self._last_unexplained(filter(is_in_shortened_loop, self._left_out()))

    def _has_left_loop(self, wait: Record) -> bool:
        """Return true if the function is evidently past the loop of this wait.

        It has then reached a stored step after the wait, or has passed a whole iteration without an added step.
        """
        loop = self._loops[_loop_of(wait["name"])]
        if loop[-1].thread != threading.get_ident():
            return False
        not_after_wait = {it["name"] for it in self._records.earlier if not _follows(it, wait)}
        steps_in_loop = self._path[loop[0].path_length : loop[-1].path_length]
        is_iteration_unchanged = len(loop) > 1 and not_after_wait.issuperset(steps_in_loop)
        return is_iteration_unchanged or self._continues_after(wait, self._path[loop[-1].path_length :])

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
    """Return the name of the loop of a wait, such as ``item-`` for ``item-12``."""
    return re.sub("[0-9]", "", wait)


def _follows(step: Record, wait: Record) -> bool:
    """Return true if an earlier attempt has reached a step after the end of a wait."""
    # A signal that was sent early has a lower number than the steps before its wait.
    is_later = step["number"] > wait["number"] or began_since(step, wait)
    # A step that has ended before the wait does not follow it.
    return is_later and not 0 < (step.get("end_order") or 0) <= wait["end_order"]


def _pause(event: str, wait: Record, further_remedy: str = "") -> Suspended:
    # The answer of an existing `patched` is stored, and may be the very reason for the pause.
    remedy = "deploy the code that has received it again, or keep that code for this task behind a new `patched`"
    return Suspended("", f"{event} `{wait['name']}`, whose signal the task has received; {remedy}{further_remedy}")
