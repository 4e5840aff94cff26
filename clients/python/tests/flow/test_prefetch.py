"""Tasks that wait at the node for a slot of a fast worker."""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from real_cluster import RealCluster

import tenure
from tenure._worker.pool.suspects import Suspects


class Prefetch(RealCluster):
    def test_long_tasks_after_a_burst_reach_an_idle_worker_as_their_first_runs(self) -> None:
        long_ones: list[int] = []
        may_end = threading.Event()

        @tenure.task(retries=0)
        def step(number: int) -> int:
            if number >= 500:
                long_ones.append(number)
                may_end.wait()
            return tenure.current().repeats

        def work(slots: int) -> None:
            worker = tenure.Worker([step], client=self.client, slots=slots, note=lambda _: None)
            self.stack.enter_context(ThreadPoolExecutor(1)).submit(worker.run)
            self.stack.callback(worker._supervisor.abort)
            self.stack.callback(may_end.set)

        results = tenure.Executor(client=self.client).map(step, range(530), timeout=120)
        work(slots=8)
        self.until(lambda: len(long_ones) == 8)
        work(slots=22)
        self.until(lambda: len(long_ones) == 30)
        may_end.set()
        assert list(results) == [0] * 530 and sorted(long_ones) == list(range(500, 530))

    def test_only_attempts_that_may_have_begun_are_repeats(self) -> None:
        previous = {"number": 3, "skipped": 1}
        assert tenure.Attempt(task="t1", attempt="t1#4", fence=9, once_key="", previous=previous).repeats == 2

    def test_a_hand_back_makes_no_suspect(self) -> None:
        suspects, lost = Suspects(shares_processes=True), {"number": 2, "end": "not-held"}
        assert mock.Mock(previous=lost, has_crashed=False) in suspects
        assert mock.Mock(previous={**lost, "skipped": 1}, has_crashed=False) not in suspects
