"""The rules of a supervisor for stops, lines, its first node and the ends of tasks."""

from __future__ import annotations

import socket
import threading
import unittest
from typing import Any
from unittest import mock

from test_cluster import Cluster, double

import tenure
from tenure._worker.executors import Executor
from tenure._worker.messages import Aborted, Channel, Done, Ready, Start
from tenure._worker.pool import Plan, Pool, Run, lines, stops
from tenure._worker.pool.processes import State
from tenure._worker.registration import Registration
from tenure._worker.reports import Reports
from tenure.testing import _running


def run_of(fence: int) -> Run:
    return Run(Start(fence, f"t{fence}", f"t{fence}#1", "kind", "key", b"", None, None), mock.Mock())


class Stops(unittest.TestCase):
    def setUp(self) -> None:
        patch = mock.patch.object(stops, "now", return_value=0.0)
        self.clock = patch.start()
        self.addCleanup(patch.stop)
        self.runs = {fence: run_of(fence) for fence in (1, 2, 3)}
        self.processes = mock.Mock(states={mock.Mock(): State(False, runs=self.runs)})
        self.stops = stops.Stops(Plan(mock.Mock(), True, 1, 2, stop_wait=100), self.processes, mock.Mock())
        self.stops.begin(self.runs[1], 3, may_wait=True)
        assert not self.is_killed_at(4)

    def is_killed_at(self, time: float) -> Any:
        self.clock.return_value = time
        self.stops.enforce()
        return self.processes.kill.called

    def test_stuck_neighbours_are_not_awaited(self) -> None:
        self.clock.return_value = 10
        self.stops.note_alive(self.runs[2])
        assert not self.is_killed_at(24) and self.is_killed_at(25)

    def test_no_more_late_tasks_lend_than_there_are_slots(self) -> None:
        self.runs[4] = run_of(4)
        for fence in (2, 3):
            self.stops.begin(self.runs[fence], 0, may_wait=True)
        assert not self.is_killed_at(5) and self.stops.lend_slots() and not self.stops.lend_slots()
        assert [run.is_waiting for run in self.runs.values()] == [True, True, False, False]

    def test_the_wait_has_a_bound(self) -> None:
        self.clock.return_value = 100
        self.stops.note_alive(self.runs[2])
        assert not self.is_killed_at(102) and self.is_killed_at(103)

    def test_the_end_of_the_lease_overrides_the_wait(self) -> None:
        self.stops.begin(self.runs[1], 1, may_wait=False)
        self.stops.begin(self.runs[1], 3, may_wait=True)
        assert self.is_killed_at(5)

    def test_a_survivor_waits_beyond_its_time_limit_only_by_the_order_of_a_node(self) -> None:
        run = self.runs[1]
        run.start, run.since = run.start._replace(survives=60, timeout=1), run.since - 10
        registration = mock.MagicMock(_held=self.runs, _ttl=10)
        registration._pool.stop = lambda runs, grace: self.stops.begin(*runs, grace, may_wait=False)
        for moves, time, is_killed in ((0, 8, False), (None, 12, True)):
            run.moves_at_stop = moves
            Registration._stop_late(registration)
            assert self.is_killed_at(time) == is_killed

    def test_ancestors_of_the_late_task_are_not_awaited(self) -> None:
        for fence in (2, 3):
            assert not self.is_killed_at(5)
            self.runs[fence].is_parent, self.runs[fence].awaited = True, ("t0", f"t{fence - 1}")
        assert self.is_killed_at(5)

    def test_a_parent_is_not_awaited_if_late_tasks_have_all_slots(self) -> None:
        self.runs[3].is_parent = True
        self.stops.begin(self.runs[2], 3, may_wait=True)
        assert not self.is_killed_at(6) and self.is_killed_at(7)


class Supervisor(Cluster):
    def test_lines_stay_whole_and_no_rest_is_lost(self) -> None:
        shown: list[bytes] = []
        with mock.patch.object(lines, "write_all", lambda _, data: shown.append(data)):
            with mock.patch.object(lines, "now", return_value=0.0):
                output = lines.Lines()
                for fence, data in ((1, b"a"), (2, b"b"), (1, b"\nc"), (2, b"\rd"), (3, bytes(lines.REST_MAX))):
                    output.write(fence, 1, data)
                output.flush(2)
                assert shown == [b"a\n", b"b\r", bytes(lines.REST_MAX), b"d"]
            self.until(lambda: shown[-1] == b"c")

    def test_an_executor_that_does_not_read_blocks_no_sender(self) -> None:
        ours, theirs = socket.socketpair()
        with ours, theirs:
            executor, channel, large = Executor(ours, mock.Mock()), Channel(theirs), Done(1, bytes(4 << 20), [])
            assert not ours.getblocking(), "macOS ignores MSG_DONTWAIT"
            executor.admit()
            executor.send(large)
            while (received := channel.receive()) == []:
                pass
            assert received == [large]

    def test_a_worker_waits_for_its_first_node(self) -> None:
        cluster, client = self.start()
        notes: list[str] = []
        cluster.fault = lambda method, path: None if notes else (503, {})
        with _running(tenure.Worker([double], client=tenure.Client(cluster.nodes, timeout=0.5), note=notes.append)):
            assert client.submit(double, 2).result(60) == 4
        assert notes[0].startswith("waits up to 60 s for a node")

    def test_an_attempt_ends_although_its_task_cannot_be_read(self) -> None:
        link, ended = mock.Mock(ttl=10, read_task=mock.Mock(side_effect=ValueError)), threading.Event()
        reports = Reports(link, mock.Mock(), mock.Mock(take=list), lambda: False, lambda _: ended.set(), mock.Mock())
        self.addCleanup(reports.close)
        reports.hand_back(run_of(1), "a crash")
        assert ended.wait(60)

    def test_no_report_waits_for_the_executor_that_calls_the_abort_hooks(self) -> None:
        executor, aborted = mock.Mock(), Aborted(tuple(run_of(1).start), "failed", "a crash")
        pool = Pool(Plan(lambda *_: executor, True, 1, 1), mock.Mock())
        pool._processes.replenish()
        pool.call_abort_hooks(aborted)
        executor.send.assert_not_called()
        pool.on_messages(executor, [Ready([], {}, {}, [])])
        executor.send.assert_called_once_with(aborted)
