"""The check that new code does not drop a signal that the task has received.

Suppose that a cart has received five items through the waits ``item-1`` to ``item-5``, and then runs the step ``pay``.
A deployment lowers the number of iterations to three, or renames the waits. A received signal does not return to the
queue, so items would be lost. The task pauses instead, until suitable code is deployed. The rule is:

    The function may leave out a wait that has delivered its signal only if that wait was *removed*: the function
    continues with the stored steps after it, no new wait takes its place, and no loop is cut short.

Waits count as one *loop* if their names differ only in digits. A wait that the function has not reached yet may still
follow, for example after an added step. So the task pauses only when the rule is evidently broken, at one of three
points. Read these methods first:

1. ``check_new_wait``: a new wait opens in place of the old one, such as ``product-1`` in place of ``item-1``.
2. ``check_new_work``: a new step begins after a loop that is cut short, such as ``pay`` after ``item-3``.
3. ``check_end``: the task returns its result, fails permanently or restarts.

Each check compares the stored steps with the steps that this attempt has reached. A stored step is a ``Record``, and
has two positions: ``number`` counts the steps as they are created, and ``end_order`` as they end. ``Records.earlier``
lists the steps that earlier attempts have reached. A wait is *passed* once it has returned to the function in this
attempt, and *left out* if it has delivered a signal to an earlier attempt, but this attempt has not reached it.

Unchanged or restored code can leave out a wait, too. This is harmless, and causes most of the special cases below:

* An attempt with a checkpoint skips stored steps.
* After a *rollback*, a deployment that restores the earlier code, the function skips the waits of the newer code.
* A replay repeats some steps, whose new outcomes may take the function along another path.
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
    #: The number of steps that the attempt had reached by then, which is an index into ``DroppedSignals._path``.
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
        """Pause the task if the new wait ``name`` takes the place of an old one.

        ``sources`` are the names of the signals and steps that can end the new wait, and ``progress`` is the point at
        which the function opens it. The new wait replaces a left-out wait in two cases:

        * It accepts the same signal, and the old wait has ended after the last wait that the function has passed. For
          example, the wait ``approval`` has become a wait for the first of ``approval`` and ``refusal``.
        * It stands at the same position: the old wait is the stored step whose outcome would come next. For example,
          ``item-1`` was renamed to ``product-1``.
        """
        # A wait in `discarded_waits` is not really new: an operator has discarded its signal, so that it waits again.
        if self._records.has_checkpoint or name in self._records.discarded_waits:
            return

        # Find the stored step whose outcome the earlier code received next at this point. A function calls `patched` to
        # choose between old and new code, and the choice is stored as a step (`is_patch`). Such steps are skipped,
        # because a rollback leaves out the `patched` in front of a wait, too.
        ends = (it["end_order"] for it in self._records.ended_but_unreached(self._reached) if not it.get("is_patch"))
        next_end = min((it for it in ends if it > progress.after_step), default=None)

        # If the newer code has stopped awaiting the next wait of a loop, that wait was withdrawn, and is in `reopened`.
        # After a rollback, the loop continues at that wait, whatever the newer code has done in its place.
        resumes_loop = name in self._records.reopened and _loop_of(name) in self._loops

        def is_replaced(wait: Record) -> bool:
            """Return true if the new wait accepts the signal of this old wait, or stands at its position."""
            # The `winner` of a wait is the source that has ended it.
            is_same_signal = (wait.get("winner") or wait["name"]) in sources and wait["end_order"] > progress.after_wait
            return is_same_signal or (wait["end_order"] == next_end and not resumes_loop)

        if old := self._last_unexplained(filter(is_replaced, self._left_out())):
            raise _pause(f"the new wait `{name}` takes the place of", old)

    def check_new_work(self, name: str, open_steps: Iterable[str]) -> None:
        """Pause the task if this new step follows a loop that is cut short.

        The step must not run, because its outcome would stay stored even after a rollback.
        """
        # A reopened step is not new: it is stored already, and only runs again.
        if not self._loops or name in self._records.reopened:
            return
        # The function may have concurrent branches, and `open_steps` are the steps that they await. If one of these has
        # ended (it is then in `orders`), its branch is about to continue, and may still reach the wait.
        if any(it in self._records.orders for it in open_steps):
            return
        if (wait := self._wait_of_shortened_loop()) and self._has_left_loop(wait):
            raise _pause(f"the code begins the step `{name}` without reaching the wait", wait)

    def check_end(self) -> None:
        """Pause the task if its result, its final failure or its restart would drop a signal."""
        if wait := self.dropped_wait():
            remedy = ", or end the task with `tenure task resume TASK --result VALUE`"
            raise _pause("the code ends without reaching the wait", wait, remedy)

    def dropped_wait(self) -> Record | None:
        """Return a wait whose signal would be lost if the task finished or restarted here."""
        if (wait := self._wait_of_shortened_loop()) or self._records.has_checkpoint:
            return wait
        # No loop is cut short. Another left-out wait was merely removed if the function has continued after it.
        if (wait := self._last_unexplained(self._left_out())) is None or self._continues_after(wait, self._reached):
            return None
        # Suppose that the first code waits at `a`. The second code leaves `a` behind, and receives a signal at `b`.
        # After a rollback, the function passes `a`, and rightly never reaches `b`. The sign of this is a passed wait
        # that was created before the left-out wait, but has ended after it.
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
        """Return the last wait that the function has left out after earlier waits of the same loop.

        In the example of the cart, that is ``item-5``.
        """

        def is_in_shortened_loop(wait: Record) -> bool:
            passed, end = [it.record for it in self._loops.get(_loop_of(wait["name"]), ())], wait["end_order"]
            # The loop is cut short if the function has passed an earlier wait of it, such as `item-3` for `item-5`.
            if not self._records.has_checkpoint:
                return any(it["end_order"] < end for it in passed)
            # A checkpoint may hold the signal of any wait, so the function may skip that wait. But if it has passed
            # only earlier waits, and two of them with signals, it evidently runs the loop again.
            return all(it["end_order"] < end for it in passed) and sum(it["state"] == "done" for it in passed) > 1

        return self._last_unexplained(filter(is_in_shortened_loop, self._left_out()))

    def _has_left_loop(self, wait: Record) -> bool:
        """Return true if the function is evidently past the loop of this wait.

        Suppose that the function begins a new step after ``item-3``. The loop may have ended, or a deployment may have
        added that step to the loop's body, so that ``item-4`` still follows. Two observations rule the latter out:

        * The function has passed a whole iteration, from one wait to the next, without any added step.
        * Since its last wait, it has reached a stored step that came after the left-out wait.
        """
        loop = self._loops[_loop_of(wait["name"])]
        # If another thread runs the loop, a step of this thread says nothing about the loop's end.
        if loop[-1].thread != threading.get_ident():
            return False

        # `older_steps` are the stored steps that do not follow the left-out wait. No step was added to the loop if
        # they include all steps between the first and the last passed wait.
        older_steps = {it["name"] for it in self._records.earlier if not _follows(it, wait)}
        steps_in_loop = self._path[loop[0].path_length : loop[-1].path_length]
        is_iteration_unchanged = len(loop) > 1 and older_steps.issuperset(steps_in_loop)
        return is_iteration_unchanged or self._continues_after(wait, self._path[loop[-1].path_length :])

    def _continues_after(self, wait: Record, reached: Container[str]) -> bool:
        """Return true if the function has skipped this wait, and has continued with the stored steps right after it.

        Suppose that the wait was followed by the steps ``check`` and ``pay``, which run code (the kind ``run``), and
        then by another wait. Reaching any of these three counts. Steps beyond the first unreached wait or child prove
        nothing, because the new code may have added them in front of the wait.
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
    # If a signal is sent before its wait begins, that wait's record is created early, and gets a low number. So the
    # times are compared, too: `began_since` is true if the step began at or after the end of the wait.
    is_later = step["number"] > wait["number"] or began_since(step, wait)
    # A step that has ended before the wait does not follow it.
    return is_later and not 0 < (step.get("end_order") or 0) <= wait["end_order"]


def _pause(event: str, wait: Record, further_remedy: str = "") -> Suspended:
    """Return the exception that pauses the task. Its reason is ``event``, the name of the wait and the remedies."""
    # The answer of an existing `patched` is stored, and may be the very reason for the pause.
    remedy = "deploy the code that has received it again, or keep that code for this task behind a new `patched`"
    return Suspended("", f"{event} `{wait['name']}`, whose signal the task has received; {remedy}{further_remedy}")
