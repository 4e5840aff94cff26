"""Makes each race in an ``async`` workflow keep its winner in later attempts.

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
4. In a later attempt, the stored race is *pending* until the attempt *repeats* it: the same step wins, and all its
   losers lose again.

While a race is pending, its losers neither return nor run. The caller asks ``winner_over`` which steps it must hold
back. If nothing that could lead to the winner is left, it pauses the task with ``pause_for_loser``.

A race is *required* if its winner is (``missed.py``), and the task then begins nothing new until it has repeated the
race. Any other race is from before a checkpoint, a replay or an upgrade, so the function may take another way through
it. It counts as repeated if either the same step wins, or the same losers lose.

An operation can also lose without being cancelled. Suppose that the function leaves ``limit`` running after
``asyncio.wait`` has returned, and awaits it later. It has lost because the outcome of ``quote`` has ended an asyncio
task (a *branch*) while the function awaited the first of several. Such a race is *open*: its loser may still return to
the function.

A ``Record`` is a step as the cluster stores it, and ``Records.earlier`` has the steps that earlier attempts have
reached.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Collection, Iterator
from dataclasses import dataclass, field
from functools import cached_property
from typing import TYPE_CHECKING, Any

from ..steps.errors import Suspended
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
    #: The other open operations, if the function awaits the first of several. They lose if the winner's branch ends.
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
        #: The steps whose outcomes the function has received.
        self.received: set[str] = set()
        #: The reactions whose losers are not stored yet, by the name of the step in which they will be stored.
        self.unstored: dict[str, Reaction] = {}
        #: The winners of the stored races that this attempt has repeated or waived.
        self._repeated: set[str] = set()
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

    def first_required(self) -> Record | None:
        """Return the first required race that the attempt has yet to repeat."""
        return next((it for it in self._pending() if it.get("is_required")), None) if self._records.is_read else None

    def was_cancelled(self, step: Record) -> bool:
        """Return true if an earlier attempt has cancelled this step as the loser of a race."""
        return any(not race.get("is_open_race") for race in self._by_loser.get(step["name"], ()))

    def waive(self, winner: str) -> None:
        """Stop expecting the attempt to repeat the race that this step has won."""
        self._repeated.add(winner)

    def decide(self, reaction: Reaction) -> None:
        """Note the new losers of a reaction, which either repeats a stored race or decides a new one."""
        if reaction.decided == len(reaction.losers):
            return
        reaction.decided = len(reaction.losers)
        race = reaction.race or self._by_winner.get(reaction.winner) or self._race_with_same_losers(reaction)
        reaction.race = race
        if race is None:
            self.unstored[reaction.winner] = reaction
            return
        if race.get("is_required") and not self._have_all_lost(race, reaction):
            return
        self._repeated.add(race["name"])
        # Store the race again if it has new losers, and has room for them.
        if len(race["losers"]) < LOSERS_MAX and reaction.losers.keys() - race["losers"]:
            self.unstored[race["name"]] = reaction

    def store(self) -> None:
        """Store the new races in their order. This blocks."""
        with self._lock:
            for winner, reaction in self.unstored.copy().items():
                losers = reaction.losers.copy()
                self._store.win(winner, [*losers][:LOSERS_MAX], is_open=any(losers.values()))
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
        """Return the first pending race that is not required, and whose losers have all lost in this reaction."""
        races = (it for it in self._pending() if not it.get("is_required"))
        return next((it for it in races if reaction.losers.keys() >= {*it["losers"]}), None)

    def _have_all_lost(self, race: Record, reaction: Reaction) -> bool:
        # A call of `patched` can lose like a step, but the code may drop it.
        return all(it in reaction.losers or (self._records.get(it) or {}).get("is_patch") for it in race["losers"])

    def _pending(self) -> Iterator[Record]:
        return filter(self._is_pending, self._by_winner.values())

    def _is_pending(self, race: Record) -> bool:
        """Return true if the attempt has yet to repeat a stored race."""
        # A checkpoint may skip the winner of an open race, and resume where the function awaits a loser.
        is_optional = self._records.has_checkpoint and race.get("is_open_race") and not race.get("is_required")
        return race["name"] not in self._repeated and not (is_optional and race["name"] not in self._reached)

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
    why = f"`{loser}` has lost a race to `{winner}` in an earlier attempt, and could win it in this one"
    return Suspended("", f"{why}; {RACE_REMEDY}")


#: The end of the message of a pause for a race.
RACE_REMEDY = "deploy the earlier code again, or put the change behind `patched`; `first` decides a race in one step"
