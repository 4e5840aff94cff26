"""The steps of a task in memory, for tests.

A workflow saves each of its steps through a ``Store`` (``records.py``), which normally sends it to the cluster. This
file has two stores that need no cluster. Most of their methods return the step as it is stored.

* ``LocalStore`` imitates a cluster over several attempts, with a simulated clock. When the function has to wait, for
  example in a sleep of one day, its attempt ends. ``advance`` then moves the clock by a day, and the next attempt finds
  the sleep finished.
* ``EagerStore`` ends each step immediately, for a function that is called directly. Its methods have the same meanings
  as the methods of ``LocalStore``, so read that class first.

In a ``LocalStore``, events happen only while the task waits: first the signals of the test arrive, then children end,
and then the clock jumps to the next timer. Of several awaited steps, the one that the function began first gets its
event first. If one branch of the function waits while another is still busy, the attempt cannot end. The workflow then
calls ``pass_time`` periodically, which moves the simulated clock by at most the real time that has passed.

The *record* of a step is a dictionary like the one that a cluster returns. Its main fields are:

* ``kind``: ``run`` for code, ``sleep``, ``signal`` or ``children``. A *wait* is a ``sleep`` or a ``signal`` step.
* ``state``: ``pending``, ``done``, ``failed``, or ``elapsed`` for a wait whose time has passed.
* ``number``: the position of the step in the order in which the steps have begun.
* ``is_reached``: true once the function has come to the step, and false again for a withdrawn wait (see below).
* ``is_required``: true if later attempts must reach the step (see ``missed.py``).
* ``attempt``: the attempt that began the step. It is always 1 here, and shows that a withdrawn wait had begun.
* ``of``: the names of the signals and other steps that can end a wait. If a step has ended it, that is its ``winner``.
* ``end_order``: the position of the step in the order in which the steps have ended.
* ``is_resting``: true during the delay before the next try of a step's code.
* ``due``: the time at which a wait elapses, by the simulated clock. A withdrawn wait has it as a date, in ``until``.
* ``can_withdraw``: true for a wait for signals that is open, or that has taken a signal.

Waits for signals need the most care. The test's signals are in the ``Inbox``, and a wait *takes* one from there. But
the function may have stopped awaiting that wait, for example because another step has ended first. To avoid losing the
signal, the workflow then *withdraws* the wait: its signal returns to the inbox for a later wait, and its record looks
as if the function had not reached it. If the same wait begins again, it keeps its number and its deadline.

A signal that the function has already seen must normally not return. So the set ``unreceived`` has the waits from which
the function has not received a signal, whether or not they have taken one:

1. A wait for signals enters the set when it begins, and stays there when it takes a signal.
2. The store cannot see the function read that signal. It assumes so when the function begins another step or its
   attempt ends, and ``note_received`` then removes all finished waits from the set.
3. If the function later turns out to be still waiting for such a wait, ``advance`` puts it back.
4. A wait also leaves the set when it is withdrawn, or ends without a signal.

The field ``can_withdraw`` stays true after stage 2, because a wait that is cancelled returns its signal even then.
"""

from __future__ import annotations

import itertools
import math
import threading
import time
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timezone
from typing import Any

from ..._forms.fields import date_of
from ..._submission.describe import describe
from ..._submission.undo import describe_undo
from ...batch._uploads import describe_member
from ...errors import Mistake
from ...tasks import Call
from ..records import (
    CHILDREN_MAX,
    LEVELS_MAX,
    LOSERS_MAX,
    STEPS_MAX,
    UNDOS_MAX,
    VALUES_MAX,
    WAIT_MAX,
    NewChild,
    Record,
    is_ready,
)
from .inbox import Inbox

#: A call with the description of its task.
Described = tuple[Call[Any], Mapping[str, Any]]

#: Runs a described child, and returns its status.
RunChild = Callable[[Call[Any], Mapping[str, Any]], Mapping[str, Any]]


@dataclass
class _Round:
    """The data that a store discards when the workflow calls ``restart``. The keys are names of steps."""

    steps: dict[str, dict[str, Any]] = field(default_factory=dict)
    undos: dict[str, Described] = field(default_factory=dict)
    #: The times at which open waits and backoffs end.
    timers: dict[str, float] = field(default_factory=dict)
    #: The children that have not run.
    unstarted: dict[str, list[Described]] = field(default_factory=dict)
    #: The steps that have ended, in that order.
    ended: list[str] = field(default_factory=list)
    #: The deadlines that withdrawn waits keep, in case they begin again.
    withdrawn: dict[str, float] = field(default_factory=dict)
    #: The waits for signals that are open, or have taken a signal that the function has not received (see above).
    unreceived: set[str] = field(default_factory=set)
    #: The size of all values in bytes.
    size: int = 0


