"""Decisions and signals across deployments, timeouts of asyncio, and the cost of patterns that run for long."""

from __future__ import annotations

import asyncio
import warnings
from contextlib import ExitStack
from typing import Any
from unittest import mock

import tenure.testing
from steps import cases, decisions, flows
from steps.flows import SEEN
from tenure._workflows.watcher import LINGER_STEPS


class Decisions(cases.Base):
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        return stack.enter_context(tenure.testing.cluster(decisions, flows.pack, slots=4))

    def settled(self, task: tenure.Task) -> Any:
        return self.until(lambda: it if (it := task.status())["is_final"] or it.get("pause") else None)

    def offer_after(self, change: str) -> tenure.Task:
        task = self.client.submit(decisions.offer, change, change)
        self.await_wait(task, "signed")
        task.skip("limit")
        SEEN[f"{change}-code"].append("deployed")
        task.signal("signed", None)
        return task

    def test_a_patch_in_the_winning_branch_keeps_the_winner(self) -> None:
        assert self.settled(self.offer_after("patch"))["state"] == "done"
        assert SEEN["patch"] == ["quote", "accept"]

    def test_another_change_in_the_winning_branch_pauses_the_task_until_a_rollback(self) -> None:
        for change in ("step", "call", "wait", "rename", "last"):
            task = self.offer_after(change)
            assert "`patched`" in self.settled(task)["pause"]["why"], change
            SEEN[f"{change}-code"].clear()
            task.resume()
            task.result(60)
            assert SEEN[change] == ["quote", "accept"], change

    def test_a_task_pauses_instead_of_restarting_after_another_winner(self) -> None:
        task = self.client.submit(decisions.approval, "approval")
        task.send("ok", None)
        self.await_wait(task, "signed")
        task.skip("limit")
        SEEN["approval-code"].append("deployed")
        task.signal("signed", None)
        assert "`limit` has lost a race to `approval`" in self.settled(task)["pause"]["why"]
        task.cancel()

    def test_a_signal_in_a_checkpoint_is_not_received_again(self) -> None:
        task = self.client.submit(decisions.collect, "collect")
        task.send("item", 10)
        self.await_wait(task, "item-1")
        task.send("item", 0)
        assert task.result(60) == [10]

    def test_steps_that_a_checkpoint_skips_are_no_sign_of_a_deployment(self) -> None:
        assert (status := self.settled(self.client.submit(decisions.pages, "pages")))["state"] == "done", status

    def test_a_function_that_awaits_an_event_of_a_waiting_branch_is_suspended_at_once(self) -> None:
        with mock.patch("tenure._workflows.operations.GRACE", flows.DAY.total_seconds()):
            task = self.client.submit(decisions.await_event)
            self.await_wait(task, "go")
        task.signal("go", None)
        task.result(60)

    def test_a_renamed_wait_pauses_the_task_and_loses_no_signal(self) -> None:
        task = self.client.submit(decisions.digest, "digest")
        self.await_wait(task, "next")
        SEEN["digest"].append("deployed")
        for name, value in (("event", "one"), ("event", "two"), ("flush", None)):
            task.send(name, value)
        assert (
            "begins the step `next-event` without reaching the stored step `next`" in self.settled(task)["pause"]["why"]
        )
        SEEN["digest"].clear()
        task.resume()
        assert task.result(60) == ["one", "two"]

    def test_a_rerun_warns_before_it_happens_and_is_accepted(self) -> None:
        task = self.client.submit(decisions.intake)
        for item in ("bad", "good"):
            task.send("item", item)
        assert self.settled(task)["pause"]
        with warnings.catch_warnings(), self.assertRaisesRegex(RuntimeWarning, "keeps the undo task"):
            warnings.simplefilter("error", RuntimeWarning)
            task.resume(step="box", rerun=True)
        with self.assertWarnsRegex(RuntimeWarning, "such as `box`, do not run again"):
            task.resume(step="next", rerun=True)
        assert task.result(60) == "good"

    def test_a_shortened_loop_pauses_instead_of_dropping_signals_and_resumes_after_a_rollback(self) -> None:
        for ending in ("return", "restart", "fatal", "error", "step"):
            task = self.client.submit(decisions.basket, case := f"basket-{ending}", ending)
            for item in range(2):
                task.send("item", item)
            self.await_wait(task, "next-2")
            SEEN[case].append("deployed")
            task.send("item", 2)
            assert "without reaching the stored step `next-1`" in self.settled(task)["pause"]["why"], ending
            task.resume()
            assert "without reaching the stored step `next-1`" in self.settled(task)["pause"]["why"], ending
            SEEN[case].clear()
            task.resume()
            assert task.result(60) == [0, 1, 2], ending

    def test_the_pause_for_a_changed_map_does_not_advise_to_repeat_its_children(self) -> None:
        task = self.client.submit(decisions.accounts, "accounts")
        self.await_wait(task, "go")
        SEEN["accounts"].append("deployed")
        task.signal("go", None)
        why = self.settled(task)["pause"]["why"]
        assert "`patched`" in why and "--rerun" not in why, why
        task.cancel()

    def test_concurrent_waits_take_signals_in_their_order(self) -> None:
        task = self.client.submit(decisions.eight_waits)
        for number in range(8):
            task.send("number", number)
        task.signal("go", None)
        assert task.result(60) == [*range(8)]

    def test_no_step_follows_a_timeout_of_asyncio_that_races_with_a_step(self) -> None:
        for way in ("wait", "queue"):
            task = self.client.submit(decisions.give_up, f"give-up-{way}", way)
            assert "`expire` follows a timeout" in self.settled(task)["pause"]["why"]
            assert not SEEN[f"give-up-{way}"]
            task.cancel()

    def test_a_timeout_that_decides_no_race_is_allowed(self) -> None:
        assert self.settled(self.client.submit(decisions.harmless_timeouts, "harmless"))["state"] == "done"

    def test_a_restart_may_follow_a_cancellation_at_once(self) -> None:
        assert self.client.submit(decisions.restart_after_race).result(60) == "restarted"
        assert self.client.submit(decisions.restart_after_step, "restart").result(60) == "restarted"

    def test_a_branch_that_is_cancelled_or_left_behind_is_no_forgotten_await(self) -> None:
        with warnings.catch_warnings():
            warnings.simplefilter("ignore")
            for call in (decisions.unused_coroutine.with_args("unused"), decisions.leave_at_once.with_args()):
                assert (status := self.settled(self.client.submit(call)))["state"] == "done", status
            assert asyncio.iscoroutinefunction(tenure.Attempt.step_async)

    def test_a_task_can_spawn_its_next_run_for_ever(self) -> None:
        self.client.submit(decisions.chain, "chain", 12)
        self.until(lambda: len({*SEEN["chain"]}) == 13)

    def test_a_repeated_spawn_with_another_input_pauses(self) -> None:
        task = self.client.submit(decisions.spawn_and_fail, "respawn")
        assert self.settled(task)["state"] == "failed"
        assert "cannot be spawned" in self.settled(task.replay(from_step="survey"))["pause"]["why"]

    def test_a_long_window_is_not_passed_again_for_each_child(self) -> None:
        with mock.patch("tenure._workflows.watcher.LINGER_PER_STEP", 60):
            self.client.submit(decisions.window, "window", 2 * LINGER_STEPS).result(120)
        assert sorted(it for it in SEEN["window"] if it >= LINGER_STEPS) == [*range(LINGER_STEPS, 2 * LINGER_STEPS)]

    def test_the_steps_after_a_repeated_failure_do_not_hide_a_patch(self) -> None:
        task = self.client.submit(decisions.look_up, "look up")
        self.until(lambda: task.status()["is_final"])
        assert task.replay(keep_steps="notify").result(60) is True
        assert SEEN["look up"] == ["notify"]

    def test_a_replay_is_refused_for_the_failed_undo_task_of_a_child(self) -> None:
        task = self.client.submit(decisions.checkout)
        self.until(lambda: (status := task.status())["is_final"] and not status.get("is_closing"))
        self.assertRaisesRegex(tenure.TenureError, r"/charge`; replay the failed undo task t\d+ first", task.replay)

    def test_a_replay_is_refused_for_the_steps_that_a_child_repeats(self) -> None:
        task = self.client.submit(decisions.market, "market")
        self.until(lambda: (status := task.status())["is_final"] and not status.get("is_closing"))
        self.assertRaisesRegex(tenure.TenureError, "`seller/payout`", task.replay)
        task.replay(repeat_steps="seller/payout")

    def replay_of_repayment(self, case: str, later: list[int]) -> tenure.Task:
        task = self.client.submit(decisions.repay, case, later)
        self.until(lambda: task.status()["is_final"])
        SEEN[f"{case}-code"].append("deployed")
        return task.replay()

    def test_a_replay_continues_children_whose_inputs_have_other_bytes_and_positions(self) -> None:
        assert self.replay_of_repayment("equal months", [4, 3, 1, 2]).result(60) == [4, 3, 1, 2]
        assert sorted(SEEN["equal months"]) == [1, 2, 3, 4]

    def test_a_replay_pauses_if_it_leaves_out_a_child_with_finished_work(self) -> None:
        for case, later in (("other months", [1, 4, 3]), ("fewer months", [3, 2])):
            replay = self.replay_of_repayment(case, later)
            assert "of the replayed task has finished work" in self.settled(replay)["pause"]["why"]
            assert sorted(SEEN[case]) == [1, 2, 3]
            replay.resume(step="months", rerun=True)
            assert replay.result(60) == later

    def test_a_replay_restarts_the_limit_that_has_lost_to_the_last_failure(self) -> None:
        for cancels in (True, False):
            task = self.client.submit(decisions.apply, case := f"apply-{cancels}", cancels)
            self.until(lambda: SEEN[case])
            task.skip("limit")
            SEEN[case].append("elapsed")
            self.assertRaisesRegex(tenure.TaskFailed, "declined", task.result, 60)
            assert task.replay().result(60) == "approved"

    def test_the_steps_beside_an_error_of_the_function_have_lost_no_race(self) -> None:
        task = self.client.submit(decisions.fail_beside_sleep, "beside")
        self.assertRaisesRegex(tenure.TaskFailed, "bug", task.result, 60)
        SEEN["beside-code"].append("deployed")
        self.await_wait(replay := task.replay(), "rest")
        replay.skip("rest")
        assert self.settled(replay)["state"] == "done"

    def test_an_error_between_the_stored_steps_of_a_gather_pauses_the_task(self) -> None:
        self.await_wait(task := self.client.submit(decisions.fail_in_later_attempt, "later"), "go")
        SEEN["later-code"].append("deployed")
        task.signal("go")
        assert "the code fails without reaching" in self.settled(task)["pause"]["why"]
        task.cancel()
