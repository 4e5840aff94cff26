"""The rule for changed code, and the refusals that keep a workflow from repeating or losing work."""

from __future__ import annotations

import asyncio
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import copy_context
from typing import Any
from unittest import mock

import tenure.testing
from steps.flows import DAY, fail, pack
from steps.test_races import without_requirements
from tenure._workflows.local.store import LocalStore
from tenure._workflows.local.task import Stuck

Code = Callable[[tenure.Attempt], Any]


def deploy(old: Code, new: Code, **options: Any) -> Any:
    """Run the first attempt of a task with the old code, and all others with the new code."""
    versions = [old]

    def workflow() -> Any:
        return (versions.pop() if versions else new)(tenure.current())

    return tenure.testing.run(tenure.task(name="versioned", **options)(workflow).with_args())


class Rule(unittest.TestCase):
    def setUp(self) -> None:
        self.ran: list[str] = []

    def steps(self, *names: str) -> Code:
        """Return code that runs these steps. A name that begins with `wait` is a sleep."""

        def code(run: tenure.Attempt) -> None:
            for name in names:
                run.sleep(name, DAY) if name.startswith("wait") else run.step(name, self.ran.append, name)

        return code

    def test_a_missed_step_pauses_whatever_the_code_does_in_its_place(self) -> None:
        endings: list[tuple[str, Code]] = [
            ("begins the step `pay`", self.steps("pay")),
            ("begins the step `wait-more`", self.steps("wait-more")),
            ("begins the step `pack`", lambda run: run.start("pack", pack.with_args(1))),
            ("begins the step `pack`", lambda run: run.start_async("pack", pack.with_args(1))),
            ("begins the step `pack`", lambda run: run.spawn("pack", pack.with_args(1))),
            ("returns", lambda run: None),
            ("restarts", lambda run: run.restart()),
            ("fails", lambda run: fail(tenure.Fatal("invalid"))),
            ("fails", lambda run: fail(KeyError("card"))),
        ]
        for action, new in endings:
            with self.assertRaisesRegex(Stuck, f"the code {action} without reaching the stored step `charge`"):
                deploy(self.steps("charge", "wait"), new)
        assert {*self.ran} == {"charge"}

    def test_the_code_may_change_beyond_the_stored_steps(self) -> None:
        deploy(self.steps("charge", "wait", "ship"), self.steps("charge", "wait", "pack", "post"))
        assert self.ran == ["charge", "pack", "post"]

    def test_an_old_worker_does_not_run_the_other_branch_of_a_patch(self) -> None:
        def new(run: tenure.Attempt) -> None:
            self.steps("transfer" if run.patched("transfers") else "cheque", "wait")(run)

        self.assertRaisesRegex(Stuck, "stored step `transfer`", deploy, new, self.steps("cheque", "wait"))
        deploy(self.steps("cheque", "wait"), new)
        assert self.ran == ["transfer", "cheque"]

    def test_a_condition_may_be_removed_without_hiding_a_later_patch(self) -> None:
        def first(run: tenure.Attempt) -> None:
            assert run.patched("first")
            run.sleep("wait", DAY)

        assert deploy(first, lambda run: (run.sleep("wait", DAY), run.patched("second"))[1]) is True

    def test_steps_from_before_a_checkpoint_may_be_skipped(self) -> None:
        def old(run: tenure.Attempt) -> None:
            self.steps("charge")(run)
            run.checkpoint(1)
            self.steps("wait")(run)

        deploy(old, self.steps("wait", "ship"))
        self.assertRaisesRegex(Stuck, "stored step `wait`", deploy, old, self.steps("ship"))

    def test_steps_from_before_the_upgrade_may_be_skipped(self) -> None:
        with mock.patch.object(LocalStore, "read", without_requirements(LocalStore.read)):
            deploy(self.steps("screen", "charge", "wait"), self.steps("charge", "wait", "ship"))
        assert self.ran == ["screen", "charge", "ship"]

    def test_a_new_step_waits_for_a_busy_branch_to_reach_its_steps(self) -> None:
        async def branches(run: tenure.Attempt, begin: Callable[[], Any] | None) -> None:
            async def slow() -> None:
                await asyncio.sleep(0.1)
                await run.step_async("slow", str)
                await run.sleep_async("wait", DAY)

            await asyncio.gather(slow(), *([begin()] if begin else []))

        def old(run: tenure.Attempt) -> Any:
            return branches(run, None)

        deploy(old, lambda run: branches(run, lambda: run.step_async("new", str)))
        deploy(old, lambda run: branches(run, lambda: run.timer_async("new", DAY)))

    def test_a_new_step_waits_for_other_threads_to_reach_their_steps(self) -> None:
        def threads(run: tenure.Attempt) -> None:
            with ThreadPoolExecutor(1) as pool:
                quick = pool.submit(copy_context().run, self.steps("quick"), run)
                time.sleep(0.1)
                self.steps("slow", "wait")(run)
                quick.result()

        deploy(self.steps("slow", "wait"), threads)
        assert self.ran == ["slow", "quick"]


