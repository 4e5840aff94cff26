"""The batches in which results travel."""

from __future__ import annotations

import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from tenure._worker import batches
from tenure._worker.batches import Batches
from tenure._worker.messages import Done
from tenure._worker.pool import Run


class Gathering(unittest.TestCase):
    def sent(self, results: int, *, expected: int, short: float = 3600.0, gathering: float = 3600.0) -> int:
        """Return the size of the first batch."""
        with mock.patch.multiple(batches, SHORT=short, GATHERING=gathering), ThreadPoolExecutor(1) as sender:
            waiting = Batches(lambda: expected)
            batch = sender.submit(waiting.take)
            for fence in range(results):
                waiting.add(Run(mock.Mock(), mock.Mock()), Done(fence, b"", []))
            try:
                return len(batch.result(20))
            finally:
                waiting.close()

    def test_the_results_of_a_round_travel_together(self) -> None:
        assert self.sent(8, expected=7) == 8
        assert self.sent(batches.WANTED_MAX, expected=1000) == batches.WANTED_MAX

    def test_neither_a_single_task_nor_a_long_one_waits(self) -> None:
        assert self.sent(1, expected=0) == self.sent(1, expected=7, short=0.0) == 1

    def test_a_result_leaves_without_those_that_do_not_come(self) -> None:
        assert self.sent(1, expected=7, gathering=0.001) == 1

    def test_a_result_waits_longer_only_while_the_node_has_further_attempts(self) -> None:
        with mock.patch.multiple(batches, SHORT=3600.0, GATHERING=0.0, PREFETCHED_GATHERING=3600.0):
            waiting = Batches(lambda: 7)
            self.addCleanup(waiting.close)
            waiting.set_prefetched(True)
            waiting.add(Run(mock.Mock(), mock.Mock()), Done(1, b"", []))
            batch = ThreadPoolExecutor(1).submit(waiting.take)
            waiting.add(Run(mock.Mock(), mock.Mock()), Done(2, b"", []))
            waiting.set_prefetched(False)
            assert len(batch.result(20)) == 2
