"""Failure hooks of schedules."""

from __future__ import annotations

import asyncio
import unittest

from real_cluster import RealCluster, shell

import tenure
from tenure.batch.hooks import describe_hook


@tenure.task(retries=7)
def mail(failure: tenure.Failure) -> None:
    pass


@tenure.task
def mail_to(address: str, text: str) -> None:
    pass


class Hooks(RealCluster):
    def test_the_hook_of_a_schedule_gets_the_failure_and_can_be_removed(self) -> None:
        self.worker("--processes", "1")

        async def main() -> tenure.Schedule:
            async with tenure.AsyncClient(self.client) as client:
                return await client.schedule("nightly", shell("exit 3"), every=3600, retries=0, on_failure="same")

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
    def test_a_hook_takes_the_failure_or_has_its_own_arguments(self) -> None:
        assert describe_hook(mail, ()) == {"kind": "mail", "retries": 7, "queue": True}
        assert describe_hook(mail_to.with_args("a", "b"), ())["payload_text"].rstrip() == '["a", "b"]'
        self.assertRaisesRegex(TypeError, "text", describe_hook, mail_to, ())
