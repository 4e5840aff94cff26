"""The threads in which a child runs plain functions."""

from __future__ import annotations

import random
import threading
import unittest
from collections.abc import Callable
from queue import SimpleQueue
from typing import Any
from unittest import mock

from tenure._worker.executor import JobExecutor


class Threads(unittest.TestCase):
    def setUp(self) -> None:
        self.sent: SimpleQueue[list[Any]] = SimpleQueue()
        self.executor = JobExecutor(lambda job: job.call(mock.ANY), self.sent.put)
        self.first = threading.Thread(target=self.executor.run, daemon=True)
        self.addCleanup(self.executor.close)

    def add(self, function: Callable[[], object], *, may_repeat: bool = True) -> None:
        self.executor.add(mock.Mock(call=lambda _: function(), start=mock.Mock(may_repeat=may_repeat)))

    def outcomes(self, count: int) -> list[Any]:
        found: list[Any] = []
        while len(found) < count:
            found += self.sent.get(timeout=60)
        return found

    def test_no_job_and_no_outcome_waits_for_a_long_function(self) -> None:
        self.first.start()
        for seed in range(30):
            draw = random.Random(seed)
            short, long = draw.randrange(8), draw.randrange(8)
            all_run = threading.Barrier(long + 1, timeout=60)
            for is_long in draw.sample([False] * short + [True] * long, short + long):
                self.add(all_run.wait if is_long else str)
            assert self.outcomes(short) == [""] * short
            all_run.wait()
            assert len(self.outcomes(long)) == long
            self.add(threading.current_thread)
            assert self.outcomes(1) == [self.first]

    def test_outcomes_leave_together_but_that_of_an_at_most_once_task_does_not_wait(self) -> None:
        with mock.patch.object(threading, "Thread"):  # No other thread gets the interpreter lock.
            for place in range(5):
                self.add(str, may_repeat=place != 1)
        self.first.start()
        assert [len(self.sent.get(timeout=60)) for _ in range(2)] == [2, 3]

    def test_a_function_that_runs_at_the_end_has_its_outcome(self) -> None:
        self.add(self.executor.close)
        self.executor.run()
        assert self.outcomes(1) == [None]
