"""The reports from which a cluster finds deadlocks."""

from __future__ import annotations

import threading
import unittest
from contextlib import suppress
from contextvars import Context
from typing import Any
from unittest import mock

from real_cluster import RealCluster
from test_cluster import Cluster

import tenure
from tenure._attempt.state import state_of
from tenure._worker.waits import Waits
from tenure.attempts import Wait


class Rule(unittest.TestCase):
    def setUp(self) -> None:
        self.link, self.attempt = mock.Mock(moves=0, ttl=10.0), mock.Mock()
        self.waits = Waits(self.link, lambda: [self.attempt], threading.Event())

    def sent(self, *seen: str | None, error: Exception | None = None) -> list[str | None]:
        """Return the reports of looks that see these tasks."""
        self.link.ask = mock.Mock(side_effect=error)
        for task in seen:
            self.attempt.oldest_awaited = task
            self.waits.look()
        return [call.args[1]["task"] for call in self.link.ask.call_args_list]

    def test_short_waits_cost_no_request(self) -> None:
        assert self.sent(None, "t1", "t2", None, "t2", None, None) == []

    def test_only_changes_are_sent(self) -> None:
        assert self.sent("t1", "t1", "t1", "t2", "t2", None, None) == ["t1", None, "t2", None]

    def test_a_report_without_an_answer_is_repeated_and_taken_back(self) -> None:
        assert self.sent("t1", "t1", "t1", error=tenure.Unavailable("no answer")) == ["t1", "t1"]
        assert self.sent(None, None) == [None]

    def test_a_refused_report_is_repeated_only_after_a_move(self) -> None:
        assert self.sent("t1", "t1", "t1", None, error=tenure.Invalid("too old", code="invalid")) == ["t1"]
        assert self.sent("t2", "t2", "t2", error=tenure.NotFound("no such route", code="not-found")) == ["t2"]
        self.link.moves += 1
        assert self.sent("t2", "t2") == ["t2"]

    def test_the_oldest_task_has_the_lowest_number(self) -> None:
        context = Context()
        attempt = context.run(tenure.current)
        waits = [context.run(Wait, task) for task in ("t9", "t9", "t10", "", "typo")]
        for wait, tasks in zip(waits, (("t9", "t10"), ("t9", "t10"), ("t10",), (), ())):
            assert state_of(attempt).waits.tasks() == tasks
            wait.end()


@mock.patch("tenure._worker.waits.CHECK_INTERVAL", 0.05)
class Workers(Cluster):
    def test_each_way_to_wait_is_reported_and_taken_back(self) -> None:
        cluster, client = self.start()

        @tenure.task
        def waits_for_result() -> None:
            with suppress(tenure.TaskFailed):
                client.submit("absent").result()
            tenure.current().stopped.wait()

        @tenure.task
        def waits_for_future() -> None:
            with tenure.Executor(client=client) as executor:
                executor.submit("absent")
            tenure.current().stopped.wait()

        @tenure.task
        async def awaits() -> None:
            with suppress(tenure.TaskFailed):
                await client.submit("absent")
            tenure.current().stopped.wait()

        def check(parent: tenure.Task, child: str) -> None:
            self.addCleanup(parent.cancel)
            record = cluster.tasks[parent.id]
            self.until(lambda: "wait" in record)
            client.task(child).cancel()
            self.until(lambda: len(record["wait"]) > 1)
            assert record["wait"] == [{"fence": record["fence"], "task": task} for task in (child, None)]

        self.work(cluster, waits_for_result, waits_for_future, awaits)
        check(client.submit(waits_for_result), "t2")
        check(client.submit(waits_for_future), "t4")
        check(client.submit(awaits), "t6")

    def test_a_node_without_the_route_does_no_harm(self) -> None:
        cluster, client = self.start()
        cluster.fault = lambda method, path: (404, {"code": "not-found"}) if path.endswith("/wait") else None

        @tenure.task
        def waits_at_old_node() -> None:
            with suppress(tenure.TaskFailed):
                client.submit("absent").result()

        self.work(cluster, waits_at_old_node)
        parent = client.submit(waits_at_old_node)
        self.until(lambda: any(request.endswith("/wait") for request in cluster.requests))
        client.task("t2").cancel()
        parent.result(20)
        assert parent.status()["attempts"] == 1
        assert sum(request.endswith("/wait") for request in cluster.requests) == 1


class Deadlocks(RealCluster):
    def deadlocks(self) -> list[Any]:
        problems = self.client._http.send("GET", "/v1/problems").json()["problems"]
        return [(one["subject"], one["task"]) for one in problems if one["code"] == "deadlock"]

    def test_a_parent_that_holds_the_limit_of_its_child_is_reported(self) -> None:
        self.tenure("limit", "set", "database", "--at-once", "1")
        self.worker("--processes", "1")
        parent = self.client.submit("limited_parent", "database", limits="database")
        self.until(lambda: self.deadlocks() == [("limited_parent", parent.id)])
        self.tenure("limit", "set", "database", "--at-once", "2")
        assert parent.result(60) == 7
        self.until(lambda: not self.deadlocks())

    def test_a_parent_that_holds_the_limit_of_its_job_is_reported(self) -> None:
        self.worker("--processes", "1")
        for limit in ("wait", "results"):
            self.tenure("limit", "set", limit, "--at-once", "1")
            parent = self.client.submit("limited_job", limit, limits=limit)
            self.until(self.deadlocks)
            assert self.deadlocks() == [("limited_job", parent.id)]
            self.tenure("limit", "set", limit, "--at-once", "2")
            assert parent.result(60) == 1
