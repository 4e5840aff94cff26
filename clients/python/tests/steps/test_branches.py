"""Concurrent branches, ``patched``, ``spawn`` and ``undone_value``, with a real cluster and without any."""

from __future__ import annotations

import asyncio
import sys
import threading
import unittest
from contextlib import ExitStack
from contextvars import Context
from typing import Any
from unittest import mock

import tenure.testing
from steps import branches, cases, events, flows
from steps.flows import SEEN
from tenure._workflows.local.store import LocalStore
from tenure._workflows.records import Records


class Anywhere:
    """The tests that run in both ways."""

    def finish(self, call: tenure.Call[Any], **signals: Any) -> Any:
        raise NotImplementedError

    def test_each_attempt_sees_the_branches_end_in_the_same_order(self) -> None:
        for join in ("gather", "group", "as_completed"):
            self.finish(branches.backwards.with_args(join, join))
            assert SEEN[join] == [[2, 1, 0]] * 2, join

    def test_a_stored_step_keeps_its_place_if_its_branch_reaches_it_late(self) -> None:
        self.finish(branches.late_branch.with_args("late"))
        assert SEEN["late"] == [["first", "second"]] * 2

    def test_the_loser_of_a_race_does_not_run_again(self) -> None:
        assert self.finish(branches.cancel_losers.with_args("race")) == "fast" and SEEN["race"] == ["endless"]

    @unittest.skipIf(sys.version_info < (3, 11), "needs TaskGroup")
    def test_the_error_of_a_group_can_be_caught(self) -> None:
        assert self.finish(branches.caught_group.with_args("caught")) == [402] and SEEN["caught"] == ["endless"]

    def test_a_reminder_can_be_cancelled(self) -> None:
        assert self.finish(branches.reminded.with_args("reminded"), answer=1) == 1 and not SEEN["reminded"]

    def test_a_wait_ends_beside_a_busy_branch(self) -> None:
        assert self.finish(branches.busy_beside_wait.with_args("alone", 1)) == [1, 2]

    def test_a_branch_that_queues_behind_a_sibling_does_not_delay_a_suspension(self) -> None:
        with mock.patch("tenure._workflows.operations.BUSY_MAX", 0):
            for way in ("within", "acquiring", "following", "consuming"):
                self.finish(branches.queueing.with_args(way))

    def test_a_task_is_patched_only_at_points_that_it_has_not_passed(self) -> None:
        assert self.finish(branches.evolving.with_args("evolving")) == [False, True]
        assert self.finish(branches.evolving.with_args("evolving")) == [True, True]

    def test_a_patch_can_be_checked_again(self) -> None:
        assert self.finish(branches.asking_again.with_args()) == [True] * 4

    def test_a_child_can_restart_with_a_new_input(self) -> None:
        assert self.finish(branches.batches.with_args()) == [6, 1, 3]

    def test_a_result_warns_of_a_child_that_nothing_has_awaited(self) -> None:
        with self.assertLogs("tenure", "WARNING") as logs:
            for way in ("raced", "forgotten"):
                self.finish(branches.forgetful.with_args(way))
        assert sum("`audit` is cancelled" in line and "`spawn`" in line for line in logs.output) == 1


SLOTS = 4
UNDONE = ["unfinished", "unfinished", (2, 4), {"cents": (1, 2)}]


class WithoutCluster(Anywhere, unittest.TestCase):
    def setUp(self) -> None:
        SEEN.clear()

    def finish(self, call: tenure.Call[Any], **signals: Any) -> Any:
        with tenure.testing.signals(signals):
            return tenure.testing.run(call)

    def test_a_cancelled_wait_leaves_its_signal_to_the_next_one(self) -> None:
        with tenure.testing.sent("message", "hello"):
            for is_message_early in (False, True):
                assert self.finish(branches.impatient.with_args(is_message_early), go=None) == "hello"

    def test_signals_arrive_in_the_order_of_the_function_whichever_thread_is_faster(self) -> None:
        wait, has_opened = LocalStore.wait, threading.Event()

        def open_go_last(store: LocalStore, name: str, *args: Any) -> Any:
            assert name != "go" or has_opened.wait(30)
            record = wait(store, name, *args)
            has_opened.set()
            return record

        with tenure.testing.sent("message", "hello"), mock.patch.object(LocalStore, "wait", open_go_last):
            assert self.finish(branches.impatient.with_args(False), go=None) == "hello"

    def test_a_timeout_around_a_wait_lets_the_signal_of_the_test_through(self) -> None:
        assert self.finish(events.limited_wait.with_args(3600), go=1) == 1
        for is_stored in (True, False):
            call = events.expiring_wait.with_args(is_stored)
            self.assertRaisesRegex(tenure.Fatal, "cancelled the wait `go`.*its own `timeout`", self.finish, call)

    @unittest.skipIf(sys.version_info < (3, 12), "`wait_for` does not begin the wait")
    def test_a_timeout_whose_deadline_has_passed_pauses_the_task(self) -> None:
        call = events.limited_wait.with_args(1e-12)
        self.assertRaisesRegex(tenure.Fatal, "cancelled the wait `go`", self.finish, call)

    def test_a_spawned_task_runs_once_after_its_parent(self) -> None:
        *ids, one, two = self.finish(branches.spawning.with_args("spawned"))
        assert len({*ids}) == 2 and SEEN["spawned"] == [one, two]
        Context().run(asyncio.run, branches.spawning("direct"))
        assert len(SEEN["direct"]) == 2

    def test_the_failure_of_a_spawned_task_is_only_logged(self) -> None:
        with (
            tenure.testing.children({"audit": mock.Mock(side_effect=OSError("down"))}),
            self.assertLogs("tenure") as logs,
        ):
            self.finish(branches.spawning.with_args("failing"))
        assert "the spawned task `audit` has failed" in logs.output[0]

    def test_an_undo_task_gets_the_value_of_its_step(self) -> None:
        self.assertRaises(OSError, self.finish, branches.saga.with_args("saga"))
        Context().run(branches.note_undone, "direct")
        assert (SEEN["saga"], SEEN["direct"]) == (UNDONE, ["unfinished"])


