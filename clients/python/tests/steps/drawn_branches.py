"""Random workflows with concurrent branches, and a model that runs them without any interruption.

Each operation depends on a list that all branches fill, so any change in the order shows in the result.
"""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import tenure

PHASES = 4

#: The queued signals of each workflow. It cannot take more.
MESSAGES = [f"message-{number}" for number in range(PHASES * 3)]

JOINS = ["gather", "first-error", "as_completed", "race", *["group"] * hasattr(asyncio, "TaskGroup")]


@dataclass
class World:
    """The surroundings of one workflow, which outlast its attempts."""

    dice: random.Random
    #: The number of outages, each of which fails the task until the test mends it and replays the task.
    outages: int = 0
    mended: int = 0
    #: The number of attempts that may still be cut short.
    crashes: int = 3
    #: The name and the argument of each run of the code of a step.
    ledger: list[tuple[str, int]] = field(default_factory=list)

    def may_crash(self) -> None:
        if self.crashes and self.dice.random() < 0.06:
            self.crashes -= 1
            if self.dice.random() < 0.5:
                raise OSError("the connection is lost")
            tenure.current().stop()


WORLDS: dict[int, World] = {}


@tenure.task(retries=0)
def judge(amount: int) -> int:
    if amount % 5 == 0:
        raise tenure.Fatal(f"no {amount}")
    return amount


async def work(seed: int, name: str, amount: int, outage: int) -> int:
    world = WORLDS[seed]
    world.ledger.append((name, amount))
    await asyncio.sleep(world.dice.choice([0, 0.002, 0.01]) * world.dice.random())
    world.may_crash()
    if outage > world.mended:
        raise tenure.Fatal("an outage")
    tenure.current().add(f"sum-{seed}", amount)
    return amount if outage else judge(amount)


class Program:
    """One pass through a workflow. ``run`` is an attempt or the model."""

    def __init__(self, run: Any, seed: int) -> None:
        self.run, self.seed = run, seed
        self.seen: list[str] = []

    async def result(self) -> list[str]:
        outages = 0
        for phase in range(PHASES):
            dice = self.dice(f"phase-{phase}")
            join = dice.choice(JOINS)
            branches = [self.branch(f"{phase}/{number}", join) for number in range(dice.randint(2, 3))]
            await self.join(join, branches)
            if outages < WORLDS[self.seed].outages and dice.random() < 0.5:
                outages += 1
                await self.fetch(f"{phase}/fetch", outages)
            await self.run.sleep_async(f"{phase}/boundary", dice.choice([0, 0.02]))
        return self.seen

    def dice(self, name: str) -> random.Random:
        return random.Random(repr((self.seed, name, self.seen)))

    async def join(self, join: str, branches: Sequence[Any]) -> None:
        if join == "group":
            with suppress(ExceptionGroup):  # noqa: F821
                async with asyncio.TaskGroup() as group:
                    for branch in branches:
                        group.create_task(branch)
            return
        tasks = [*map(asyncio.ensure_future, branches)]
        if join == "race":
            _, losers = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for loser in losers:
                loser.cancel()
        elif join == "as_completed":
            for outcome in asyncio.as_completed(tasks):
                with suppress(tenure.StepFailed):
                    name = await outcome
                    self.seen.append(f"joined {name}")
        elif join == "first-error":
            try:
                await asyncio.gather(*tasks)
            except tenure.StepFailed as error:
                self.seen.append(f"caught {error.step}")
        await asyncio.gather(*tasks, return_exceptions=True)

    async def branch(self, name: str, join: str) -> str:
        for number in range(self.dice(name).randint(1, 3)):
            # A cancelled wait would change the order of the queue.
            may_receive = number == 0 and join not in ("race", "group")
            try:
                value = await self.operation(f"{name}/{number}", may_receive)
            except tenure.StepFailed as error:
                self.seen.append(f"{error.step} has failed")
                if self.dice(name).random() < 0.5:
                    raise
            else:
                self.seen.append(f"{name}/{number}: {value}")
        return name

    async def operation(self, name: str, may_receive: bool) -> Any:
        run, dice = self.run, self.dice(name)
        kind, amount = dice.choice([*["step"] * 6, "call", "start", "sleep", *["signal"] * 3]), dice.randrange(1000)
        if kind == "signal" and may_receive:
            return await run.signal_async(name, of="message")
        if kind == "sleep":
            return await run.sleep_async(name, amount / 50_000)
        if kind == "call":
            return await run.call_async(name, judge.with_args(amount))
        if kind == "start":
            child = await run.start_async(name, judge.with_args(amount))
            self.seen.append(f"started {name}")
            await run.step_async(f"{name}/meanwhile", work, self.seed, f"{name}/meanwhile", 1, 0)
            return await child.result_async()
        return await run.step_async(name, work, self.seed, name, amount, 0)

    async def fetch(self, name: str, outage: int) -> None:
        async def one(name: str, outage: int) -> None:
            amount = 5 * self.dice(name).randrange(200) + 1
            self.seen.append(f"{name}: {await self.run.step_async(name, work, self.seed, name, amount, outage)}")

        fetches = [one(f"{name}-{number}", outage if number != 1 else 0) for number in range(3)]
        if any(await asyncio.gather(*fetches, return_exceptions=True)):
            raise tenure.Fatal("a source is down")


@tenure.task(retries=10, backoff=0.001, jitter="none")
async def branching(seed: int) -> list[str]:
    return await Program(tenure.current(), seed).result()


class Model:
    """Runs a program in one pass, and ends its open operations one by one in the given order."""

    def __init__(self, order: Sequence[str]) -> None:
        self._order = order
        self._open: dict[str, tuple[asyncio.Future[Any], Callable[[], Any]]] = {}
        self._messages = iter(MESSAGES)
        #: The argument of each step that the program has reached, and the sum that its value adds to the counter.
        self.amounts: dict[str, int] = {}
        self.effects: dict[str, int] = {}

    async def run(self, seed: int) -> list[str]:
        program = asyncio.ensure_future(Program(self, seed).result())
        while True:
            for _ in range(20):
                await asyncio.sleep(0)
            if program.done():
                return program.result()
            waiting = [name for name, (future, _) in self._open.items() if not future.done()]
            handles = sorted(name for name in waiting if name.endswith(" handle"))
            name = next(iter(handles or [name for name in self._order if name in waiting]), None)
            assert name, f"none of {waiting} has ended"
            future, code = self._open[name]
            try:
                future.set_result(code())
            except tenure.Fatal as error:
                future.set_exception(tenure.StepFailed(str(error), step=name))

    async def step_async(self, name: str, _: object, seed: int, __: str, amount: int, outage: int) -> Any:
        self.amounts[name], self.effects[name] = amount, amount if amount % 5 else 0
        return await self._operation(name, partial(judge, amount))

    async def call_async(self, name: str, call: tenure.Call[Any]) -> Any:
        return await self._operation(name, partial(judge, *call.args))

    async def start_async(self, name: str, call: tenure.Call[Any]) -> Any:
        return await self._operation(f"{name} handle", lambda: _Handle(partial(self.call_async, name, call)))

    async def sleep_async(self, name: str, seconds: float) -> None:
        await self._operation(name, lambda: None)

    async def signal_async(self, name: str, of: str) -> Any:
        return await self._operation(name, partial(next, self._messages))

    def _operation(self, name: str, code: Callable[[], Any]) -> asyncio.Future[Any]:
        self._open[name] = asyncio.get_running_loop().create_future(), code
        return self._open[name][0]


@dataclass
class _Handle:
    result_async: Callable[[], Any]