class LocalStore:
    """The steps of a task, with the rules and the limits of a cluster.

    ``level`` is the depth of the task in its tree of parents and children.
    For an undo task, ``undone`` is the record of the step that it undoes.
    """

    def __init__(self, run_child: RunChild, level: int, undone: Record | None = None) -> None:
        self.round = _Round()
        #: The independent tasks that it has submitted, by their keys. They run after its end.
        self.spawned: dict[str, Described] = {}
        self._undone = undone
        #: The number of failed attempts since the last progress.
        self.failures = 0
        self._run_child = run_child
        self._level = level
        self._now = time.time()
        self._inbox = Inbox()
        self._lock = threading.RLock()

    # ---- during an attempt, in any thread ----

    def read(self) -> Iterable[Record]:
        """Return all steps, for an attempt that begins."""
        with self._lock:
            return [{**it, "is_unreceived": name in self.round.unreceived} for name, it in self.round.steps.items()]

    def announce(self, name: str) -> None:
        """Record that the code of a step without an undo task is about to run."""
        with self._lock:
            self._open(name, "run")

    def add_undo(self, name: str, undo: Call[Any]) -> Record:
        """Record the undo task of a step whose code is about to run."""
        with self._lock:
            self._note_undo(name, undo)
            return dict(self._open(name, "run"))

    def save(self, name: str, outcome: dict[str, Any]) -> Record:
        """End a step with the output or the error of its code, unless it has already ended."""
        with self._lock:
            check_limit(len(outcome.get("effects", ())), EFFECTS_MAX, f"effects of the step `{name}`")
            step = self._open(name, "run")
            if step["state"] == "pending":
                step["is_required"] = not outcome.get("is_patch")
                self._end(name, "failed" if "error" in outcome else "done", **outcome)
            return dict(step)

    def retry(self, name: str, tries: int, error: str, pause_ms: int) -> Record:
        """Record that the code of a step has failed ``tries`` times, and may run again after ``pause_ms``."""
        with self._lock:
            self._open(name, "run").update(tries=tries, last_error=error, is_resting=pause_ms > 0)
            self.failures = 0
            if pause_ms:
                self.round.timers[name] = self._now + pause_ms / 1000
            return dict(self.round.steps[name])

    def blame(self, name: str) -> None:
        """Do nothing. A cluster notes the step that a replay must run again, but this task is never replayed."""

    def wait(self, name: str, kind: str, end: dict[str, Any]) -> Record:
        """Begin a wait, or return its record. ``end`` says what ends it: ``until``, ``timeout_ms`` or ``of``."""
        with self._lock:
            if name not in self.round.steps or name in self.round.withdrawn:
                self._begin_wait(name, kind, end)
            elif (step := self.round.steps[name])["state"] == "pending" and step["of"] and "of" in end:
                # The wait is still open, and the code may list other signals and steps for it this time.
                step["of"] = end["of"]
                self._end_by_finished_step(name)
            return dict(self.round.steps[name])

    def add_children(
        self, name: str, new: Sequence[NewChild], submitted: int, undo: Call[Any] | None, options: Mapping[str, Any]
    ) -> Record:
        """Begin a step with child tasks. They run only when the task waits, in ``advance``.

        ``submitted`` counts the children that an interrupted earlier call has already added. The stores in this file
        ignore it, because they add all children together.
        """
        check_limit(len(new), CHILDREN_MAX, f"children of the step `{name}`")
        check_limit(self._level + 1, LEVELS_MAX, "levels of tasks")
        children: list[Described] = [(call, describe_member(call, options)) for call, _ in new]
        with self._lock:
            if undo is not None:
                self._note_undo(name, undo)
            self._open(name, "children")["children"] = {"total": len(new), "submitted": len(new)}
            self.round.unstarted[name] = children
            return dict(self.round.steps[name])

    def children(self, record: Record) -> Iterable[Mapping[str, Any]]:
        # `ends` is a field of the local stores only. It has the final status of each child.
        ends: list[Mapping[str, Any]] = record["ends"]
        return ends

    def spawn(self, call: Call[Any], key: str, options: Mapping[str, Any]) -> str:
        """Record a task that is independent of this one, once for each idempotency key. Returns a made-up id."""
        with self._lock:
            self.spawned.setdefault(key, (call, describe(call, {**options, "key": key})))
            return f"t{[*self.spawned].index(key) + 1}"

    def win(self, name: str, losers: Sequence[str], *, is_open: bool) -> None:
        """Record the outcome of a *race*, in which the function awaits the first of several steps.

        The step ``name`` has won, and the ``losers`` are the others. A later attempt reads these fields to give the
        race the same winner, although the losers may have ended by then.

        ``is_open`` is true if a loser was not cancelled, so that the function may still await its result. An attempt
        that resumes from a checkpoint may then skip the winner.
        """
        with self._lock:
            step = self.round.steps[name]
            known = [*dict.fromkeys([*step.get("losers", ()), *losers])]
            step.update(losers=known[:LOSERS_MAX], is_open_race=step.get("is_open_race", False) or is_open)

    def withdraw(self, record: Record, *, is_cancelled: bool) -> Record:
        """Withdraw a wait for a signal, and return its signal to the inbox if it has taken one.

        If the function has already received that signal, the wait stays as it is, unless it ``is_cancelled``.
        """
        name = record["name"]
        with self._lock:
            step = self.round.steps[name]
            if step.get("can_withdraw") and (is_cancelled or name in self.round.unreceived):
                self._inbox.put_back(name)
                self.round.size -= len(step.get("output", "").encode())
                self.round.timers.pop(name, None)
                self.round.unreceived.discard(name)

                # The step becomes an unreached wait again, and keeps its number and its deadline (`due`).
                self.round.withdrawn[name] = step["due"]
                until = datetime.fromtimestamp(step["due"], timezone.utc).isoformat()
                fields = {"number": step["number"], "attempt": 1, "is_reached": False, "until": until}
                step = _record(name, "signal", "pending", **fields)
                self.round.steps[name] = step
            return dict(step)

    def undone_step(self, task: str, name: str) -> Record | None:
        return self._undone

    def pass_time(self, names: Sequence[str], seconds: float) -> None:
        """Let the events of this many seconds happen, or stop earlier when one of these steps is ready."""
        deadline = self._now + seconds
        if not self.advance(names, deadline):
            self._now = deadline

    def note_checkpoint(self) -> None:
        """Let later attempts skip the steps that have begun so far."""
        with self._lock:
            for step in self.round.steps.values():
                step["is_required"] = False

    def note_received(self) -> None:
        """Count the signals of all finished waits as received, so that only open waits stay in ``unreceived``.

        This is called when the function has continued or its attempt has ended, so that it may have used them.
        """
        with self._lock:
            steps = self.round.steps
            self.round.unreceived = {it for it in self.round.unreceived if steps[it]["state"] == "pending"}

    def _open(self, name: str, kind: str) -> dict[str, Any]:
        """Return the record of a step. Creates it if the step is new, or is a withdrawn wait that begins again."""
        steps = self.round.steps
        if name not in steps:
            number, self.failures = len(steps) + 1, 0
        elif name in self.round.withdrawn:
            # The wait begins again, so it stops being withdrawn.
            del self.round.withdrawn[name]
            number = steps[name]["number"]
        else:
            return steps[name]

        check_limit(number, STEPS_MAX, "steps before a `restart`", are_steps=True)
        steps[name] = _record(name, kind, "pending", number=number, attempt=1, is_required=True)
        # The function has come to a new step, so it has got past the waits that have ended.
        self.note_received()
        return steps[name]

    def _note_undo(self, name: str, undo: Call[Any]) -> None:
        if name not in self.round.undos:
            check_limit(len(self.round.undos) + 1, UNDOS_MAX, "undo tasks")
            self.round.undos[name] = undo, describe_undo(undo)

    def _begin_wait(self, name: str, kind: str, end: dict[str, Any]) -> None:
        seconds = _seconds_until(end, self._now)
        check_limit(seconds, WAIT_MAX, f"seconds for the wait `{name}`")
        # A withdrawn wait that begins again keeps its first deadline. Read that before `_open` deletes it.
        due = self.round.timers[name] = self.round.withdrawn.get(name, self._now + seconds)
        self._open(name, kind).update(of=end.get("of", ()), due=due, can_withdraw=kind == "signal")
        if kind == "signal":
            self.round.unreceived.add(name)

        # The wait ends immediately if one of the steps in `of` has already ended.
        if self._end_by_finished_step(name):
            return
        # It also ends if its time has already passed, but a signal in the inbox takes precedence over the timeout.
        if due <= self._now:
            has_taken_signal = self._end_by_signal(name)
            if not has_taken_signal:
                self._end(name, "elapsed")

    # ---- between attempts ----

    def restart(self) -> None:
        self.round, self.failures = _Round(), 0
        self._inbox.restart()

    def advance(self, names: Sequence[str], end: float = math.inf) -> bool:
        """Let events happen until one of these steps has ended, or may try its code again.

        Returns false if no event is left, or if the time ``end`` comes first.
        """
        timers, unstarted = self.round.timers, self.round.unstarted
        with self._lock:
            # `note_received` may have assumed that the function has received the signals of these steps. It has not,
            # because it is still waiting for them.
            self.round.unreceived.update(name for name in names if self.round.steps[name].get("can_withdraw"))
        while True:
            with self._lock:
                if any(is_ready(self.round.steps[name]) for name in names):
                    return True

                # First, end a wait by a finished step or by a signal. `any` stops after one, so each pass of the loop
                # makes one event happen.
                waits = _in_order(timers, names)
                if any(map(self._end_by_finished_step, waits)) or any(map(self._end_by_signal, waits)):
                    continue

                # No wait can end immediately. Run children if there are any, and otherwise jump to the next timer.
                step_with_children = next(iter(_in_order(unstarted, names)), None)
                if step_with_children is None:
                    if not waits:
                        return False
                    earliest = min(waits, key=timers.__getitem__)
                    if timers[earliest] > end:
                        return False
                    self._fire_timer(earliest)
                    continue
            # The children run outside the lock.
            self._run_children(step_with_children)

    def _end_by_finished_step(self, name: str) -> bool:
        """End a wait if a sleep or a step with children in its list ``of`` has ended. Returns true in that case."""
        sources = self.round.steps[name].get("of", ())
        ended = (it for it in self.round.ended if it in sources) if sources else ()
        winner = next((it for it in ended if self.round.steps[it]["kind"] in ("sleep", "children")), None)
        if winner is not None:
            self._end(name, "done", winner=winner)
        return winner is not None

    def _end_by_signal(self, name: str) -> bool:
        """End a wait with a signal of the test. Returns true if there is one."""
        step = self.round.steps[name]
        signal = self._inbox.take(name, step["of"]) if step["kind"] == "signal" else None
        if signal is not None:
            self._end(name, "done", **signal)
        return signal is not None

    def _run_children(self, name: str) -> None:
        ends = [self._run_child(*child) for child in self.round.unstarted[name]]
        with self._lock:
            del self.round.unstarted[name]
            self._end(name, "done", ends=ends)

    def _fire_timer(self, name: str) -> None:
        """Move the clock to the timer of a step. That ends a wait, or the delay before the next try of its code."""
        self._now = max(self._now, self.round.timers.pop(name))
        # Removing `is_resting` lets the code run again. A step without that flag is a wait.
        if not self.round.steps[name].pop("is_resting", False):
            self._end(name, "elapsed")

    def _end(self, name: str, state: str, **fields: Any) -> None:
        """Give a step its final state and these fields. That counts as progress, which resets ``failures``."""
        size = self.round.size + len(fields.get("output", "").encode())
        check_limit(size, VALUES_MAX, "bytes in the values of all steps")
        self.round.size, self.failures = size, 0
        self.round.timers.pop(name, None)
        self.round.ended.append(name)
        step = self.round.steps[name]
        step.update(fields, state=state, end_order=len(self.round.ended))
        # A step without a value has no signal that it could return to the inbox.
        if "output" not in fields:
            step["can_withdraw"] = False
            self.round.unreceived.discard(name)


