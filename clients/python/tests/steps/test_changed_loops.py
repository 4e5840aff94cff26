"""Waits and loops of waits that a deployment changes. The task keeps all its signals, or pauses."""

from __future__ import annotations

import asyncio
import itertools
import random
from contextlib import ExitStack
from dataclasses import dataclass, field
from typing import Any

import tenure.testing
from steps import cases, flows


@dataclass
class Loop:
    """The code of one task, and what that code has done."""

    #: The number of waits in each batch.
    length: int
    batches: int = 1
    #: True if all waits take queued signals of one name. Otherwise each has a plain signal.
    is_queued: bool = True
    #: True if a step follows each wait.
    has_steps: bool = False
    has_checkpoints: bool = False
    has_approval: bool = False
    #: The items of each run of the last step.
    shipped: list[list[str]] = field(default_factory=list)

    def waits(self) -> list[str]:
        return [f"item-{batch}-{number}" for batch in range(self.batches) for number in range(self.length)]


LOOPS: dict[str, Loop] = {}


@tenure.task(retries=0)
def gather_items(case: str) -> Any:
    run, loop = tenure.current(), LOOPS[case]
    items: list[str] = run.resume([])
    for name in loop.waits()[len(items) :]:
        items.append(run.signal(name, of="item" if loop.is_queued else None))
        if loop.has_steps:
            run.step(f"note-{name}", str)
        if loop.has_checkpoints:
            run.checkpoint(items)
    if loop.has_approval:
        run.signal("approval")
    run.signal("go")
    run.step("ship", loop.shipped.append, items)
    return items


@tenure.task(retries=0)
def batch(case: str, is_done: bool = False) -> Any:
    """Take as many items as the loop is long, and continue in the way that the case names."""
    run, loop = tenure.current(), LOOPS[case]
    if is_done:
        return None
    if case == "checkpoint":
        run.checkpoint(run.resume("begun"))
    length = loop.length if case != "patched" or loop.length == 5 or run.patched("shorter") else 5
    items = [run.signal(f"item-{number}", of="item") for number in range(length)]
    if not items:
        run.restart(case, True)
    run.step("ship", loop.shipped.append, items)
    return items


@tenure.task(retries=0)
async def batch_async(case: str) -> Any:
    run, loop = tenure.current(), LOOPS[case]
    items = [await run.signal_async(f"item-{number}", of="item") for number in range(loop.length)]
    await asyncio.gather(run.step_async("ship", loop.shipped.append, items), run.step_async("mail", str))
    return items


@tenure.task(retries=0)
def detour(case: str) -> Any:
    """Ask for an approval if the loop is shortened to one wait."""
    run = tenure.current()
    items = [run.signal(f"item-{number}", of="item") for number in range(LOOPS[case].length)]
    if len(items) == 1:
        run.step("ask", str)
        run.signal("approval")
    return items


@tenure.task(retries=0)
def packing(case: str) -> None:
    """Gain a child in each iteration at a deployment, and lose a second wait for the signal of the first."""
    run, loop = tenure.current(), LOOPS[case]
    run.signal("manager", of="verdict")
    if loop.has_approval:
        run.signal("director", of="verdict")
    for number in range(4):
        run.signal(f"item-{number}", of="item")
        if loop.has_steps:
            run.start(f"label-{number}", flows.pack.with_args(1))
            run.call(f"pack-{number}", flows.pack.with_args(1))
    run.signal("go")


@tenure.task(retries=0)
def consent(case: str) -> Any:
    """Have three versions: the original, one with a patch, and one that reverts the patch as the manual advises."""
    run, version = tenure.current(), LOOPS[case].length
    is_new = version > 0 and run.patched("with-consent") and not (version > 1 and run.patched("without-consent"))
    answer = run.signal("consent" if is_new else "approval")
    run.signal("go")
    return answer


@tenure.task(retries=0)
def screen(case: str) -> None:
    """Have a wait behind as many patches as the loop is long."""
    run, patches = tenure.current(), LOOPS[case].length
    if patches and all(run.patched(f"patch-{number}") for number in range(patches)):
        run.signal("security")
    run.signal("approval")
    run.signal("go")