class Errors(unittest.TestCase):
    def after_step(self, code: Code) -> list[str]:
        """Run code after a step, and return the ending of the task and its undo task."""
        seen: list[str] = []
        undo = tenure.task(name="refund")(lambda: seen.append("refund"))

        def workflow(run: tenure.Attempt) -> None:
            run.step("charge", str, undo=undo.with_args())
            seen.append("attempt")
            code(run)

        try:
            deploy(workflow, workflow, retries=1)
        except Exception as error:
            return [*seen, "paused" if isinstance(error, Stuck) else "failed"]
        return seen

    def test_an_error_between_steps_pauses_after_the_retries(self) -> None:
        for error in (KeyError("card"), NameError("loger"), tenure.Retry()):
            assert self.after_step(lambda run: fail(error)) == ["attempt", "attempt", "paused"]  # noqa: B023

    def test_an_intended_failure_undoes_the_steps(self) -> None:
        def translate(run: tenure.Attempt) -> None:
            try:
                run.call("pack", pack.with_args(-1))
            except tenure.ChildFailed as failure:
                raise LookupError("no stock") from failure

        def fail_in_step(run: tenure.Attempt) -> None:
            run.step("ship", fail, OSError("down"))

        for code in (lambda run: fail(tenure.Fatal("no")), translate, fail_in_step):
            assert self.after_step(code)[-2:] == ["refund", "failed"]

    def test_a_map_raises_unless_the_caller_asks_for_failures(self) -> None:
        def chord(run: tenure.Attempt) -> Any:
            return run.map("pack", pack, [1, -1, -2])

        def inspect(run: tenure.Attempt) -> Any:
            outcomes = run.map("pack", pack, [1, -1], return_exceptions=True)
            return [isinstance(it, tenure.ChildFailed) for it in outcomes]

        self.assertRaisesRegex(tenure.ChildFailed, "no item -1", deploy, chord, chord)
        assert deploy(inspect, inspect) == [False, True]

    def test_a_submission_outside_of_a_step_is_not_repeated(self) -> None:
        mails: list[str] = []
        mail = tenure.task(name="mail")(lambda text: mails.append(text))

        def workflow(run: tenure.Attempt) -> None:
            with suppress(Exception):
                mail.delay("outside")
            run.sleep("wait", DAY)

        def correct(run: tenure.Attempt) -> None:
            run.sleep("wait", DAY)
            run.step("inside", lambda: mail.delay("inside") and None)
            run.spawn("spawned", mail.with_args("spawned"))

        with tenure.testing.immediate():
            self.assertRaisesRegex(Stuck, "`mail` is submitted outside of a step.*`spawn`", deploy, workflow, workflow)
            deploy(correct, correct)
        assert mails == ["outside", "inside", "spawned"]

    def test_a_signal_with_start_and_the_run_of_a_schedule_are_submissions(self) -> None:
        def after_a_wait(submit: Callable[[], object]) -> Code:
            return lambda run: (run.sleep("wait", DAY), submit())

        client = tenure.Client("127.0.0.1:1")
        signal = after_a_wait(lambda: client.signal_with_start("mail", "event", key="ann"))
        schedule = after_a_wait(lambda: client.schedules.run("nightly"))
        with mock.patch.object(client._http, "send", side_effect=AssertionError):
            self.assertRaisesRegex(Stuck, "`mail` is submitted outside of a step.*an `id`", deploy, signal, signal)
            self.assertRaisesRegex(Stuck, "`nightly` is submitted outside of a step", deploy, schedule, schedule)
