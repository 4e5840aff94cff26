"""Random workflows with races, whose code changes between attempts, and whose old and new workers run together."""

from __future__ import annotations

import asyncio
import copy
import itertools
import random
import time
from collections import defaultdict
from dataclasses import dataclass, field, replace
from typing import Any

import tenure

PHASES = 3

JOINS = ["gather", "race", "race", "open-race"]

#: The queued signals of each workflow. It takes those that its waits have left over at its end.
MESSAGES = [f"message-{number}" for number in range(8)]


@dataclass(frozen=True)
class Action:
    kind: str
    name: str
    #: The patches that decide whether it runs, each with the answer for which it does.
    conditions: tuple[tuple[str, bool], ...] = ()


@dataclass
class Phase:
    #: `gather`, `race`, or `open-race`, which does not cancel its losers.
    join: str
    branches: list[list[Action]]
    #: The step after a race has the `same` name for each winner or its `own` name, or is a `blocking` one.
    follower: str
    #: How the function ends in front of this phase, if it does: `return`, `fatal` or `bug`.
    ending: str | None = None


@dataclass
class Run:
    """The path of one attempt."""

    reached: set[str] = field(default_factory=set)
    #: The argument that the code has given to each step that stores one, and the value that the step has returned.
    echoes: list[tuple[Any, Any]] = field(default_factory=list)
    messages: list[str] = field(default_factory=list)
    is_complete: bool = False


@dataclass
class World:
    """The versions of one workflow, and all that they have done."""

    dice: random.Random
    versions: list[list[Phase]]
    #: True if each attempt may get any version. Otherwise the versions follow each other.
    is_rolling: bool
    #: True if the function has a checkpoint, which skips its first step.
    has_checkpoint: bool
    #: True while a child fails, until the test mends that and replays the task.
    is_down: bool = False
    #: The number of attempts that may still be cut short.
    crashes: int = 3
    #: The index of the version that the workers have, and true if it cannot change.
    deployed: int = 0
    is_pinned: bool = False
    last_run: Run = field(default_factory=Run)
    #: The names of the steps and children whose code has run in any attempt.
    ledger: set[str] = field(default_factory=set)
    #: The key of each payment that a child has made.
    payments: list[str] = field(default_factory=list)
    #: The ids of the independent tasks that have reported each phase.
    reports: dict[int, set[str]] = field(default_factory=lambda: defaultdict(set))

    def may_crash(self) -> None:
        """Cut some attempts short."""
        if self.crashes and self.dice.random() < 0.05:
            self.crashes -= 1
            tenure.current().stop()

    def deploy_at_random(self) -> list[Phase]:
        if not self.is_pinned and self.dice.random() < 0.3:
            following = min(self.deployed + 1, len(self.versions) - 1)
            self.deployed = self.dice.randrange(len(self.versions)) if self.is_rolling else following
        return self.versions[self.deployed]


WORLDS: dict[int, World] = {}


def draw(seed: int, ways: list[str], is_rolling: bool) -> World:
    """Return a workflow with two deployments, each of which makes changes in these ways."""
    dice, names = random.Random(seed), (f"s{number}" for number in itertools.count())

    def action(is_patched: bool = False) -> Action:
        kind, name = dice.choice(["step", "step", "call", "sleep", "signal"]), next(names)
        return Action(kind, name, ((f"with-{name}", True),) if is_patched else ())

    def phase() -> Phase:
        branches = [[action() for _ in range(dice.randint(1, 2))] for _ in range(dice.randint(1, 3))]
        for branch in branches:
            if dice.random() < 0.15:
                branch.insert(0, action(is_patched=True))
        return Phase(dice.choice(JOINS), branches, dice.choice(["same", "own", "blocking"]))

    versions = [[phase() for _ in range(PHASES)]]
    for _ in range(2 if ways else 0):
        versions.append(copy.deepcopy(versions[-1]))
        for _ in range(dice.randint(1, 2)):
            way, changed = dice.choice(ways), dice.choice(versions[-1])
            place = dice.randrange(len(branch := dice.choice(changed.branches)))
            old, is_patched = branch[place], way.startswith("patched")
            if way.endswith("add"):
                branch.insert(place + dice.randrange(2), action(is_patched))
            elif is_patched:
                patch = f"without-{next(names)}"
                branch[place] = replace(old, conditions=(*old.conditions, (patch, False)))
                if way.endswith("rename"):
                    branch.insert(place + 1, Action(old.kind, next(names), (*old.conditions, (patch, True))))
            elif way == "rename":
                branch[place] = replace(old, name=next(names))
            elif way == "retype":
                branch[place] = replace(old, kind=action().kind)
            elif way == "join":
                changed.join = dice.choice(JOINS)
            elif way == "end":
                changed.ending = dice.choice(["return", "fatal", "bug"])
            elif len(branch) > 1:
                del branch[place]
                if way == "move":
                    target = dice.choice(dice.choice(versions[-1]).branches)
                    target.insert(dice.randint(0, len(target)), old)
    return World(dice, versions, is_rolling, has_checkpoint=dice.random() < 0.25)