class ChangedLoops(cases.Base):
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        functions = gather_items, batch, batch_async, detour, packing, consent, screen, flows.pack
        return stack.enter_context(tenure.testing.cluster(*functions, slots=4))

    def settled(self, task: tenure.Task) -> Any:
        return self.until(lambda: it if (it := task.status())["is_final"] or it.get("pause") else None)

    def send(self, task: tenure.Task, loop: Loop, waits: list[str]) -> None:
        for name in waits:
            if loop.is_queued:
                task.send("item", name)
            else:
                task.signal(name, name)

    def start(self, case: str, loop: Loop) -> tenure.Task:
        """Return a task that has received all its items."""
        LOOPS[case] = loop
        task = self.client.submit(gather_items, case)
        self.send(task, loop, loop.waits())
        if loop.has_approval:
            task.signal("approval", None)
        self.await_wait(task, "go")
        return task

    def test_a_shortened_loop_pauses_before_the_next_new_step_until_a_rollback(self) -> None:
        dice = random.Random(1)
        for case, (batches, is_queued, has_steps) in enumerate(itertools.product((1, 2), *[(False, True)] * 2)):
            loop = Loop(length := dice.randint(2, 4), batches, is_queued, has_steps)
            task, items = self.start(f"shorter-{case}", loop), loop.waits()
            loop.length = dice.randrange(1, length)
            task.signal("go", None)
            for _ in range(2):
                why = self.settled(task).get("pause", {}).get("why", "")
                assert f"without reaching the wait `{items[-1]}`" in why and not loop.shipped, (loop, why)
                task.resume()
            self.settled(task)
            loop.length = length
            task.resume()
            assert task.result(60) == items and loop.shipped == [items], loop

    def test_a_longer_loop_an_added_step_and_a_removed_approval_cause_no_pause(self) -> None:
        dice = random.Random(2)
        for case, flags in enumerate(itertools.product((False, True), repeat=3)):
            is_queued, has_checkpoints, has_approval = flags
            loop = Loop(dice.randint(1, 3), 1, is_queued, False, has_checkpoints, has_approval)
            task, before = self.start(f"longer-{case}", loop), loop.length
            loop.length += 0 if has_approval else dice.randint(1, 2)
            loop.has_steps, loop.has_approval = dice.random() < 0.7, False
            self.send(task, loop, loop.waits()[before:])
            task.signal("go", None)
            assert self.settled(task)["state"] == "done", loop
            assert loop.shipped == [loop.waits()], loop

    def shorten(self, function: Any, case: str, length: int) -> tenure.Task:
        """Return a task that has received four items of five, and gets the last one under code with this length."""
        loop = LOOPS[case] = Loop(5)
        task = self.client.submit(function, case)
        for item in range(4):
            task.send("item", item)
        self.await_wait(task, "item-4")
        loop.length = length
        task.send("item", 4)
        return task

    def roll_back(self, task: tenure.Task, case: str) -> None:
        assert "without reaching the wait `item-3`" in self.settled(task).get("pause", {}).get("why", ""), case
        LOOPS[case].length = 5
        task.resume()
        assert self.settled(task)["state"] == "done", task.status()
        assert LOOPS[case].shipped == [[*range(5)]], case

    def test_a_task_in_a_shortened_loop_pauses_before_a_step_gets_too_few_items(self) -> None:
        for function, case in ((batch, "plain"), (batch, "checkpoint"), (batch_async, "branches")):
            self.roll_back(self.shorten(function, case, 3), case)

    def test_a_restart_before_the_first_wait_pauses(self) -> None:
        self.roll_back(self.shorten(batch, "restart", 0), "restart")

    def test_a_loop_can_be_shortened_behind_a_patch(self) -> None:
        assert self.shorten(batch, "patched", 3).result(60) == [*range(5)]

    def test_a_wait_that_only_the_faulty_code_had_does_not_outlast_the_rollback(self) -> None:
        loop = LOOPS["detour"] = Loop(3)
        task = self.client.submit(detour, "detour")
        task.send("item", 0)
        task.send("item", 1)
        self.await_wait(task, "item-2")
        loop.length = 1
        task.signal("approval", None)
        assert "without reaching the wait `item-1`" in self.settled(task)["pause"]["why"]
        loop.length = 3
        task.send("item", 2)
        task.resume()
        assert self.settled(task)["state"] == "done", task.status()
        assert task.result() == [0, 1, 2]

    def test_steps_can_be_added_to_a_loop_and_a_wait_outside_of_it_can_be_removed(self) -> None:
        loop = LOOPS["packing"] = Loop(0, has_approval=True)
        task = self.client.submit(packing, "packing")
        for signal in ("verdict", "verdict", *["item"] * 4):
            task.send(signal, None)
        self.await_wait(task, "go")
        loop.has_steps, loop.has_approval = True, False
        task.signal("go", None)
        assert self.settled(task)["state"] == "done", task.status()

    def test_a_second_patch_reverts_the_first_for_new_tasks_and_ends_the_pause_of_a_plain_rollback(self) -> None:
        loop = LOOPS["consent"] = Loop(1)
        waiting, passed = (self.client.submit(consent, "consent") for _ in range(2))
        passed.signal("consent", "passed")
        self.await_wait(waiting, "consent")
        self.await_wait(passed, "go")
        loop.length = 0
        passed.signal("go", None)
        assert "`approval` takes the place of `consent`" in self.settled(passed)["pause"]["why"]
        loop.length = 2
        passed.resume()
        new = self.client.submit(consent, "consent")
        for task, signal in ((waiting, "consent"), (new, "approval")):
            task.signal(signal, signal)
            task.signal("go", None)
        assert [it.result(60) for it in (passed, waiting, new)] == ["passed", "consent", "approval"]

    def test_the_advice_helps_after_a_rollback_over_a_patched_wait(self) -> None:
        loop = LOOPS["screen"] = Loop(1)
        task = self.client.submit(screen, "screen")
        self.await_wait(task, "security")
        loop.length = 0
        task.signal("approval", None)
        self.await_wait(task, "go")
        loop.length = 1
        task.signal("go", None)
        assert "behind a new `patched`" in self.settled(task)["pause"]["why"]
        loop.length = 2
        task.resume()
        task.result(60)
