"""The processes of functions that wait for other tasks, and the log of a worker."""

from __future__ import annotations

import itertools
import re
import unittest
from unittest import mock

from real_cluster import TESTS, RealCluster

import tenure
from tenure._worker import parents
from tenure._worker.link import Link
from tenure._worker.messages import Done, Ready, Waiting
from tenure._worker.pool import Plan, Pool, Run, processes
from workers.test_pool import run_of

WITHOUT_FURTHER_PROCESSES = """
import runpy
from tenure._worker import parents
from tenure._worker.pool import processes
processes.HELD_MAX = processes.HELD_PER_EXECUTOR = 0
processes.GROWTH_MAX, processes.RESERVE_PER_EXECUTOR = 0, %d
parents.STALL_TIMEOUT, parents.GROWTH_PAUSE = 0.5, 0.1
runpy.run_module("tenure", run_name="__main__")
"""


class Command(RealCluster):
    def test_no_task_runs_in_the_process_of_a_waiting_one(self) -> None:
        self.worker("--processes", "1")
        assert len(set(self.client.submit("nested", 2, retries=0).result(120))) == 3

    def test_if_waiting_tasks_hold_all_processes_one_fails_and_its_child_runs(self) -> None:
        self.python("-c", WITHOUT_FURTHER_PROCESSES % 0, "worker", str(TESTS / "jobs.py"), "--processes", "1")
        parent = self.client.submit("nested", 1, retries=0)
        self.assertRaisesRegex(tenure.TaskFailed, "hold all processes", parent.result, 120)
        assert parent.status()["attempts"] == 1 and len(self.client.task("t2").result(120)) == 1

    def test_a_chain_of_waiting_tasks_beyond_the_bound_gets_one_process_after_another(self) -> None:
        self.python("-c", WITHOUT_FURTHER_PROCESSES % 8, "worker", str(TESTS / "jobs.py"), "--processes", "2")
        assert len(set(self.client.submit("nested", 3, retries=0).result(120))) == 4
        self.until(lambda: "one more process starts" in self.said())

    def test_a_chain_that_cannot_get_more_processes_fails_instead_of_hanging(self) -> None:
        self.python("-c", WITHOUT_FURTHER_PROCESSES % 0, "worker", str(TESTS / "jobs.py"), "--processes", "2")
        self.client.submit("nested", 2, retries=0)
        self.until(lambda: "the awaited task does not start" in self.said())

    def test_the_log_has_times_and_says_that_the_worker_is_finishing(self) -> None:
        worker, task = self.worker("--processes", "1"), self.client.submit("gate", "first")
        self.begun("first")
        worker.terminate()
        self.until(lambda: "finishes 1 running task" in self.said())
        self.open_gate()
        assert worker.wait(60) == 0 and task.status().state == "done"
        assert re.search(r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}Z t1#1 gate: begins$", self.said(), re.MULTILINE)


