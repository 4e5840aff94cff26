"""Failure hooks of tasks and schedules."""

from __future__ import annotations

import asyncio
import unittest

from real_cluster import RealCluster, shell

import tenure.testing
from tenure._submission.describe import describe_hook


@tenure.task(retries=7)
def mail(failure: tenure.Failure) -> None:
    pass


@tenure.task
def mail_to(address: str, text: str) -> None:
    pass


@tenure.task
def sweep(on_failure: str | None = "stop") -> str | None:
    return on_failure


TOLD: list[tenure.Failure] = []
ZERO = '{"$tenure": "call", "kwargs": {"number": 0}}'


@tenure.task(name="note-failure", on_failure=mail)
def note(failure: tenure.Failure) -> None:
    TOLD.append(failure)


@tenure.task(retries=0, on_failure=note)
def invert(number: int) -> float:
    return 1 / number


class Hooks(RealCluster):
    def test_the_hook_of_a_task_learns_its_input_and_outcome(self) -> None:
        TOLD.clear()
        self.stack.enter_context(tenure.testing._running(tenure.Worker([invert, note], client=self.client)))
        task = self.client.submit(invert, 0, key="zero")
        self.until(lambda: TOLD)
        (failure,) = TOLD
        assert failure.keys() == tenure.Failure.__annotations__.keys()
        assert (failure["task"], failure["kind"], failure["key"], failure["input"]) == (task.id, "invert", "zero", ZERO)
        assert "ZeroDivisionError" in (failure["output"] or "")

    def test_the_hook_of_a_schedule_gets_the_failure_and_can_be_removed(self) -> None:
        self.worker("--processes", "1")
        hook = tenure.Hook("same", retries=1)

        async def main() -> tenure.Schedule:
            async with tenure.AsyncClient(self.client) as client:
                return await client.schedule("nightly", shell("exit 3"), every=3600, retries=0, on_failure=hook)

        assert asyncio.run(main()).on_failure == "same"
        run = self.client.schedules.run("nightly")
        self.assertRaises(tenure.TaskFailed, run.result, 60)
        nightly = self.client.schedules.get("nightly")
        assert (nightly.failures_in_a_row, nightly.last_success) == (1, None) and nightly.last_failure
        failure = self.client.result(nightly.last_hook, 60)
        assert failure.keys() >= tenure.Failure.__annotations__.keys()
        assert (failure["schedule"], failure["task"]) == ("nightly", run.id)
        assert self.client.schedule("nightly", shell("exit 3"), every=3600).on_failure is None


class Descriptions(unittest.TestCase):
    def test_a_parameter_called_on_failure_needs_with_args(self) -> None:
        with tenure.testing.cluster(sweep) as client:
            self.assertRaisesRegex(TypeError, "with_args", client.submit, sweep, on_failure="skip")
            call = sweep.with_args(on_failure="skip")
            assert client.schedule("a", call, every=3600, on_failure=mail).on_failure == "mail"
            assert client.schedules.run("a").result(60) == "skip"
            self.assertRaisesRegex(TypeError, "tenure.Hook", client.schedule, "a", call, every=60, on_failure="b")

    def test_a_run_without_a_cluster_tells_the_hook(self) -> None:
        TOLD.clear()
        assert tenure.testing.run(invert.with_args(1)) == 1
        self.assertRaises(ZeroDivisionError, tenure.testing.run, invert.with_args(0))
        (failure,) = TOLD
        assert failure.keys() == tenure.Failure.__annotations__.keys()
        assert (failure["kind"], failure["input"]) == ("invert", ZERO)

    def test_a_hook_has_no_hook(self) -> None:
        assert describe_hook(note) == {"kind": "note-failure", "queue": True}
        self.assertRaises(TypeError, tenure.Hook, note, on_failure=mail)

    def test_a_hook_has_options(self) -> None:
        for task in (mail, "mail", shell("true")):
            new = describe_hook(tenure.Hook(task, needs={"mail": "yes"}, retries=1))
            assert (new["needs"], new["retries"]) == ({"mail": "yes"}, 1)
        self.assertRaisesRegex(TypeError, "`key` is not an option", tenure.Hook, mail, key="a")

    def test_a_hook_takes_the_failure_or_has_its_own_arguments(self) -> None:
        assert describe_hook(mail) == {"kind": "mail", "module": __name__, "retries": 7, "queue": True}
        assert '"address": "a"' in describe_hook(tenure.Hook(mail_to.with_args("a", "b")))["payload_text"]
        assert describe_hook(tenure.Hook(tenure.Call("mail")))["payload_text"], "an empty input gets the failure"
        self.assertRaisesRegex(TypeError, "text", describe_hook, mail_to)
