"""The check that a race of asyncio has not changed its winner since an earlier attempt.

Suppose that a function takes the faster of the quotes ``north`` and ``south``, and has placed an order with the winner
``north``. A deployment then renames ``north``. Now ``south`` wins, and the function would place a second order. The
cluster cannot see this, because it stores outcomes, but not the decisions that the function derives from them.

So the task pauses if all of these hold, which an unchanged program cannot bring about:

1. An outcome has ended a race, and the function reacts with work that no attempt has done, or with its own end.
2. Another branch could have won in an earlier attempt.
3. A stored step has begun since that possible win, and the function has caught up without reaching it.
4. The attempt has no checkpoint, which would be another reason to leave out that step.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ..steps.errors import Suspended
from .deployments import began_since
from .records import Record, Records, has_ended


class Runner(NamedTuple):
    """An operation in a race."""

    name: str
    #: The number of the last outcome that the function had received when the operation began.
    after: int
    #: A stored step that other outcomes have overtaken, and to which this added operation may lead.
    overtaken_step: Record | None
    #: The step with that last outcome, if it is in the same branch.
    follows: str | None


@dataclass
class Reaction:
    """The part of an attempt between the outcome of the ``winner`` and the next outcome."""

    winner: Runner
    task: asyncio.Task[Any] | None
    #: The highest number of an outcome that the function has received.
    highest: int
    #: The operations that the function has cancelled.
    losers: list[Runner] = field(default_factory=list)
    #: The operations that were open beside a winner in ``asyncio.wait`` or ``as_completed``. They may continue.
    rivals: list[Runner] = field(default_factory=list)

    def contradiction(self, records: Records, reached: Collection[str]) -> Suspended | None:
        """Return a pause if an earlier attempt may have seen another winner."""
        others = [*self.losers, *(self.rivals if self.task and self.task.done() else ())]
        left_out = records.left_out(reached) if others else []
        for other in others if left_out else ():
            for win in self._possible_wins(other, records, left_out):
                if record := next((it for it in left_out if it is not win and began_since(it, win)), None):
                    return _pause(self.winner.name, other.name, record["name"])
        return None

    def _possible_wins(self, other: Runner, records: Records, left_out: list[Record]) -> Iterator[Record]:
        """Yield the steps at whose end an earlier attempt may have decided the race differently."""
        record = records.get(other.name)
        if record and has_ended(record):
            # A loser may end after the winner. That is not a possible win if a step that followed the winner ended even
            # earlier.
            winner, end = records.get(self.winner.name), records.orders[other.name]
            if not any(winner and began_since(it, winner) and 0 < (it.get("end_order") or 0) < end for it in left_out):
                yield record
        elif not record and (other.follows or other.after > self.winner.after):
            # The other branch may have ended where it has an added step.
            yield records[other.follows or self.winner.name]
        if other.overtaken_step:
            yield other.overtaken_step
        for marker in records.markers:
            if not min(self.winner.after, other.after) < marker["end_order"] < self.highest:
                continue  # The race has not been open across this deployment.
            if other.follows and (not record or record["number"] > marker["number"]):
                yield records[other.follows]  # The added step of the other branch has begun meanwhile.
            if records.last_before(marker) in left_out:
                # The function has not caught up with this marker yet, so the deployment may have renamed the earlier
                # winner.
                yield from (it for it in left_out if 0 < (it.get("end_order") or 0) < marker["end_order"])


def _pause(winner: str, other: str, left_out: str) -> Suspended:
    return Suspended(
        "",
        f"`{winner}` wins against `{other}`, and the code then leaves out the stored step `{left_out}`, so an earlier "
        "attempt may have seen another winner; deploy the earlier code again, or put the change behind `patched_async`",
    )
