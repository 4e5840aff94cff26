"""The workflows of the tests of races that a deployment changes after they were decided."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, field
from typing import Any

import tenure


@dataclass
class Case:
    """Two versions of two branches. The name of an action begins with its kind: `step`, `call`, `nap` or `limit`."""

    old: tuple[str, str]
    new: tuple[str, str]
    #: `cancel` or `continue`, for the loser of a race.
    join: str = "cancel"
    #: The code after the race: a step with the `same` name for each winner, its `own` name, or a `blocking` one.
    follower: str = "same"
    has_checkpoint: bool = False
    is_deployed: bool = False
    #: The winner that each attempt has seen, and the steps whose code has run.
    winners: list[int] = field(default_factory=list)
    ran: list[str] = field(default_factory=list)


CASES: dict[str, Case] = {}

#: The branches of a race in which the loser ends, too.
QUICK = ("step-north", "step-south")


@tenure.task(retries=0)
def chore() -> None:
    pass


async def follow(case: Case, branch: str) -> None:
    run = tenure.current()
    for name in branch.split():
        if name.startswith("step"):
            await run.step_async(name, case.ran.append, name)
        elif name.startswith("call"):
            await run.call_async(name, chore.with_args())
        else:
            await run.sleep_async(name, 0.01 if name.startswith("nap") else 0.5)


async def race(case: Case) -> None:
    run = tenure.current()
    branches = [asyncio.ensure_future(follow(case, it)) for it in (case.new if case.is_deployed else case.old)]
    done, _ = await asyncio.wait(branches, return_when=asyncio.FIRST_COMPLETED)
    winner = min(map(branches.index, done))
    branches[winner].result()
    case.winners.append(winner)
    if case.join == "cancel":
        branches[1 - winner].cancel()
    if case.follower == "blocking":
        run.step(f"won-{winner}", str)
    else:
        await run.step_async("record" if case.follower == "same" else f"won-{winner}", str)
    await asyncio.gather(*branches, return_exceptions=True)


@tenure.task(retries=0)
async def contest(key: str) -> None:
    """Decide a race, sleep until the loser's limit has elapsed, and then continue under the new code."""
    run, case = tenure.current(), CASES[key]
    if case.has_checkpoint and not run.resume(False):
        await run.step_async("prepare", str)
        await run.checkpoint_async(True)
    await race(case)
    await run.sleep_async("rest", 0.6)
    case.is_deployed = True
    await run.sleep_async("deployment", 0.01)
    await run.sleep_async("later", 0.01)


@tenure.task(retries=0)
async def relay_race(key: str) -> None:
    """Race one limit against two branches in turn. The deployment changes the second branch."""
    run, case = tenure.current(), CASES[key]
    limit = asyncio.ensure_future(follow(case, "limit"))
    for branch in case.new if case.is_deployed else case.old:
        work = asyncio.ensure_future(follow(case, branch))
        done, _ = await asyncio.wait([work, limit], return_when=asyncio.FIRST_COMPLETED)
        for task in done:
            task.result()
        case.winners.append(int(work not in done))
    limit.cancel()
    await run.sleep_async("rest", 0.6)
    case.is_deployed = True
    await run.sleep_async("deployment", 0.01)


@tenure.task(retries=0)
async def busy_branches(join: str) -> None:
    """Let a loser reach its wait outside of steps, which takes longer than the stored outcome of the winner."""
    run = tenure.current()

    async def slow() -> None:
        await asyncio.sleep(0.01)
        await run.sleep_async("limit", 60)

    loser, winner = asyncio.ensure_future(slow()), asyncio.ensure_future(run.step_async("quote", asyncio.sleep, 0.05))
    await asyncio.wait([loser, winner], return_when=asyncio.FIRST_COMPLETED)
    if join == "cancel":
        loser.cancel()
    await run.sleep_async("rest", 120)
    await asyncio.gather(loser, return_exceptions=True)
    await race(Case(QUICK, QUICK))


@tenure.task(retries=0)
async def resumed_before_limit() -> Any:
    """Skip a race because of a checkpoint, and then await its loser."""
    run = tenure.current()
    limit = asyncio.ensure_future(run.sleep_async("limit", 60))
    if not run.resume(False):
        page = asyncio.ensure_future(run.step_async("page", str))
        await asyncio.wait([page, limit], return_when=asyncio.FIRST_COMPLETED)
        await run.step_async("record", str)
        await run.checkpoint_async(True)
    await limit
    return "elapsed"


@tenure.task(retries=0)
async def slow_winner() -> str:
    """Do slow work outside of steps in front of the winner, whose loser is a wait that is withdrawn."""
    run = tenure.current()

    async def work() -> str:
        await asyncio.sleep(0.3)
        return await run.step_async("quote", str, "quoted")

    stop, quote = asyncio.ensure_future(run.signal_async("stop", timeout=600)), asyncio.ensure_future(work())
    await asyncio.wait([stop, quote], return_when=asyncio.FIRST_COMPLETED)
    stop.cancel()
    await run.sleep_async("rest", 120)
    return quote.result()


@tenure.task(retries=0)
async def resumed_within_race() -> str:
    """Skip the winner of an open race because of a checkpoint, so that the step before it beats the same loser."""
    run = tenure.current()

    async def work() -> None:
        await run.step_async("prepare", str)
        if not run.resume(False):
            await run.step_async("page", str)

    other = asyncio.ensure_future(run.step_async("other", asyncio.sleep, 0.2))
    await asyncio.wait([other, asyncio.ensure_future(work())], return_when=asyncio.FIRST_COMPLETED)
    await run.checkpoint_async(True)
    await other
    await race(Case(QUICK, QUICK))
    await run.sleep_async("rest", 120)
    return "rested"


@tenure.task(retries=0)
async def uneven_branches(key: str) -> list[str]:
    """Collect three branches, whose work outside of steps takes another time in the second attempt."""
    run, case = tenure.current(), CASES[key]

    async def branch(name: str, delays: tuple[float, float], seconds: float) -> str:
        await asyncio.sleep(delays[case.is_deployed])
        return await run.step_async(name, asyncio.sleep, seconds, name)

    branches = [branch("a", (0, 0.1), 0), branch("b", (0.2, 0), 0.1), branch("c", (0.2, 0), 0.3)]
    names = [await it for it in asyncio.as_completed(branches)]
    case.is_deployed = True
    await run.sleep_async("rest", 120)
    return names
