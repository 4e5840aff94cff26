"""The requests in which the output of attempts reaches the node."""

from __future__ import annotations

import threading
from unittest import mock

from mock_cluster import MockCluster
from test_cluster import Cluster

import tenure
from tenure._worker import reports
from tenure._worker.reports import Reports


@tenure.task
def say(text: str) -> None:
    tenure.current().log(text)


def log_of(cluster: MockCluster, task: str) -> str:
    return "".join(part["output"] for part in cluster.tasks[task].get("log", ()))


class Logs(Cluster):
    def requests_for(self, text: str, *, refuses_batch: bool = False) -> list[str]:
        """Run a task that logs this text, and return the requests that have reported about it."""
        cluster, client = self.start()
        if refuses_batch:
            cluster.fault = lambda _, path: (400, {"code": "invalid"}) if path.endswith("/results") else None
        with mock.patch.object(reports, "LOG_PAUSE", 3600.0):
            self.work(cluster, say, ttl=120.0)
            client.submit(say, text).result(20)
        assert log_of(cluster, "t1") == f"{text}\n"
        verbs = [request.rpartition("/")[2] for request in cluster.requests]
        return [verb for verb in verbs if verb in ("log", "results", "complete")]

    def test_a_short_log_travels_with_its_result(self) -> None:
        assert self.requests_for("für 7") == ["results"]

    def test_a_long_log_precedes_its_result(self) -> None:
        assert self.requests_for("a" * reports.BATCHED_RESULT_MAX) == ["log", "complete"]

    def test_a_log_is_sent_again_if_its_batch_is_refused(self) -> None:
        assert self.requests_for("für 7", refuses_batch=True) == ["results", "log", "complete"]

    def test_the_output_of_running_attempts_arrives_and_so_does_the_rest(self) -> None:
        cluster, client = self.start()
        may_end = threading.Event()

        @tenure.task
        def talk() -> None:
            tenure.current().log("first")
            may_end.wait()
            tenure.current().log("last")

        self.work(cluster, talk, slots=2, ttl=120.0)
        self.addCleanup(may_end.set)
        tasks = [client.submit(talk)]
        self.until(lambda: log_of(cluster, "t1") == "first\n")
        tasks.append(client.submit(talk))
        self.until(lambda: log_of(cluster, "t2") == "first\n")
        may_end.set()
        for task in tasks:
            task.result(20)
            assert log_of(cluster, task.id) == "first\nlast\n"

    def test_one_thread_waits_for_the_output_of_all_attempts(self) -> None:
        cluster, client = self.start()
        with mock.patch.object(Reports, "_flush_when_due") as flush_when_due:
            self.work(cluster, say, ttl=120.0)
            for text in "abc":
                task = client.submit(say, text)
                task.result(20)
                assert log_of(cluster, task.id) == f"{text}\n"
            self.until(lambda: flush_when_due.called)
        assert flush_when_due.call_count == 1
