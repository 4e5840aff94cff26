"""A worker whose reports or polls do not get through."""

from __future__ import annotations

from typing import Any
from unittest import mock

from mock_cluster import Answer
from test_cluster import Cluster, double

import tenure


class Reports(Cluster):
    def test_a_function_runs_once_although_no_report_gets_through_and_its_attempt_comes_again(self) -> None:
        cluster, _ = self.start()
        runs, attempt = [], {"id": "t1", "attempt": "t1#1", "fence": 7, "kind": "pay"}

        @tenure.task
        def pay() -> None:
            runs.append(tenure.current().fence)

        def answer(method: str, path: str) -> Answer | None:
            if path.endswith(("/results", "/complete", "/fail")):
                return 403, {"code": "forbidden"}
            if path.endswith("/poll") and not has_left():
                return 200, {"tasks": [{**attempt, "once_key": "a", "at_most_once": False}]}
            return None

        def has_left() -> bool:
            return any(request.startswith("DELETE") for request in cluster.requests)

        cluster.fault = answer
        self.work(cluster, pay)
        self.until(has_left)
        assert runs == [7]

    def test_a_bad_gateway_costs_no_result(self) -> None:
        cluster, client = self.start()
        failing = {"poll", "heartbeat", "results", "complete"}

        def fail_once(method: str, path: str) -> Answer | None:
            verb = path.rpartition("/")[2]
            if verb not in failing:
                return None
            failing.remove(verb)
            return 502, {"message": "bad gateway"}

        cluster.fault, cluster.accepts_moves = fail_once, True
        self.work(cluster, double, ttl=5.0)
        assert client.submit(double, 2).result(20) == 4
        assert cluster.tasks["t1"]["attempts"] == 1

    def test_a_passing_refusal_of_a_proxy_costs_neither_the_result_nor_the_worker(self) -> None:
        cluster, client = self.start()
        refusals: list[Answer] = [(429, {"code": "slow-down"}), (408, {}), (503, {"code": 503}), (500, {})]
        left = {verb: list(refusals) for verb in ("poll", "heartbeat", "checkpoint", "complete")}
        left["results"] = refusals[:1]  # A batch is not repeated. Its results are sent one by one instead.

        @tenure.task
        def save() -> int:
            tenure.current().checkpoint("half")
            return 1

        def refuse(method: str, path: str) -> Answer | None:
            answers = left.get(path.rpartition("/")[2])
            return answers.pop() if answers else None

        cluster.fault, cluster.accepts_moves = refuse, True
        self.work(cluster, save, ttl=5.0)
        assert client.submit(save).result(20) == 1
        self.until(lambda: not any(left.values()))
        assert cluster.tasks["t1"]["attempts"] == 1 and [*cluster.workers] == [cluster.tasks["t1"]["worker"]]

    def test_a_write_is_repeated_after_429_but_not_after_408(self) -> None:
        cluster, client = self.start()
        answers: list[Answer] = [(429, {}), (408, {})]
        cluster.fault = lambda method, path: answers.pop(0) if method == "POST" else None
        with self.assertRaises(tenure.Unavailable) as raised:
            client.schedules.run("a")
        assert raised.exception.maybe_applied and cluster.requests.count("POST /v1/schedules/a/run") == 2

    def test_a_report_that_cannot_be_sent_is_replaced_by_a_failure(self) -> None:
        cluster, client = self.start()

        class Mute(Exception):
            def __str__(self) -> str:
                raise ValueError

        @tenure.task
        def odd_effect() -> None:
            tenure.current().effects.append({"put": "a", "value": object()})

        @tenure.task(retries=0)
        def mute() -> None:
            raise Mute

        self.work(cluster, odd_effect, mute)
        with self.assertRaisesRegex(tenure.TaskFailed, "not JSON serializable"):
            client.submit(odd_effect).result(20)
        refusals: list[Answer] = [(413, {})]
        cluster.fault = lambda method, path: refusals.pop() if refusals and path.endswith("/fail") else None
        with self.assertRaisesRegex(tenure.TaskFailed, "Mute"):
            client.submit(mute).result(20)
        assert [task["attempts"] for task in cluster.tasks.values()] == [1, 1]

    def test_the_key_of_a_poll_changes_only_with_an_answer(self) -> None:
        cluster, _ = self.start()
        keys: list[str] = []
        send = tenure._http.Transport.send

        def lose_the_second(http: Any, method: str, path: str, *args: Any, **options: Any) -> Any:
            if path.endswith("/poll"):
                keys.append(options["headers"]["Idempotency-Key"])
                if len(keys) == 2:
                    raise tenure.Unavailable("no answer in time", code="deadline")
            return send(http, method, path, *args, **options)

        with mock.patch.object(tenure._http.Transport, "send", lose_the_second):
            self.work(cluster, double, ttl=0.5)
            self.until(lambda: len(keys) >= 3)
        assert keys[0] != keys[1] == keys[2]
