"""The wait of a poll for the attempts of the previous one."""

from __future__ import annotations

import threading
import unittest
from unittest import mock

from tenure._base.clock import now
from tenure._worker.pool import rounds


class Rounds(unittest.TestCase):
    def setUp(self) -> None:
        patch = mock.patch.object(rounds, "BRIEF", 600.0)
        patch.start()
        self.addCleanup(patch.stop)
        self.lock = threading.RLock()
        self.rounds = rounds.Rounds(self.lock)

    def test_a_poll_waits_for_the_last_brief_attempt(self) -> None:
        first, *others = runs = [mock.Mock(since=now()) for _ in range(3)]

        def end_others() -> None:
            while others:
                with self.lock:
                    self.rounds.note_end(others.pop())

        with self.lock:
            self.rounds.begin(runs)
            self.rounds.note_end(first)
            threading.Thread(target=end_others).start()
            self.rounds.wait()
            assert not others

    def test_no_poll_waits_after_a_long_attempt(self) -> None:
        long, running = mock.Mock(since=now() - 601), mock.Mock(since=now())
        with self.lock, mock.patch.object(threading.Condition, "wait") as wait:
            self.rounds.begin([long, running])
            self.rounds.note_end(long)
            self.rounds.wait()
        wait.assert_not_called()