class EagerStore:
    """Ends each step immediately and has no limits, so that a function runs to its end in one call.

    A name can be used again, because the direct calls of a thread share a store.
    """

    def __init__(self, run_child: RunChild, effects: list[dict[str, Any]], undone: Record | None = None) -> None:
        self.undos: dict[str, Described] = {}
        #: The steps that have ended and have an undo task.
        self.steps: dict[str, Record] = {}
        self._undone = undone
        self._end_numbers, self._ids = itertools.count(1), itertools.count(1)
        self._inbox = Inbox()
        self._run_child = run_child
        self._effects = effects
        #: The names of the waits of the current call.
        self._waits: set[str] = set()
        #: The time in seconds that each sleep would take. Children take none.
        self._durations: dict[str, float] = {}

    def read(self) -> Iterable[Record]:
        return ()

    def announce(self, name: str) -> None:
        """Do nothing, because no later attempt reads these steps."""

    def add_undo(self, name: str, undo: Call[Any]) -> Record:
        self.undos[name] = undo, describe_undo(undo)
        return _record(name, "run", "pending")

    def save(self, name: str, outcome: dict[str, Any]) -> Record:
        self._effects += outcome.get("effects", ())
        return self._end(name, "run", "failed" if "error" in outcome else "done", **outcome)

    def retry(self, name: str, tries: int, error: str, pause_ms: int) -> Record:
        return _record(name, "run", "pending", tries=tries, last_error=error)

    def blame(self, name: str) -> None:
        """Do nothing. A cluster notes the step that a replay must run again, but this task is never replayed."""

    def wait(self, name: str, kind: str, end: dict[str, Any]) -> Record:
        # Names are unique within one call of a function, so a repeated name shows that another call has begun.
        if name in self._waits:
            self._waits.clear()
            self._inbox.restart()
        self._waits.add(name)
        seconds, sources = _seconds_until(end, time.time()), end.get("of", ())

        # A sleep elapses immediately. A wait for signals takes a signal if there is one. Otherwise the shortest of its
        # source steps wins, provided that it would have ended within the timeout.
        if kind == "sleep":
            self._durations[name] = seconds
        elif signal := self._inbox.take(name, sources):
            return self._end(name, kind, "done", of=sources, can_withdraw=True, **signal)
        elif ended := [it for it in sources if it in self._durations and self._durations[it] <= seconds]:
            return self._end(name, kind, "done", of=sources, winner=min(ended, key=self._durations.__getitem__))
        return self._end(name, kind, "elapsed", of=sources)

    def add_children(
        self, name: str, new: Sequence[NewChild], submitted: int, undo: Call[Any] | None, options: Mapping[str, Any]
    ) -> Record:
        if undo is not None:
            self.add_undo(name, undo)
        self._durations[name] = 0.0
        ends = [self._run_child(call, describe_member(call, options)) for call, _ in new]
        return self._end(name, "children", "done", children={"total": len(ends), "submitted": len(ends)}, ends=ends)

    def children(self, record: Record) -> Iterable[Mapping[str, Any]]:
        ends: list[Mapping[str, Any]] = record["ends"]
        return ends

    def spawn(self, call: Call[Any], key: str, options: Mapping[str, Any]) -> str:
        self._run_child(call, describe(call, {**options, "key": key}))
        return f"t{next(self._ids)}"

    def win(self, name: str, losers: Sequence[str], *, is_open: bool) -> None:
        """Do nothing, because no later attempt repeats the race."""

    def withdraw(self, record: Record, *, is_cancelled: bool) -> Record:
        self._inbox.put_back(record["name"])
        return {**record, "is_reached": False}

    def undone_step(self, task: str, name: str) -> Record | None:
        return self._undone

    def _end(self, name: str, kind: str, state: str, **fields: Any) -> Record:
        number = next(self._end_numbers)
        record = _record(name, kind, state, number=number, end_order=number, **fields)
        if name in self.undos:
            self.steps[name] = record
        return record


