"""The rule for changed code: a task must reach all its stored steps before it does anything new.

Suppose that an order has run the step ``charge``, and sleeps. A deployment renames that step to ``pay``. The next
attempt would charge the order again. But it is about to begin ``pay`` and has not reached ``charge``, so ``charge`` is
*missed*, and the task pauses. The same check comes before a result, a restart and a final failure.

The store decides which steps count, and marks them with ``is_required``. It leaves out the answers of ``patched``,
withdrawn waits, and the steps from before a checkpoint, a replay or cluster version 12.

A race that a required step has won (``races.py``) counts as missed until the attempt has repeated it. That covers its
losers, too, which need not be stored steps.

Unchanged code misses nothing, even in concurrent branches: each stored step began in reaction to a stored outcome, and
the sequencer returns all stored outcomes before it lets new work begin.
"""

from __future__ import annotations

from collections.abc import Container

from ..steps.errors import Suspended
from .races import RACE_REMEDY, Races
from .records import Record, Records


class Missed:
    """The required steps and races that an attempt has not come to. The object is truthy if there are any.

    ``reached`` has the names of the steps that the attempt has reached so far. Any thread may use the object.
    """

    def __init__(self, records: Records, races: Races, reached: Container[str]) -> None:
        self._records = records
        self._races = races
        self._reached = reached
        #: The number of steps at the front of ``records.earlier`` that are known not to be missed.
        self._checked = 0

    def __bool__(self) -> bool:
        return bool(self._first_step() or self._races.first_required())

    def check(self, action: str, *, is_async: bool = False) -> None:
        """Pause the task if anything is missed. ``action`` says what the code is about to do, such as "returns"."""
        if step := self._first_step():
            remedy = "deploy the earlier code again, or put the change behind `patched`"
            advice = "if the code is unchanged, make it deterministic between steps"
            if is_async:
                advice += ", and give `as_completed` tasks from `create_task`"
            why = f"the code {action} without reaching the stored step `{step['name']}`"
            raise Suspended("", f"{why}; {remedy}; {advice}")
        if race := self._races.first_required():
            winner, loser = race["name"], race["losers"][0]
            why = f"the code {action} without repeating the race that `{winner}` has won against `{loser}`"
            raise Suspended("", f"{why}; {RACE_REMEDY}")

    def _first_step(self) -> Record | None:
        steps = self._records.earlier if self._records.is_read else ()
        for index in range(self._checked, len(steps)):
            step = steps[index]
            # A branch that is busy outside of steps may be cancelled before it comes to the step that has lost.
            if step.get("is_required") and step["name"] not in self._reached and not self._races.was_cancelled(step):
                return step
            self._checked = index + 1
        return None
