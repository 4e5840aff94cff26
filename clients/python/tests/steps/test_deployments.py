"""A task has the outcome of its old code, has the outcome of its new code, or pauses until code that fits is deployed.

Unchanged code never pauses, and neither does a change behind ``patched`` unless old workers take the task again.

``TENURE_SEED`` is the first seed, and ``TENURE_SEEDS`` is their number.
"""

from __future__ import annotations

import os
import shlex
import tempfile
import unittest
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from functools import partial
from pathlib import Path
from unittest import mock

import tenure.testing
from steps import cases, drawn_changes
from steps.drawn_changes import MESSAGES, WORLDS, World, changing, draw
from steps.test_order import seeds
from tenure._submission.describe import describe
from tenure._workflows.local.attempts import ResumingTask
from tenure._workflows.local.loop import LocalLoop
from tenure._workflows.local.task import Stuck

PATCHED = ["patched add", "patched remove", "patched rename"]
UNPATCHED = ["add", "remove", "rename", "move", "retype", "join", "end"]

#: The ways in which the programs change, and true if old and new workers run together. The first two never pause.
CASES = [([], False), (PATCHED, False), (PATCHED, True), (UNPATCHED, False), (UNPATCHED + PATCHED, True)]


def world_of(seed: int) -> World:
    WORLDS[seed] = draw(seed, *CASES[seed % len(CASES)])
    return WORLDS[seed]


def check(seed: int, pause: str | None, resume: Callable[[], str | None]) -> None:
    """Check the law. ``resume`` runs a paused task to its end or to its next pause, and returns the reason for that."""
    world = WORLDS[seed]
    assert pause is None or seed % len(CASES) >= 2, (pause, world)
    world.is_pinned, world.crashes = True, 0
    # The last version to store a step fits, unless it has a bug. Another one may store steps before it pauses.
    for index in [*range(len(world.versions))] * 2:
        if pause is not None:
            world.deployed = index
            pause = resume()
    if pause is not None:
        assert any(phase.ending == "bug" for phase in world.versions[-1]), (pause, world)
        return

    # All that any attempt has done belongs to the one version that has finished the task, with the same decisions.
    run = world.last_run
    assert world.ledger <= run.reached, world
    assert all(argument == value for argument, value in run.echoes), world
    assert all(len(it) <= 1 for it in world.reports.values()), world
    assert len({*run.messages}) == len(run.messages), world
    if run.is_complete:
        assert sorted(run.messages) == MESSAGES and len({*world.payments}) == 1, world


class WithoutCluster(unittest.TestCase):
    def test_changes_between_attempts(self) -> None:
        for seed in seeds(50):
            world_of(seed)
            call, end = changing.with_args(seed), tenure.testing.signals({"end": None})
            with self.subTest(seed=seed), closing(LocalLoop()) as loop, tenure.testing.sent("message", *MESSAGES), end:
                resume = partial(self.pause_of, ResumingTask(call, describe(call), loop.finish, attempts=1000))
                check(seed, resume(), resume)

    def pause_of(self, task: ResumingTask) -> str | None:
        try:
            task.run()
        except Stuck as stuck:
            return str(stuck)
        except tenure.Fatal as error:
            assert "a new validation" in str(error), error
        return None


class WithCluster(cases.Base):
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        return stack.enter_context(tenure.testing.cluster(drawn_changes, slots=8))

    def test_changes_between_attempts_and_replays_with_children(self) -> None:
        tasks = {}
        for seed in seeds(15):
            # A replay may skip the steps that it keeps, so the law covers it only for changes behind `patched`.
            world_of(seed).is_down = seed % len(CASES) < 2
            tasks[seed] = self.client.submit(changing, seed)
        # The messages arrive while the tasks run, sleep and fail.
        for message in MESSAGES:
            for seed, task in tasks.items():
                tasks[seed] = self.mended(seed, task)
                tasks[seed] = self.send(seed, tasks[seed], "message", message)
        for seed, task in tasks.items():
            task = self.send(seed, task, "end", None)
            with self.subTest(seed=seed):
                check(seed, self.pause_of(seed, task), partial(self.resume, seed, task))
        self.after_the_tasks()
        # Each task still knows the ids of its signals.
        for seed, task in tasks.items():
            if WORLDS[seed].last_run.is_complete:
                task.send("message", MESSAGES[0], id=MESSAGES[0])

    def after_the_tasks(self) -> None:
        pass

    def mended(self, seed: int, task: tenure.Task) -> tenure.Task:
        """Return the task, or its replay if the outage has failed it."""
        if (status := task.status())["state"] != "failed" or "a new validation" in status["message"]:
            return task
        assert WORLDS[seed].is_down and "an outage" in status["message"], (seed, status)
        self.until(lambda: not task.status().get("is_closing"))
        WORLDS[seed].is_down = False
        return task.replay()

    def send(self, seed: int, task: tenure.Task, name: str, value: object) -> tenure.Task:
        try:
            task.send(name, value, id=str(value))
        except tenure.TenureError:
            # The code may have ended the task early.
            if (replay := self.mended(seed, task)) is not task:
                return self.send(seed, replay, name, value)
            assert task.status()["is_final"] and not WORLDS[seed].last_run.is_complete, seed
        return task

    def resume(self, seed: int, task: tenure.Task) -> str | None:
        # A paused task tries again by itself, so it may have continued.
        with suppress(tenure.Conflict):
            task.resume()
        return self.pause_of(seed, task)

    def pause_of(self, seed: int, task: tenure.Task) -> str | None:
        status = self.until(lambda: it if (it := task.status())["is_final"] or it.get("pause") else None)
        if status["state"] == "failed" and (replay := self.mended(seed, task)) is not task:
            return self.pause_of(seed, replay)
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