def check_limit(count: float, most: float, things: str, *, are_steps: bool = False) -> None:
    """Raise a ``Mistake`` if a cluster would refuse this many ``things``. ``are_steps`` marks the limit on steps."""
    if count > most:
        mistake = Mistake(f"a cluster allows at most {most:.0f} {things}, not {count:.0f}")
        mistake.is_out_of_steps = are_steps
        raise mistake


def _in_order(opened: Collection[str], awaited: Sequence[str]) -> list[str]:
    """Return the ``opened`` steps, with the ``awaited`` ones among them rearranged into their given order.

    Threads open the awaited steps in any order, and a test must be deterministic. The others keep their positions. For
    example, ``opened`` of ``[b, x, a]`` and ``awaited`` of ``[a, b]`` give ``[a, x, b]``.
    """
    ordered = dict.fromkeys(name for name in awaited if name in opened)
    following = iter(ordered)
    return [next(following) if name in ordered else name for name in opened]


def _record(name: str, kind: str, state: str, **fields: Any) -> dict[str, Any]:
    return {"name": name, "kind": kind, "state": state, "is_reached": True, **fields}


def _seconds_until(end: Mapping[str, Any], now: float) -> float:
    """Return the length of a wait that ends at ``until`` or after ``timeout_ms``, by default the longest allowed."""
    until = date_of(end.get("until"))
    return until.timestamp() - now if until else float(end.get("timeout_ms", WAIT_MAX * 1000)) / 1000


#: The number of effects of a step or a result.
EFFECTS_MAX = 128
