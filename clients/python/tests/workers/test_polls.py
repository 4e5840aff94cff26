"""A worker whose polls or reports fail while its heartbeats succeed."""

from __future__ import annotations

import threading
import unittest
from contextlib import ExitStack
from unittest import mock

import tenure.testing
from tenure._http import Transport
from tenure._http.proxies import Unreached

#: A time in seconds that no test reaches, even on a busy machine.
LONG = 90

has_begun, may_end = threading.Event(), threading.Event()


@tenure.task
def echo(text: str) -> str:
    return text


@tenure.task
def linger() -> None:
    has_begun.set()
    may_end.wait(2 * LONG)


@tenure.task(at_most_once=True)
def pay() -> str:
    return "paid"


class Faulty(unittest.TestCase):
    tasks = (echo, linger)

    def is_passed(self, node, task):
        return True

    def takes_results(self, node):
        return True

    def start(self, nodes: int) -> None:
        """Start a worker that loses the response to a poll unless ``is_passed`` accepts all of its tasks.

        Its results reach only the nodes that ``takes_results`` accepts.
        """
        stack = ExitStack()
        self.addCleanup(stack.close)
        self.client = stack.enter_context(tenure.testing.cluster(nodes=nodes))
        self.notes: list[str] = []
        ask = Transport._ask

        def lossy(http, node, method, path, *rest):
            if path.endswith(("/complete", "/results")) and not self.takes_results(node):
                raise Unreached("timed out", sent=True)
            reply = ask(http, node, method, path, *rest)
            if path.endswith("/poll") and not all(self.is_passed(node, task) for task in reply.json()["tasks"]):
                raise Unreached("timed out", sent=True)
            return reply

        stack.enter_context(mock.patch.object(Transport, "_ask", lossy))
        worker = tenure.Worker(list(self.tasks), ttl=6, note=self.notes.append)
        thread = threading.Thread(target=worker.run, daemon=True)
        thread.start()
        stack.callback(thread.join, LONG)
        stack.callback(worker.stop)
        stack.callback(may_end.set)
        may_end.clear()

    def assert_noted(self, remedy: str) -> None:
        assert any("timed out" in note and remedy in note for note in self.notes), self.notes


class Results(Faulty):
    tasks = (pay,)

    def test_the_worker_takes_its_result_to_another_node(self) -> None:
        seen: list[str] = []
        self.takes_results = lambda node: seen.append(node) or node != seen[0]
        self.start(nodes=2)
        assert self.client.submit(pay).result(LONG) == "paid"
        self.assert_noted("move")

    def test_an_at_most_once_task_whose_result_reaches_no_node_is_lost(self) -> None:
        self.takes_results = lambda node: False
        self.start(nodes=1)
        payment = self.client.submit(pay)
        with self.assertRaises(tenure.TenureError):
            payment.result(LONG)
        assert payment.status()["state"] == "lost"


class Polls(Faulty):
    def test_the_worker_moves_away_from_a_node_whose_responses_are_lost(self) -> None:
        seen: list[str] = []
        self.is_passed = lambda node, task: seen.append(node) or node != seen[0]
        self.start(nodes=2)
        assert self.client.submit(echo, "a").result(LONG) == "a"
        self.assert_noted("move")

    def test_an_idle_worker_hands_back_an_attempt_that_no_node_can_deliver(self) -> None:
        self.is_passed = lambda node, task: not task["attempt"].endswith("#1")
        self.start(nodes=1)
        assert self.client.submit(echo, "a").result(LONG) == "a"
        self.assert_noted("registers again")

    def test_a_busy_worker_hands_such_an_attempt_back_and_keeps_the_others(self) -> None:
        self.is_passed = lambda node, task: task["kind"] == linger.kind or not task["attempt"].endswith("#1")
        self.start(nodes=1)
        running = self.client.submit(linger)
        assert has_begun.wait(LONG)
        assert self.client.submit(echo, "a").result(LONG) == "a"
        self.assert_noted("has not received")
        may_end.set()
        running.result(LONG)
        assert running.status()["attempts"] == 1
