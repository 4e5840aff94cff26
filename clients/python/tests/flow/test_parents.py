"""Tasks that wait for their children."""

from __future__ import annotations

import threading
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from real_cluster import RealCluster

import tenure
from tenure._worker import parents


class Parents(RealCluster):
    def setUp(self) -> None:
        super().setUp()
        self.notes: list[str] = []
        self.open: set[str] = set()
        self.most_open = 0
        self.may_submit = threading.Event()
        executor = tenure.Executor(client=self.client)

        @tenure.task
        def son() -> str | None:
            return tenure.current().parent

        @tenure.task
        def mother() -> bool:
            own = tenure.current().task
            self.open.add(own)
            self.most_open = max(self.most_open, len(self.open))
            self.may_submit.wait()
            named = [executor.submit(son).result(), self.client.submit(son).result()]
            self.open.discard(own)
            return named == [own, own]

        self.functions = [mother, son]

    def work(self, slots: int) -> tenure.Worker:
        worker = tenure.Worker(self.functions, client=self.client, slots=slots, note=self.notes.append)
        self.running = self.stack.enter_context(ThreadPoolExecutor(1)).submit(worker.run)
        self.stack.callback(worker._supervisor.abort)
        self.stack.callback(self.may_submit.set)
        return worker

    def test_few_parents_are_open_and_a_worker_that_stops_finishes_only_these(self) -> None:
        queued = [self.client.submit("mother") for _ in range(40)]
        self.may_submit.set()
        worker = self.work(slots=2)
        assert all(task.result(60) for task in queued)
        assert self.most_open < 10

        self.may_submit.clear()
        *begun, later = [self.client.submit("mother") for _ in range(3)]
        self.until(lambda: len(self.open) == 2)
        worker.stop()
        self.until(lambda: worker._supervisor._registration._drained_at is not None)
        self.may_submit.set()
        self.running.result(60)
        assert all(task.result(60) for task in begun) and later.status()["state"] == "pending"
        assert any("waits for other tasks" in note for note in self.notes)

    def test_a_parent_whose_child_does_not_start_is_handed_back_unless_it_runs_at_most_once(self) -> None:
        son = self.functions.pop()
        self.stack.enter_context(mock.patch("tenure._worker.parents.STALL_TIMEOUT", 0.0))
        self.stack.enter_context(mock.patch("tenure._worker.registration.GRACE", 0.1))
        again, once = self.client.submit("mother", retries=0), self.client.submit("mother", at_most_once=True)
        worker = self.work(slots=2)
        self.until(lambda: len(self.open) == 2)
        worker.stop()
        self.until(lambda: worker._supervisor._registration._drained_at is not None)
        self.may_submit.set()
        self.until(lambda: again.status()["state"] == "pending")
        self.until(lambda: any("ends only after them" in note for note in self.notes))
        self.functions.append(son)
        self.work(slots=2)
        assert again.result(60) and once.result(60)
        self.until(lambda: all(task["is_final"] for task in self.client.tasks(kind="son")))


class Stalls(unittest.TestCase):
    def test_only_a_wait_for_another_task_restarts_the_time_of_a_parent(self) -> None:
        for between, is_handed_back in [(None, True), ("t3", False)]:
            waiting = parents.Parents(note=lambda _: None, is_pending=lambda _: True)
            run = mock.Mock(is_parent=True, is_stopped=False)
            for second, task in [(0, "t2"), (5, between), (11, "t2")]:
                run.oldest_awaited = task
                with mock.patch.object(parents, "now", return_value=second):
                    stalled = waiting.look([run], has_room=True)
            assert (stalled == [run]) == is_handed_back
