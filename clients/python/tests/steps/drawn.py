"""Random workflows. Each operation depends on all that the function has seen before it."""

from __future__ import annotations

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


@tenure.task(retry_on=(), retries=0)
def workflow(seed: int, names: set[str], ledger: str) -> tuple[list[str], int]:
    """Return all that was seen, and the sum of the effects. The test replaces the process at each ``boundary``."""
    run, seen, total = tenure.current(), [f"{seed} {list(names)}"], 0
    signals = {"tagged": Any, "plain": set[str]}
    for number in range(LENGTH):
        dice, name = random.Random(repr(seen)), f"step-{number}"
        kind, amount = dice.choice(["step"] * 4 + ["call", "map", "timeout", *signals]), dice.randrange(1000)
        try:
            if kind == "step":
                value = run.step(name, counted, amount, ledger)
                total += amount
            elif kind == "call":
                value = run.call(name, act.with_args(amount, ledger))
            elif kind == "map":
                outcomes = run.map(name, [act.with_args(amount + more, ledger) for more in range(2)])
                value = [it.state if isinstance(it, tenure.ChildFailed) else it for it in outcomes]
            elif kind == "timeout":
                value = run.signal(name, 0, default="late")
            else:
                value = run.signal(kind, type=signals.pop(kind)) - {"ann"}
        except Declined as error:
            value = [error.code, error.cards, error.__cause__.__cause__]
        except tenure.ChildFailed as error:
            value = error.state
        except (KeyError, OSError) as error:
            value = [str(error), error.__cause__, error.__cause__.__cause__]
        seen.append(f"{kind}: {value!r}")
        run.sleep(f"boundary-{number}", DAY)
    return seen, total
