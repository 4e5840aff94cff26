"""Workflows with the imitation of a cluster, which can count requests and lose them."""

from __future__ import annotations

import json
from contextlib import ExitStack
from typing import Any
from unittest import mock

from mock_cluster import Answer
from real_cluster import TESTS

import tenure
from steps import cases, events, flows
from steps.flows import SEEN
from steps.mock_steps import MockSteps
from tenure._worker.runner import Runner
from tenure._workflows.operations import Operations

FULL = (507, {"code": "quota", "detail": "the cluster is full"})
OUT_OF_STEPS = (413, {"code": "too-large", "reason": "too-many-steps", "detail": "at most 1000 steps"})

#: The schema of the body of each route.
BODIES = {
    "undo": "NewStepUndo",
    "store": "StoreStep",
    "blame": "BlameStep",
    "wait": "NewStepWait",
    "children": "NewStepChildren",
    "skip": "SkipStep",
    "signal": "NewSignal",
    "suspend": "SuspendAttempt",
}


class Mocked:
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        stack.enter_context(mock.patch("tenure.batch._uploads.PART_TASKS", 10))
        cls.cluster = stack.enter_context(MockSteps(2))
        return stack.enter_context(tenure.Client(cls.cluster.nodes))


class InThreads(Mocked, cases.InThreads):
    many = 11

    def answer(self, ending: str, *answers: Any) -> None:
        """Replace the next answers of a route. ``None`` is the usual one, and an exception breaks the connection."""
        left = list(answers)

        def fault(method: str, path: str) -> Answer | None:
            answer = left.pop(0) if left and path.partition("?")[0].endswith(ending) else None
            if isinstance(answer, Exception):
                raise answer
            return answer

        self.cluster.fault = fault
        self.addCleanup(setattr, self.cluster, "fault", lambda method, path: None)

    def requests_of(self, task: tenure.Task) -> list[str]:
        return [line for line in self.cluster.requests if f"/v1/tasks/{task.id}/" in line]

    def test_a_step_takes_two_requests_and_a_first_attempt_reads_nothing(self) -> None:
        task, plain = self.client.submit(flows.three, 1), self.client.submit(flows.pack, 1)
        assert (task.result(60), plain.result(60)) == (4, (1, 2))
        assert self.requests_of(task) == [f"POST /v1/tasks/{task.id}/steps/{it}" for it in ("blame", "store")] * 3
        assert self.requests_of(plain) == []

    def test_the_requests_have_the_fields_of_the_api(self) -> None:
        schemas = json.loads((TESTS.parents[2] / "crates/api/src/openapi/openapi.json").read_text())["components"]
        self.check_order(flows.order, "fields")
        for verb, schema in BODIES.items():
            fields = {field for other, body in self.cluster.bodies if other == verb for field in body}
            assert fields and fields <= schemas["schemas"][schema]["properties"].keys(), verb

    def test_a_value_outlasts_an_outage(self) -> None:
        no_master = (503, {"code": "no-quorum", "detail": "no master"})
        self.answer("/store", ConnectionError(), *[no_master] * 6, (502, {}), (500, {"code": "internal"}))
        self.check_order(flows.order, "outage")
        assert SEEN["outage"] == ["charge"]

    def test_a_stop_ends_the_repetitions(self) -> None:
        self.answer("/store", *[(503, {"code": "no-quorum"})] * 10_000)
        task = self.client.submit(flows.three, 1)
        self.until(lambda: self.requests_of(task))
        task.cancel()
        self.until(lambda: any(f"{task.id}#1 three: stopped: Stopped" in line for line in self.notes))

    def test_a_value_waits_for_room(self) -> None:
        errors = [(500, {"code": "internal"})] * 3
        self.answer("/store", *errors, FULL, *errors, FULL)
        with self.assertLogs("tenure", "WARNING") as logs:
            self.check_order(flows.order, "room")
        assert SEEN["room"] == ["charge"]
        assert sum("`charge` waits for free space: the cluster is full" in line for line in logs.output) == 1

    def test_a_parent_without_room_for_children_pauses(self) -> None:
        self.answer("/children", FULL)
        self.check_pause(self.client.submit(flows.fan_out, 2), "pack", "the cluster is full")

    def test_a_refused_value_holds_the_task_so_that_its_code_does_not_repeat(self) -> None:
        self.answer("/store", None, OUT_OF_STEPS)
        self.check_pause(self.client.submit(flows.three, 1), "b", "the step `b` was refused: at most 1000 steps")
        assert dict(self.cluster.bodies)["suspend"]["needs_resume"]

    def test_a_nested_step_holds_the_task(self) -> None:
        self.check_pause(self.client.submit(events.slip, "nested"), "a", "began inside")
        assert dict(self.cluster.bodies)["suspend"]["needs_resume"]

    def test_only_the_limit_of_steps_advises_a_restart(self) -> None:
        self.check_pause(self.client.submit(events.slip, "name"), "", "NameError")
        assert "--restart" not in dict(self.cluster.bodies)["suspend"]["pause"]
        self.answer("/store", None, OUT_OF_STEPS)
        self.check_pause(self.client.submit(flows.three, 1), "b", "--restart` starts over and repeats every step")

    def test_a_race_of_asyncio_decides_nothing_without_numbers_for_the_ends(self) -> None:
        with self.assertLogs("tenure", "WARNING") as logs:
            task = self.client.submit(events.race_of_asyncio)
            self.check_pause(task, "", "decide a race with `first`")
        assert "race of asyncio" in str(logs.output) and not SEEN[task.id]

    def test_an_undo_task_pauses_if_the_cluster_does_not_name_its_step(self) -> None:
        known = len(self.notes)
        self.client.submit(events.refund_by_value)
        lines = self.until(lambda: [line for line in self.notes[known:] if "cannot find the step" in line])
        self.check_pause(self.client.task(lines[0].partition("#")[0]), "", "`undone_value`")

    def test_a_call_takes_its_result_from_its_step(self) -> None:
        task = self.client.submit(flows.fail_after_waits)
        task.result(60)
        assert not [line for line in self.cluster.requests if "/v1/jobs/fail_after_waits" in line]

    def test_trouble_that_is_not_that_of_the_task_pauses_it(self) -> None:
        for status, code in ((500, "internal"), (401, "unauthorized")):
            self.answer("/store", *[(status, {"code": code, "detail": "trouble"})] * 6)
            self.check_pause(self.client.submit(flows.three, 1), "a", "`a` cannot be stored: trouble")
        self.answer("/steps", (403, {"code": "forbidden", "detail": "trouble"}))
        task = self.client.submit(flows.rebound, "cart")
        self.await_wait(task, "rest")
        task.skip("rest")
        self.check_pause(task, "", "the steps cannot be read: trouble")

    def test_a_wrong_annotation_names_its_remedy(self) -> None:
        text = "does not fit the return annotation of its function: found `str` in place of"
        self.check_pause(self.client.submit(flows.wrong_annotation), "charge", f"{text} `Receipt`; correct or remove")

    def test_other_children_in_the_middle_of_an_upload_pause_the_task(self) -> None:
        self.answer("/children", None, (409, {"code": "fenced"}))
        self.check_pause(self.client.submit(flows.shrinking), "pack", "begun with 11 children, and the code now gives")

    def test_a_failure_is_reported_after_the_code_of_its_step(self) -> None:
        for way, release in flows.RELEASES.items():
            self.addCleanup(release.set)
            cls, method = (Runner, "_await_work") if way == "cancel" else (Operations, "until_idle")
            with mock.patch.object(cls, method, autospec=True, side_effect=getattr(cls, method)) as awaiting:
                task = self.client.submit(flows.abandon, way)
                self.until(lambda: awaiting.called or task.status()["is_final"])  # noqa: B023
            assert not task.status()["is_final"]
            release.set()
            self.assertRaises(tenure.TaskFailed, task.result, 60)

    def test_an_upload_goes_on_after_the_children_that_the_step_has(self) -> None:
        self.answer("/children", None, (409, {"code": "fenced"}))
        self.cluster.bodies.clear()
        assert self.client.submit(flows.reordered, [*range(11)]).result(60) == [*range(11)]
        assert [body["first"] for verb, body in self.cluster.bodies if verb == "children"] == [1, 11]

    def test_a_refused_suspension_is_no_failure(self) -> None:
        self.answer("/suspend", (400, {"code": "invalid"}))
        task = self.client.submit(flows.rebound, "cart")
        self.await_wait(task, "rest")
        assert task.status()["attempts"] == 2


class InProcesses(Mocked, cases.InProcesses):
    pass
