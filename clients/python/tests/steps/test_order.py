"""Random workflows end like an uninterrupted run with the same order of events, whatever interrupts them.

``TENURE_SEED`` is the first seed, and ``TENURE_SEEDS`` is their number.
"""

from __future__ import annotations

import asyncio
import os
import random
import unittest
from collections.abc import Iterable
from contextlib import ExitStack, closing
from typing import Any
from unittest import mock

import tenure.testing
from steps import cases, drawn_branches
from steps.drawn_branches import MESSAGES, WORLDS, Model, World, branching
from tenure._submission.describe import describe
from tenure._workflows.local.attempts import ResumingTask
from tenure._workflows.local.loop import LocalLoop
from tenure._workflows.records import Record, Records


def seeds(count: int) -> range:
    first = int(os.getenv("TENURE_SEED", 0))
    return range(first, first + int(os.getenv("TENURE_SEEDS", count)))


def check(seed: int, result: list[str], steps: Iterable[Record]) -> int:
    """Compare a run with the model, and return the sum of the effects that its stored steps should have."""
    ended = sorted((step for step in steps if step.get("end_order")), key=lambda step: step["end_order"])
    model = Model([step["name"] for step in ended])
    assert result == asyncio.run(model.run(seed)), seed
    assert {*WORLDS[seed].ledger} <= model.amounts.items(), seed
    return sum(model.effects[step["name"]] for step in ended if step["kind"] == "run")


class WithoutCluster(unittest.TestCase):
    def test_branches_with_crashes_and_queued_signals(self) -> None:
        for seed in seeds(20):
            WORLDS[seed], call = World(random.Random(seed)), branching.with_args(seed)
            with closing(LocalLoop()) as loop, tenure.testing.sent("message", *MESSAGES):
                task = ResumingTask(call, describe(call), loop.finish, attempts=1000)
                check(seed, task.run(), task._store.read())

    def test_a_missing_number_counts_as_a_hole_only_after_a_later_read(self) -> None:
        def step(name: str, order: int | None) -> Record:
            return {"name": name, "is_reached": True, "state": "done" if order else "pending", "end_order": order}

        attempt = tenure.Attempt(task="t1", attempt="t1#2", fence=0, once_key="")
        attempt._state.steps.are_stored = True
        # The step `a` ends while the first list is read, after `a` is listed and before `z` is.
        lists = [[step("a", None), step("z", 3)], [step("a", 2), step("z", 3)]]
        records = Records(attempt, mock.Mock(read=mock.Mock(side_effect=lists)))
        records.read()
        assert records.complete_through == 0
        records.refresh(())
        assert (records.complete_through, records.orders) == (3, {"a": 2, "z": 3})


class WithCluster(cases.Base):
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        return stack.enter_context(tenure.testing.cluster(drawn_branches, slots=8))

    def test_branches_with_crashes_queued_signals_and_replays(self) -> None:
        tasks = {}
        for seed in seeds(12):
            WORLDS[seed] = World(random.Random(seed), outages=2)
            tasks[seed] = self.client.submit(branching, seed, start=0.2)
            for message in MESSAGES:
                tasks[seed].send("message", message)
        for seed, task in tasks.items():
            result, task = self.result_after_replays(task, WORLDS[seed])
            steps = self.client._http.send("GET", f"/v1/tasks/{task.id}/steps").json()["steps"]
            assert self.client.counter(f"sum-{seed}").value == check(seed, result, steps), seed

    def result_after_replays(self, task: tenure.Task, world: World) -> tuple[Any, tenure.Task]:
        while True:
            try:
                return task.result(60), task
            except tenure.TaskFailed as failure:
                assert "a source is down" in str(failure) and world.mended < world.outages, failure
            self.until(lambda: not task.status().get("is_closing"))  # noqa: B023
            world.mended += 1
            task = task.replay()