@tenure.task(retries=0)
def errand(seed: int, name: str) -> None:
    WORLDS[seed].ledger.add(name)


@tenure.task(retries=0)
def settle(seed: int) -> None:
    run, world = tenure.current(), WORLDS[seed]
    run.step("pay", lambda: world.payments.append(run.step_key))
    if world.is_down:
        raise tenure.Fatal("an outage")


@tenure.task
def report(seed: int, phase: int) -> None:
    """Finish while the workflow continues. It has no signals, so the archive may take it."""
    run = tenure.current()
    run.step("report", WORLDS[seed].reports[phase].add, run.task)


class Program:
    """One attempt of a workflow."""

    def __init__(self, seed: int) -> None:
        self.seed, self.world, self.run = seed, WORLDS[seed], tenure.current()
        self.path = self.world.last_run = Run()

    async def result(self) -> None:
        run, seed = self.run, self.seed
        if self.world.has_checkpoint and not run.resume(False):
            await run.step_async("prepare", str)
            await run.checkpoint_async(True)
        await self.step("begin", None)
        for number, phase in enumerate(self.world.deploy_at_random()):
            if phase.ending == "return":
                return
            if phase.ending:
                self.world.crashes = 0  # A bug uses up the retries.
                raise tenure.Fatal("a new validation") if phase.ending == "fatal" else KeyError("a bug")
            await self.join(number, phase)
            await run.spawn_async(f"{number}/report", report.with_args(seed, number))
            await run.sleep_async(f"{number}/boundary", 0.01)
            if number == seed % PHASES:
                await run.call_async("settle", settle.with_args(seed))
        await run.signal_async("end")
        for number in itertools.count():
            if not await self.receive(f"rest-{number}", 0):
                self.path.is_complete = True
                return

    async def join(self, number: int, phase: Phase) -> None:
        tasks = [asyncio.ensure_future(self.follow(branch)) for branch in phase.branches]
        if phase.join != "gather":
            done, losers = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            winner = max(task.result() for task in done) if len(tasks) > 1 else ""
            for loser in losers if phase.join == "race" else ():
                loser.cancel()
            name = f"{number}/won-{winner if phase.follower == 'own' else ''}"
            if phase.follower == "blocking":
                self.path.reached.add(name)
                self.path.echoes.append((winner, self.run.step(name, self.work, name, winner)))
            else:
                await self.step(name, winner)
        await asyncio.gather(*tasks, return_exceptions=True)

    async def follow(self, branch: list[Action]) -> str:
        """Run a branch, and return the name of its last action."""
        last = ""
        for action in branch:
            last = action.name if await self.perform(action) else last
            self.world.may_crash()
        return last

    async def perform(self, action: Action) -> bool:
        """Run an action, and return true unless a patch has left it out."""
        run, name, dice = self.run, action.name, self.world.dice
        for patch, answer in action.conditions:
            if await run.patched_async(patch) != answer:
                return False
        if action.kind == "step":
            await self.step(name, None)
        elif action.kind == "call":
            self.path.reached.add(name)
            await run.call_async(name, errand.with_args(self.seed, name))
        elif action.kind == "sleep":
            await run.sleep_async(name, dice.choice([0, 0.01, 0.05]))
        else:
            await self.receive(name, 0.2)
        return True

    async def receive(self, name: str, timeout: float) -> Any:
        if message := await self.run.signal_async(name, timeout, of="message"):
            self.path.messages.append(message)
            await self.step(f"book-{name}", message)
        return message

    async def step(self, name: str, argument: Any) -> None:
        self.path.reached.add(name)
        self.path.echoes.append((argument, await self.run.step_async(name, self.work, name, argument)))

    def work(self, name: str, argument: Any) -> Any:
        self.world.ledger.add(name)
        time.sleep(self.world.dice.choice([0, 0.004]))
        return argument


@tenure.task(retries=5, backoff=0.001, jitter="none")
async def changing(seed: int) -> None:
    await Program(seed).result()