class WithCluster(Anywhere, cases.Base):
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        SEEN.clear()
        return stack.enter_context(tenure.testing.cluster(branches, flows.pack, events.limited_wait, slots=SLOTS))

    def finish(self, call: tenure.Call[Any], **signals: Any) -> Any:
        task = self.client.submit(call)
        for name, value in signals.items():
            task.signal(name, value)
        return task.result(60)

    def test_a_cancelled_wait_leaves_a_later_signal_to_the_next_one(self) -> None:
        task = self.client.submit(branches.impatient, False)
        self.until(lambda: task.status().get("waits_for"))
        task.signal("go", None)
        self.await_wait(task, "message-2")
        task.send("message", "hello")
        assert task.result(60) == "hello"

    def test_a_cancelled_wait_puts_back_the_signal_that_it_has_taken(self) -> None:
        task = self.client.submit(branches.impatient, True)
        self.until(lambda: task.status().get("waits_for"))
        with ExitStack() as stack:
            read = Records.read

            def read_after_message(records: Any) -> None:
                stack.close()
                task.send("message", "hello", id="once")
                read(records)

            stack.enter_context(mock.patch.object(Records, "read", read_after_message))
            task.signal("go", None)
            assert task.result(60) == "hello"

    def test_a_branch_at_a_shared_semaphore_is_not_cut_off(self) -> None:
        tasks = [self.client.submit(branches.at_semaphore, "shared") for _ in range(2)]
        self.until(lambda: all(task.steps() for task in tasks))
        SEEN["shared"].append("go")
        self.until(lambda: {task.id for task in tasks} <= {*SEEN["shared"]})
        for task in tasks:
            task.signal("answer", 1)
            assert task.result(60) == 1

    def test_busy_tasks_lend_their_slots_to_their_children(self) -> None:
        tasks = [self.client.submit(branches.busy_beside_wait, "full", SLOTS) for _ in range(SLOTS)]
        assert [(task.result(60), task.status()["attempts"]) for task in tasks] == [([1, 2], 1)] * SLOTS

    def test_a_busy_task_pauses_before_its_time_limit(self) -> None:
        task = self.client.submit(events.limited_wait, 3600, timeout=10)
        status = self.until(lambda: it if (it := task.status())["is_final"] or it.get("pause") else None)
        assert "cannot sleep" in status["pause"]["why"], status
        task.cancel()

    def test_one_replay_repeats_all_failures_on_which_nothing_was_built(self) -> None:
        for case, are_children in (("steps", False), ("children", True)):
            task = self.client.submit(branches.survey, case, are_children)
            self.assertRaisesRegex(tenure.TaskFailed, "a source is down", task.result, 60)
            self.until(lambda: not task.status().get("is_closing"))  # noqa: B023
            SEEN[case].append("mended")
            task.replay().result(60)

    def test_a_replay_that_keeps_a_step_keeps_the_patch_before_it(self) -> None:
        task = self.client.submit(branches.screened, "screened")
        self.until(lambda: (status := task.status())["is_final"] and not status.get("is_closing"))
        self.assertRaisesRegex(tenure.TaskFailed, "declined", task.replay(keep_steps="payout").result, 60)
        assert SEEN["screened"] == [True, "payout", True]

    def test_a_new_source_reaches_a_sleeping_task(self) -> None:
        task = self.client.submit(branches.decide, "decide")
        self.await_wait(task, "decision")
        SEEN["decide"].append("reject")
        task.send("reject")
        assert task.result(60) == "reject"

    def test_a_spawned_task_outlives_its_parent(self) -> None:
        *ids, one, two = self.finish(branches.spawning.with_args("spawned"))
        for task in map(self.client.task, ids):
            task.signal("go", None)
            assert task.result(60) == "audited"
        assert SEEN["spawned"] == [one, two]

    def test_an_undo_task_gets_the_value_of_its_step(self) -> None:
        self.client.submit(branches.saga, "saga")
        self.until(lambda: len(SEEN["saga"]) == len(UNDONE))
        assert SEEN["saga"] == UNDONE
