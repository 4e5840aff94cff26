"""Random workflows. Each operation depends on all that the function has seen before it."""

from __future__ import annotations

import asyncio
import random
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import tenure
from steps.flows import DAY, Declined

#: The number of operations of a workflow.
LENGTH = 6

NAMES = ["ann", "bob", "cy", "dora", "emil", "fay"]


@dataclass(frozen=True)
class Team:
    members: frozenset[str]


@tenure.task(retry_on=(), retries=0)
def act(seed: int, ledger: str) -> Any:
    """Leave a trace, and return a value or raise an error."""
    with Path(ledger).open("a") as file:
        print(seed, file=file)
    dice = random.Random(seed)
    names = dice.sample(NAMES, 4)
    if dice.random() < 0.35:
        errors = [Declined(seed, set(names)), KeyError(names[0]), FileNotFoundError(2, "gone", names[0])]
        raise dice.choice(errors) from dice.choice([None, ValueError(seed)])
    teams = {Team(frozenset(names[:count])) for count in range(4)}
    return dice.choice([names, set(names), {"due": [frozenset(names)]}, set(enumerate(names)), teams, {1: 2, "1": 3}])


def counted(seed: int, ledger: str) -> Any:
    tenure.current().add(Path(ledger).name, seed)
    return act(seed, ledger)


def outcome_of(value: Any) -> Any:
    return type(value.__cause__).__name__ if isinstance(value, tenure.StepFailed) else value


async def gathered(name: str, amount: int, ledger: str) -> list[Any]:
    run = tenure.current()
    steps = [run.step_async(f"{name}-{more}", lambda it: act(it, ledger), amount + more) for more in range(2)]
    child = run.call_async(name, act.with_args(amount + 2, ledger))
    return [*map(outcome_of, await asyncio.gather(*steps, child, return_exceptions=True))]


@tenure.task(retry_on=(), retries=0)
def workflow(seed: int, names: set[str], ledger: str, past: Any = None) -> tuple[list[str], int]:
    """Return all that was seen, and the sum of the effects. The test replaces the process at each ``boundary``."""
    run, types = tenure.current(), {"tagged": Any, "plain": set[str]}
    seen, total, signals = past or ([f"{seed} {list(names)}"], 0, [*types])
    for number in range(len(seen) - 1, LENGTH):
        dice, name = random.Random(repr(seen)), f"step-{number}"
        kind = dice.choice(["step"] * 4 + ["call", "map", "gather", "first", "timeout", *signals])
        amount = dice.randrange(1000)
        try:
            if kind == "step":
                value = run.step(name, counted, amount, ledger)
                total += amount
            elif kind == "call":
                value = run.call(name, act.with_args(amount, ledger))
            elif kind == "map":
                outcomes = run.map(
                    name, [act.with_args(amount + more, ledger) for more in range(2)], return_exceptions=True
                )
                value = [it.state if isinstance(it, tenure.ChildFailed) else it for it in outcomes]
            elif kind == "gather":
                value = asyncio.run(gathered(name, amount, ledger))
            elif kind == "first":
                child = run.start(f"child-{number}", act.with_args(amount, ledger))
                value = run.first(name, "never", child, run.timer(f"end-{number}", DAY))
            elif kind == "timeout":
                value = run.signal(name, 0, default="late")
            else:
                signals.remove(kind)
                value = run.signal(kind, type=types[kind]) - {"ann"}
        except Declined as error:
            value = [error.code, error.cards, error.__cause__.__cause__]
        except tenure.ChildFailed as error:
            value = error.state
        except (KeyError, OSError) as error:
            value = [str(error), error.__cause__, error.__cause__.__cause__]
        seen.append(f"{kind}: {value!r}")
        run.sleep(f"boundary-{number}", DAY)
        if dice.random() < 0.2:
            run.restart(seed, names, ledger, [seen, total, signals])
    return seen, total
