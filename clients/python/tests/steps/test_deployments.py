"""A deployment changes no decision and loses no signal, unless the task pauses. Unchanged code never pauses.

``TENURE_SEED`` is the first seed, and ``TENURE_SEEDS`` is their number.
"""

from __future__ import annotations

import os
import shlex
import tempfile
import unittest
from contextlib import ExitStack, closing
from pathlib import Path
from unittest import mock

import tenure.testing
from steps import cases, drawn_changes
from steps.drawn_changes import MESSAGES, WORLDS, changing, draw
from steps.test_order import seeds
from tenure._submission.describe import describe
from tenure._workflows.local.attempts import ResumingTask
from tenure._workflows.local.loop import LocalLoop
from tenure._workflows.local.task import Stuck

PATCHED = ["patched add", "patched remove", "patched rename"]

#: The ways in which the programs change. A task must not pause for those of the first two lists.
WAYS = [[], PATCHED, ["add"], ["remove"], ["rename"], ["add", "remove", "rename", *PATCHED]]

#: Seeds that add or remove the last step of a racing branch, or cancel a wait whose signal was received.
HARD_SEEDS = [621, 669, 939, 1191, 1442, 4874, 5290, 5384]


def check(seed: int, pause: str | None) -> None:
    world = WORLDS[seed]
    assert all(len(it) <= 1 for it in world.winners.values()), (seed, world)
    assert all(len(it) <= 1 for it in world.booked.values()), (seed, world)
    assert all(len(it) <= 1 for it in world.reports.values()), (seed, world)
    if pause is None:
        assert world.received == {*MESSAGES} and len(world.payments) == 1, (seed, world)
    else:
        has_race = any(phase.join != "gather" for phase in world.versions[0])
        is_explained = "whose signal the task has received" in pause or (has_race and " a race " in pause)
        assert seed % len(WAYS) >= 2 and is_explained, (seed, pause, world)


class WithoutCluster(unittest.TestCase):
    def test_changes_between_attempts(self) -> None:
        for seed in (*seeds(36), *HARD_SEEDS):
            WORLDS[seed], call, pause = draw(seed, WAYS[seed % len(WAYS)]), changing.with_args(seed), None
            with closing(LocalLoop()) as loop, tenure.testing.sent("message", *MESSAGES):
                try:
                    with tenure.testing.signals({"end": None}):
                        ResumingTask(call, describe(call), loop.finish, attempts=1000).run()
                except Stuck as stuck:
                    pause = str(stuck)
            with self.subTest(seed=seed):
                check(seed, pause)


class WithCluster(cases.Base):
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        return stack.enter_context(tenure.testing.cluster(drawn_changes, slots=8))

    def test_changes_between_attempts_and_replays_with_children(self) -> None:
        tasks = {}
        for seed in seeds(12):
            WORLDS[seed] = draw(seed, WAYS[seed % len(WAYS)])
            WORLDS[seed].is_down = WORLDS[seed].dice.random() < 0.5
            tasks[seed] = self.client.submit(changing, seed)
        # The messages arrive while the tasks run, sleep and fail.
        for message in MESSAGES:
            for seed, task in tasks.items():
                tasks[seed] = self.mended(seed, task)
                tasks[seed] = self.send(seed, tasks[seed], "message", message)
        for seed, task in tasks.items():
            task = self.send(seed, task, "end", None)
            with self.subTest(seed=seed):
                check(seed, self.pause_of(seed, task))
        self.after_the_tasks()
        # Each task still knows the ids of its signals.
        for task in tasks.values():
            task.send("message", MESSAGES[0], id=MESSAGES[0])

    def after_the_tasks(self) -> None:
        pass

    def mended(self, seed: int, task: tenure.Task) -> tenure.Task:
        """Return the task, or its replay if the outage has failed it."""
        if (status := task.status())["state"] != "failed":
            return task
        assert WORLDS[seed].is_down and "an outage" in status["message"], (seed, status)
        self.until(lambda: not task.status().get("is_closing"))
        WORLDS[seed].is_down = False
        return task.replay()

    def send(self, seed: int, task: tenure.Task, name: str, value: object) -> tenure.Task:
        try:
            task.send(name, value, id=str(value))
        except tenure.TenureError:
            (task := self.mended(seed, task)).send(name, value, id=str(value))
        return task

    def pause_of(self, seed: int, task: tenure.Task) -> str | None:
        status = self.until(lambda: it if (it := task.status())["is_final"] or it.get("pause") else None)
        if status["state"] == "failed":
            return self.pause_of(seed, self.mended(seed, task))
        return status["pause"]["why"] if status.get("pause") else None


class WithArchive(WithCluster):
    """The node archives each task at some moment soon after its end, unless it must remember the task's signals."""

    def after_the_tasks(self) -> None:
        self.until(lambda: self.client._http.send("GET", "/v1/status").json()["archive"]["tasks"])

    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        # A cluster for tests does not inherit the settings in the environment.
        wrapper = Path(stack.enter_context(tempfile.TemporaryDirectory())) / "tenure"
        wrapper.write_text(
            f'#!/bin/sh\nTENURE_TEST_ARCHIVE_ALL=1 exec {shlex.quote(os.environ["TENURE_BINARY"])} "$@"\n'
        )
        wrapper.chmod(0o755)
        stack.enter_context(mock.patch.dict(os.environ, TENURE_BINARY=str(wrapper)))
        return super().connect(stack)
