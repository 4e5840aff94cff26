"""A test kills and freezes its workers, and no process outlives it."""

from __future__ import annotations

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from waiting import until

import tenure
from tenure import testing
from tenure._testing.family import _processes

from .held import doubled, hold, processes_of_hold, states

FREEZES_EVERYTHING = """
import sys, tempfile, tenure.testing
from faults.held import hold, processes_of_hold

tempfile.tempdir = sys.argv[1]
with tenure.testing.cluster(hold, workers=1) as cluster:
    cluster.submit(hold, sys.argv[1])
    processes_of_hold(sys.argv[1])
    cluster.workers[0].pause()
    cluster.faults.pause(0)
    print("frozen", flush=True)
    input()
"""


def descendants(root: int) -> set[int]:
    parents, found = {pid: parent for pid, parent, _ in _processes()}, {root}
    while new := {pid for pid in parents if parents[pid] in found} - found:
        found |= new
    return found


@unittest.skipUnless(sys.platform == "linux", "reads /proc")
class Workers(unittest.TestCase):
    def setUp(self) -> None:
        directory = tempfile.TemporaryDirectory()
        self.addCleanup(directory.cleanup)
        self.directory = directory.name

    def test_a_killed_worker_takes_its_programs_along_and_its_task_is_retried(self) -> None:
        with testing.cluster(hold, workers=2) as cluster:
            task = cluster.submit(hold, self.directory)
            first, pids = cluster.worker_of(task), processes_of_hold(self.directory)
            assert first.pid == pids[0]
            first.kill()
            assert first.pid is None and not states(*pids)
            (second,) = set(cluster.workers) - {first}
            assert task.result(60) == second.pid
            self.assertRaisesRegex(RuntimeError, "already finished", cluster.worker_of, task)
            second.shutdown()
            first.restart()
            assert cluster.submit(hold, self.directory).result(60) == first.pid

    def test_a_frozen_worker_loses_its_task_and_works_again_when_it_is_resumed(self) -> None:
        with testing.cluster(hold, workers=0) as cluster:
            first = cluster.start_worker(ttl=3)
            task = cluster.submit(hold, self.directory)
            pids = processes_of_hold(self.directory)
            first.pause()
            until(lambda: states(*pids) == {"T"})
            self.assertRaises(TimeoutError, cluster.worker_of, task, timeout=0)
            second = cluster.start_worker()
            assert task.result(60) == second.pid
            second.kill()
            first.resume()
            assert cluster.submit(hold, self.directory).result(60) == first.pid
            first.pause()
        assert not states(*pids)

    def test_a_shutdown_that_takes_too_long_kills_the_worker(self) -> None:
        with testing.cluster(hold, workers=1) as cluster:
            cluster.submit(hold, self.directory)
            pids = processes_of_hold(self.directory)
            self.assertRaisesRegex(TimeoutError, "w1 has not exited", cluster.workers[0].shutdown, 0.2)
            assert not states(*pids)

    def test_mistakes_are_explained(self) -> None:
        @tenure.task
        def local() -> None: ...

        with testing.cluster(doubled) as cluster:
            (worker,) = cluster.workers
            for fault in (worker.kill, worker.shutdown, worker.restart, worker.pause, worker.resume):
                self.assertRaisesRegex(RuntimeError, "threads of the test process; pass workers=1", fault)
            self.assertRaisesRegex(TypeError, "its own methods", cluster.faults.kill, worker)
            self.assertRaisesRegex(ValueError, "also runs `doubled`", cluster.start_worker)
            self.assertRaisesRegex(ValueError, "top level of a module", cluster.start_worker, local)
            self.assertRaisesRegex(tenure.TenureError, "did not start.*at least 1", cluster.start_worker, hold, slots=0)
            assert cluster.workers == [worker]

    def test_no_frozen_process_outlives_a_killed_test(self) -> None:
        command, tests = [sys.executable, "-c", FREEZES_EVERYTHING, self.directory], Path(__file__).parents[1]
        with subprocess.Popen(command, cwd=tests, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as test:
            assert test.stdout is not None and test.stdout.readline() == b"frozen\n"
            pids = {*descendants(test.pid), *processes_of_hold(self.directory)}
            test.kill()
        until(lambda: not states(*pids))
