"""Makes each race in an ``async`` workflow keep its winner in later attempts (W28 in ``docs/internals/rules.md``).

Suppose that a function awaits the step ``quote`` and the sleep ``limit`` with ``asyncio.wait``. The step ends first, so
the function cancels the sleep. That is a *race*, with the *winner* ``quote`` and the *loser* ``limit``. The sleep
elapses in the cluster all the same. If a deployment then adds a step in front of ``quote``, the next attempt finds the
stored outcome of ``limit`` first, and the race would get another winner. This module prevents that:

1. This package cannot see the race itself, only the function's *reaction* to an outcome: what it does before it
   receives the next one. The caller (``sequencer.py``) collects the losers of each outcome in a ``Reaction``. A step, a
   sleep or a wait (an *operation*) loses if the function reacts by cancelling it.
2. ``Races.decide`` compares the reaction with the stored races, and notes a new race.
3. ``Races.store`` writes the names of the losers into the winner's step. That happens before the attempt begins any
   further work, or fails the task with the winner's error.
4. In a later attempt, the stored race is *pending* until the attempt *repeats* it, which means that the same step wins
   again, or that all its losers lose again.

Two rules apply while a race is pending:

* Its losers neither return nor run. The caller asks ``winner_over`` which steps it must hold back. If nothing that
  could lead to the winner is left, it pauses the task with ``pause_for_loser``.
* No other race may be decided in its place. If one is, ``decide`` returns a ``Suspended``, which pauses the task.

An operation can also lose without being cancelled. Suppose that the function leaves ``limit`` running after
``asyncio.wait`` has returned, and awaits it later. It has lost because the outcome of ``quote`` has ended another
asyncio task (a *branch*) of the same ``asyncio.wait`` or ``as_completed``. Such a race is *open*: its loser may still
return to the function.

A function that resumes from a checkpoint skips a part of its code, and may never reach a stored race. So several checks
are relaxed if the task has a checkpoint.

A ``Record`` is a step as the cluster stores it, and ``Records.earlier`` has the steps that earlier attempts have
reached. The cluster numbers the steps in the order of their ends: that number is ``end_order`` in a record, and
``Records.orders`` has it by name. ``began_since(a, b)`` is true if the cluster knows that step ``a`` began at or after
the end of step ``b``.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from math import inf
from typing import TYPE_CHECKING, Any

from ..steps.errors import Suspended
from .deployments import began_since
from .records import LOSERS_MAX, Record, Records, Store

if TYPE_CHECKING:
    from .operations import Operation


@dataclass
class Reaction:
    """The part of an attempt between the outcome of the step ``winner`` and the next outcome."""

    winner: str
    #: The branch that has received the outcome.
    task: asyncio.Task[Any] | None
    #: The logical time at which the reaction began: a counter that orders the events of this attempt.
    began: int
    #: The operations in the other branches of a ``wait`` or ``as_completed``. They lose if the winner's branch ends.
    rivals: list[Operation]
    #: The names of the operations that have lost, each with true if its step may still return to the function.
    losers: dict[str, bool] = field(default_factory=dict)
    #: The number of losers that :meth:`Races.decide` has seen.
    decided: int = 0
    #: The stored race that this reaction has repeated.
    race: Record | None = None


class Races:
    """The stored races that an attempt has yet to repeat, and the new ones that it has yet to store.

    A stored race is the record of its winner. ``store`` sends requests about steps to the cluster, and ``reached`` has
    the names of the steps that the attempt has reached so far.
    """

    def __init__(self, store: Store, records: Records, reached: Collection[str]) -> None:
        self._store = store
        self._records = records
        self._reached = reached
        #: The steps whose outcomes the function has received, each with the logical time of its first return.
        self.received: dict[str, int] = {}
        #: The reactions whose losers are not stored yet, by the name of the step in which they will be stored.
        self.unstored: dict[str, Reaction] = {}
        #: The winners of the stored races that this attempt has repeated or waived.
        self._repeated: set[str] = set()
        #: True once the store has refused a race, as the store of a single step does.
        self._is_refused = False
        self._lock = threading.Lock()

    def winner_over(self, name: str) -> str | None:
        """Return the winner of a stored race in which this step has yet to lose."""
        # `_by_loser` is cached, so it must not be used before the steps of earlier attempts are loaded.
        races = self._by_loser.get(name, ()) if self._records.is_read else ()
        return next((it["name"] for it in races if self._is_pending(it)), None)

    def losers_to(self, winner: str) -> Collection[str]:
        """Return the losers of the stored race that this step has won, unless the attempt has repeated it."""
        race = self._by_winner.get(winner)
        return race["losers"] if race and self._is_pending(race) else ()

    def waive(self, winner: str) -> None:
        """Stop expecting the attempt to repeat the race that this step has won."""
        self._repeated.add(winner)

    def decide(self, reaction: Reaction) -> Suspended | None:
        """Note the new losers of a reaction. Returns a pause if they contradict an earlier attempt."""
        if reaction.decided == len(reaction.losers):
            return None
        reaction.decided = len(reaction.losers)
        # Find the stored race that the reaction repeats: one with the same winner, or else with the same losers.
        race = reaction.race or self._by_winner.get(reaction.winner) or self._race_with_same_losers(reaction)
        reaction.race = race

        # A step that has not won before may reveal that the code has changed.
        has_new_winner = race is None or race["name"] != reaction.winner
        if has_new_winner and (pause := self._contradiction(reaction)):
            return pause

        if race is None:
            self.unstored[reaction.winner] = reaction
            return None
        self._repeated.add(race["name"])
        # Store the race again if it has new losers, and has room for them. It stays in the step of its first winner,
        # even if a deployment has renamed that step.
        if len(race["losers"]) < LOSERS_MAX and reaction.losers.keys() - race["losers"]:
            self.unstored[race["name"]] = reaction
        return None

    def store(self) -> None:
        """Store the new races in their order. This blocks."""
        with self._lock:
            for winner, reaction in self.unstored.copy().items():
                losers = reaction.losers.copy()
                # After one refusal, no further race is stored. Otherwise a later attempt would decide the refused race
                # while a stored one is pending, and would mistake that for a change of the code.
                if not self._is_refused:
                    is_open = any(losers.values())
                    self._is_refused = not self._store.win(winner, [*losers][:LOSERS_MAX], is_open=is_open)
                del self.unstored[winner]

    def store_only_won_by(self, blamed: Collection[str]) -> None:
        """Store the races that the ``blamed`` steps have won, before the task fails permanently. This blocks.

        The blamed steps are those whose errors fail the task. A replay runs them again, and must restart the timers
        that have lost to them, so it needs these races.

        The other unstored races are dropped, because they may be no races at all. An error cancels all operations that
        are still running, even in a ``gather``, so these only look like losers. A replay that awaits them would pause.
        """
        for winner in self.unstored.copy():
            # A step that waits for the first of several children (`first`) names that child in its field `winner`.
            # The step's error is blamed on the child, so its race is kept, too.
            if winner not in blamed and (self._records.get(winner) or {}).get("winner") not in blamed:
                del self.unstored[winner]
        self.store()

    def _race_with_same_losers(self, reaction: Reaction) -> Record | None:
        """Return the first pending race whose losers have all lost in this reaction."""
        return next((it for it in self._pending() if reaction.losers.keys() >= {*it["losers"]}), None)

    def _contradiction(self, reaction: Reaction) -> Suspended | None:
        """Return a pause if this reaction, whose winner has won no stored race, contradicts an earlier attempt.

        Either one of its losers has returned its outcome to an earlier attempt, or it takes the place of a pending
        race.
        """
        wins = f"`{reaction.winner}` wins a race against"

        # A step cannot begin to lose if an earlier attempt has already received its outcome.
        stored_losers = reaction.race["losers"] if reaction.race else ()
        new_losers = (
            it for it in reaction.losers if it not in stored_losers and not self._joined_race_late(it, reaction)
        )
        if loser := next(filter(self._was_received, new_losers), None):
            return _pause(f"{wins} `{loser}`, whose outcome an earlier attempt has received")

        # A reaction that repeats a stored race replaces none.
        if reaction.race:
            return None
        # A new race cannot be decided where an earlier attempt has decided another one.
        replaced_races = (it for it in self._pending() if self._is_replaced(it, reaction))
        if race := next(replaced_races, None):
            earlier = f"an earlier attempt saw `{race['name']}` win against `{race['losers'][0]}`"
            return _pause(f"{wins} `{min(reaction.losers)}`, but {earlier}")
        return None

    def _joined_race_late(self, loser: str, reaction: Reaction) -> bool:
        """Return true if a loser keeps running, and an earlier attempt has begun it only after the end of the winner.

        Work outside of steps may have delayed it in that attempt, so that there was no race. Its loss is then no
        contradiction, because its outcome still returns after the winner's.
        """
        step, winner = self._records.get(loser), self._records.get(reaction.winner)
        may_still_return = reaction.losers[loser]
        return may_still_return and step is not None and winner is not None and began_since(step, winner)

    def _was_received(self, name: str) -> bool:
        """Return true if the function has received the outcome of this step in an earlier attempt.

        Outcomes return in the order of their ends, and the winner of each stored race has certainly returned. So a step
        that ended no later than the last of these winners has returned, too. The exception is a loser, which was held
        back. It is recognised by a lost race that this attempt has not repeated, even if a checkpoint may skip that
        race.
        """
        last_race = next(reversed(self._by_winner.values()), None)
        has_ended_by_then = last_race is not None and 0 < self._records.orders.get(name, 0) <= last_race["end_order"]
        return has_ended_by_then and all(it["name"] in self._repeated for it in self._by_loser.get(name, ()))

    def _is_replaced(self, race: Record, reaction: Reaction) -> bool:
        """Return true if the race of this reaction takes the place of a pending race.

        It does not if the function is still on its way to the pending race, or has already passed it.
        """
        winner = self._records.get(reaction.winner)
        # The stored race does not count as replaced in these cases:
        # - The task has a checkpoint, from which the function may resume behind the race.
        # - The race has the `attempt` 0, so it is from a dead task that this one replays. The replay may repeat any
        #   race in front of it.
        # - The new winner has no record, or the stored race began after its end and so still lies ahead.
        if self._records.has_checkpoint or not race.get("attempt") or winner is None or began_since(race, winner):
            return False

        # Find the first step that began after the stored race. If the function received its outcome before this
        # reaction, it has already passed the race. Otherwise the reaction is in the race's place.
        following = (it["name"] for it in self._records.earlier if it is not race and began_since(it, race))
        following_received_at = self.received.get(next(following, ""), inf)  # Infinite if it was not received.
        return following_received_at >= reaction.began

    def _pending(self) -> Iterator[Record]:
        return filter(self._is_pending, self._by_winner.values())

    def _is_pending(self, race: Record) -> bool:
        """Return true if the attempt has yet to repeat a stored race."""
        # A checkpoint may skip the winner of an open race, and resume where the function awaits a loser.
        may_be_skipped = self._records.has_checkpoint and race.get("is_open_race") and race["name"] not in self._reached
        return race["name"] not in self._repeated and not may_be_skipped

    @cached_property
    def _by_winner(self) -> dict[str, Record]:
        """The races of earlier attempts, in the order in which they were decided."""
        races = (it for it in self._records.earlier if it.get("losers"))
        return {it["name"]: it for it in sorted(races, key=lambda it: it["end_order"])}

    @cached_property
    def _by_loser(self) -> dict[str, list[Record]]:
        races: dict[str, list[Record]] = {}
        for race in self._by_winner.values():
            for loser in race["losers"]:
                races.setdefault(loser, []).append(race)
        return races


def pause_for_loser(loser: str, winner: str | None) -> Suspended:
    """Return the pause for a loser that the function still awaits, although nothing but waits can come before it."""
    return _pause(f"`{loser}` has lost a race to `{winner}` in an earlier attempt, and could win it in this one")


def _pause(contradiction: str) -> Suspended:
    return Suspended("", f"{contradiction}; deploy the earlier code again, or put the change behind `patched_async`")
