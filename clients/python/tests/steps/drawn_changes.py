"""Random workflows with races, whose code changes between attempts in the ways that the manual allows."""

from __future__ import annotations

import asyncio
import copy
import itertools
import random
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


@dataclass
class World:
    """The versions of one workflow, and all that they have done."""

    dice: random.Random
    versions: list[list[Phase]]
    #: The changes between the versions.
    changes: list[str]
    #: True if the function has a checkpoint, which skips its first step.
    has_checkpoint: bool
    #: True while a child fails, until the test mends that and replays the task.
    is_down: bool = False
    #: The number of attempts that may still be cut short.
    crashes: int = 3
    #: The winners that the function has seen when it passed the step after their race, by their phases.
    winners: dict[int, set[int]] = field(default_factory=lambda: defaultdict(set))
    #: The messages that the function has seen, and the waits for which a step has acted on each.
    received: set[str] = field(default_factory=set)
    booked: dict[str, set[str]] = field(default_factory=lambda: defaultdict(set))
    #: The key of each payment that a child has made.
    payments: list[str] = field(default_factory=list)
    #: The ids of the independent tasks that have reported each phase.
    reports: dict[int, set[str]] = field(default_factory=lambda: defaultdict(set))

    def may_crash(self) -> None:
        """Cut some attempts short, if the code never changes."""
        if not self.changes and self.crashes and self.dice.random() < 0.1:
            self.crashes -= 1
            tenure.current().stop()

    def deploy_at_random(self) -> list[Phase]:
        if self.versions[1:] and self.dice.random() < 0.25:
            del self.versions[0]
        return self.versions[0]


WORLDS: dict[int, World] = {}


def draw(seed: int, ways: list[str]) -> World:
    """Return a workflow with up to two deployments, each of which makes changes in these ways."""
    dice, names = random.Random(seed), (f"s{number}" for number in itertools.count())

    def action(is_patched: bool = False) -> Action:
        kind, name = dice.choice(["step", "step", "call", "sleep", "signal"]), next(names)
        return Action(kind, name, ((f"with-{name}", True),) if is_patched else ())

    def phase() -> Phase:
        branches = [[action() for _ in range(dice.randint(1, 2))] for _ in range(dice.randint(1, 3))]
        for branch in branches:
            if dice.random() < 0.15:
                branch.insert(0, action(is_patched=True))
        return Phase(dice.choice(joins), branches, dice.choice(["same", "own", "blocking"]))

    # With a checkpoint, an open race or one whose branches have all changed looks like a race that was skipped.
    joins, has_checkpoint = dice.choice([(JOINS, False), (JOINS, False), (JOINS[:-1], True), (JOINS[:1], False)])

    versions, changes = [[phase() for _ in range(PHASES)]], []
    most_changes = 1 if has_checkpoint else 2
    for _ in range(most_changes if ways else 0):
        versions.append(copy.deepcopy(versions[-1]))
        for _ in range(dice.randint(1, most_changes)):
            way, branch = dice.choice(ways), dice.choice(dice.choice(versions[-1]).branches)
            place = dice.randrange(len(branch))
            changes.append(f"{way} at {branch[place].name}")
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
            elif len(branch) > 1:
                del branch[place]
    return World(dice, versions, changes, has_checkpoint)


@tenure.task(retries=0)
def errand() -> None:
    pass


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


async def perform(world: World, action: Action) -> bool:
    """Run an action, and return true unless a patch has left it out."""
    run, name = tenure.current(), action.name
    for patch, answer in action.conditions:
        if await run.patched_async(patch) != answer:
            return False
    if action.kind == "step":
        await run.step_async(name, asyncio.sleep, world.dice.choice([0, 0.004]))
    elif action.kind == "call":
        await run.call_async(name, errand.with_args())
    elif action.kind == "sleep":
        await run.sleep_async(name, world.dice.choice([0, 0.01, 0.05]))
    else:
        await receive(world, name, 0.2)
    return True


async def receive(world: World, name: str, timeout: float) -> Any:
    run = tenure.current()
    if message := await run.signal_async(name, timeout, of="message"):
        world.received.add(message)
        await run.step_async(f"book-{name}", world.booked[message].add, name)
    return message


async def follow(world: World, branch: list[Action]) -> bool:
    """Run a branch, and return true if it had any step."""
    has_step = False
    for action in branch:
        has_step |= await perform(world, action)
        world.may_crash()
    return has_step


@tenure.task(retries=10, backoff=0.001, jitter="none")
async def changing(seed: int) -> None:
    run, world = tenure.current(), WORLDS[seed]
    if world.has_checkpoint and not run.resume(False):
        await run.step_async("prepare", str)
        await run.checkpoint_async(True)
    for number, phase in enumerate(world.deploy_at_random()):
        tasks = [asyncio.ensure_future(follow(world, branch)) for branch in phase.branches]
        if phase.join != "gather":
            done, losers = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
            for loser in losers if phase.join == "race" else ():
                loser.cancel()
            winner = min(map(tasks.index, done))
            if phase.follower == "blocking":
                run.step(f"{number}/won-{winner}", str)
            else:
                await run.step_async(f"{number}/won-{winner if phase.follower == 'own' else ''}", str)
            if tasks[winner].result():  # A branch that wins without any step leaves no trace.
                world.winners[number].add(winner)
        await asyncio.gather(*tasks, return_exceptions=True)
        await run.spawn_async(f"{number}/report", report.with_args(seed, number))
        await run.sleep_async(f"{number}/boundary", 0.01)
        if number == seed % PHASES:
            await run.call_async("settle", settle.with_args(seed))
    await run.signal_async("end")
    for number in itertools.count():
        if not await receive(world, f"rest-{number}", 0):
            return
