"""A worker at the boundaries of steps: drains, leases, restarts, and functions that continue after a wait."""

from __future__ import annotations

import socket
import subprocess
import threading
import unittest
from unittest import mock

from real_cluster import RealCluster

from tenure._attempt.state import state_of
from tenure._base.clock import now
from tenure._worker.messages import Channel, Lease, Start
from tenure._worker.registration import Registration
from tenure._worker.runner import Runner
from workers import boundaries


class Boundaries(RealCluster):
    def start(self) -> subprocess.Popen[bytes]:
        return self.python("-m", "tenure", "worker", boundaries.__file__, "--slots=4")

    def test_a_function_that_goes_on_after_its_wait_is_stopped(self) -> None:
        self.start()
        task = self.client.submit(boundaries.catch_waits)
        self.until(lambda: task.status().get("waits_for"))
        progress = task.status().get("progress")
        task.signal("go", 1)
        assert task.result(60) == 1
        assert progress["text"] == "waits for a person"

    def test_a_worker_that_stops_hands_over_before_the_next_step(self) -> None:
        first, task = self.start(), self.client.submit(boundaries.relay)
        self.until((self.folder / "begun").exists)
        first.terminate()
        assert first.wait(60) == 0
        second = self.start()
        assert task.result(60) == [first.pid, second.pid]

    def test_a_result_that_cannot_be_sent_pauses_until_it_is_replaced(self) -> None:
        self.start()
        tasks = [self.client.submit(boundaries.unsendable, part) for part in ("result", "effect", "shape")]
        self.until(lambda: all(task.status().get("pause") for task in tasks))
        tasks[0].resume(result=7)
        tasks[1].resume(input="none")
        tasks[2].resume(input=boundaries.unsendable.with_args("none"), restart=True)
        assert [task.result(60) for task in tasks] == [7, None, None]

    def test_a_restart_writes_its_effects_and_keeps_the_queue(self) -> None:
        task = self.client.submit(boundaries.collect, [])
        for item in ("tea", "tea", "cups", None):
            task.send("item", item, id=item)
        self.start()
        assert task.result(60) == ["tea", "cups"]
        assert self.client.counter("rounds").add() == 4


class Leases(unittest.TestCase):
    def test_functions_learn_of_a_stop_during_a_poll(self) -> None:
        is_stopping, is_told = threading.Event(), threading.Event()
        pool = mock.MagicMock(renew=lambda lease: lease.is_draining and is_told.set())

        def poll() -> None:
            is_stopping.set()
            assert is_told.wait(60)

        link = mock.Mock(return_value=mock.Mock(ttl=60, registered_at=now()))
        with mock.patch.multiple("tenure._worker.registration", Link=link, Reports=mock.Mock(), Waits=mock.Mock()):
            registration = Registration(mock.Mock(), {}, pool, mock.Mock())
            with mock.patch.multiple(registration, _poll=poll, _maintain_lease=mock.Mock()):
                registration.serve(is_stopping)

    def test_only_a_survivor_may_begin_a_step_after_the_lease(self) -> None:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            runner, start = Runner(Channel(theirs), {}), Start(1, "t1", "t1#1", "kind", "key", b"", None, None)
            attempts = [runner._attempt(start), runner._attempt(start._replace(survives=3600))]
            for left, wanted in ((-1, [False, True]), (-3601, [False, False]), (3600, [True, True])):
                runner.handle(Lease(now() + left))
                assert [state_of(attempt).host.has_lease() for attempt in attempts] == wanted