class Lending(unittest.TestCase):
    def open(self, children: int, slots: int = 1) -> None:
        patch = mock.patch.object(processes, "now", return_value=0.0)
        self.clock = patch.start()
        self.addCleanup(patch.stop)
        self.pool = Pool(Plan(lambda *_: mock.Mock(), True, children, slots), mock.Mock())
        self.states = self.pool._processes.states
        self.pool._processes.replenish()
        self.make_ready()

    def make_ready(self) -> None:
        for child in [child for child, state in self.states.items() if not state.is_ready]:
            self.pool.on_messages(child, [Ready([], {}, {}, [])])

    def tell(self, message: Waiting | Done) -> None:
        self.pool.on_messages(
            next(child for child, state in self.states.items() if message.fence in state.runs), [message]
        )
        self.make_ready()

    def begin_parent(self, fence: int, *, is_async: bool = False) -> None:
        with self.pool.changed:
            assert self.pool.room() > 0 and not self.pool.place([run_of(fence)])
        self.tell(Waiting(fence, True, is_async))

    def test_a_further_process_starts_only_if_none_is_free(self) -> None:
        self.open(2)
        self.begin_parent(1)
        assert len(self.states) == 2
        self.begin_parent(2)
        assert len(self.states) == 3
        with self.pool.changed:
            self.pool.place([run_of(3)])
        self.make_ready()
        assert len(self.states) == 4 and self.pool.room() == 1

    def test_async_functions_and_those_with_several_slots_share_their_process(self) -> None:
        for slots, is_async in ((1, True), (2, False)):
            self.open(1, slots)
            for fence in range(5):
                self.begin_parent(fence, is_async=is_async)
            assert len(self.states) == 1

    def test_the_further_processes_have_a_bound_and_end_when_they_are_idle(self) -> None:
        self.open(2)
        fences = range(2 + processes.HELD_MAX)
        for fence in fences:
            assert not self.pool.blocking_parents()
            self.begin_parent(fence)
        assert [len(state.runs) for state in self.states.values()] == [1] * len(fences)
        assert self.pool.room() == 0 and len(self.pool.blocking_parents()) == len(fences)
        for fence in fences:
            self.tell(Done(fence, b"", []))
        assert self.pool.room() == 2
        for time, serving in ((processes.SPARE_TIME - 1, len(fences)), (processes.SPARE_TIME, 2)):
            self.clock.return_value = time
            self.pool._processes.tick()
            assert self.pool._processes.serving() == serving

    def test_a_blocked_pool_grows_within_a_second_bound_until_the_parents_have_ended(self) -> None:
        self.open(2)
        bound = 2 + processes.HELD_MAX
        for fence in range(bound):
            self.begin_parent(fence)
        with mock.patch.object(processes, "GROWTH_MAX", 1):
            assert self.pool.grow(False) and not self.pool.blocking_parents()
            self.make_ready()
            self.begin_parent(bound)
            assert len(self.pool.blocking_parents()) == len(self.states) == bound + 1
            assert not self.pool.grow(False) and self.pool.grow(True)
        for fence in range(2):
            self.tell(Done(fence, b"", []))
        self.pool._processes.tick()
        assert self.pool._processes.limit == bound

    def test_a_task_that_is_assigned_to_this_worker_may_not_have_begun(self) -> None:
        link = mock.Mock(_id="own")
        for workers, is_waiting in ((["other", "own"], True), (["own", "other"], False)):
            history = [{"event": "assigned", "worker": worker} for worker in workers]
            link.read_task.return_value = {"state": "assigned", "history": history}
            assert Link.waits_for_slot(link, "t1") is is_waiting

    def test_a_task_for_other_workers_or_behind_a_limit_waits_for_no_slot(self) -> None:
        link = mock.Mock(_description={"kinds": ["own"]})
        for kind, code in itertools.product(("own", "other"), ("no-slot", "limit")):
            link.read_task.return_value = {"state": "pending", "kind": kind, "reasons": [{"code": code}]}
            assert Link.waits_for_slot(link, "t1") is ((kind, code) == ("own", "no-slot"))


class Blockade(unittest.TestCase):
    def open(self, *awaited: str, may_grow: bool) -> None:
        self.runs, self.grow = [*map(run_of, range(len(awaited)))], mock.Mock(return_value=may_grow)
        for run, task in zip(self.runs, awaited):
            run.awaited, run.start = (task,), run.start._replace(may_repeat=True)
        self.blockade = parents.Blockade(mock.Mock(), lambda task: task == "here", self.grow)

    def look(self, time: float) -> list[Run]:
        with mock.patch.object(parents, "now", return_value=time):
            return self.blockade.look(self.runs)

    def test_the_newest_stalled_parent_gives_up_its_process_unless_it_runs_at_most_once(self) -> None:
        self.open("here", "here", "elsewhere", "here", may_grow=False)
        self.runs[3].start = self.runs[3].start._replace(may_repeat=False)
        assert self.look(0) == self.look(parents.STALL_TIMEOUT - 1) == []
        assert self.look(parents.STALL_TIMEOUT) == [self.runs[1]]

    def test_an_awaited_task_gets_a_process_soon(self) -> None:
        self.open("here", "elsewhere", may_grow=True)
        assert self.look(0) == self.look(parents.GROWTH_PAUSE) == []
        self.grow.assert_called_once_with(True)

    def test_parents_that_wait_for_other_workers_neither_fail_nor_use_the_reserve(self) -> None:
        self.open("elsewhere", "elsewhere", may_grow=False)
        assert self.look(0) == self.look(parents.GROWTH_PAUSE) == [] and not self.grow.called
        assert self.look(parents.STALL_TIMEOUT) == []
        self.grow.assert_called_once_with(False)
