"""Workflows with a real cluster."""

from __future__ import annotations

from contextlib import ExitStack
from unittest import mock

import tenure.testing
from steps import cases, events, flows
from tenure._forms.arguments import Parameters


class Real:
    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        return stack.enter_context(tenure.testing.cluster())


class InThreads(Real, cases.InThreads):
    def test_a_step_has_its_dates_and_the_job_of_its_children(self) -> None:
        task = self.check_order(flows.order, "dates")
        charge, pack, *_ = task.steps()
        assert charge.began <= charge.ended <= pack.began and task.status()["step_count"] == 6
        assert self.client.job(pack.children.job).status().owner == task.id

    def test_the_output_of_a_command_is_whole_or_none(self) -> None:
        scripts = ["seq 200000", "seq 200000", *["seq 1000; seq 900 >&2"] * 15, "seq 1000; false"]
        with mock.patch("tenure._workflows.commands.LOADED_MAX", 2_000_000):
            counts = self.client.submit(flows.count_lines, scripts).result(60)
        assert counts == [[200_000, 0, False], [None, 0, True], *[[1000, 900, False]] * 15, [1000, 0, False]]

    def test_a_parent_pauses_without_the_file_of_a_command(self) -> None:
        with mock.patch(
            "tenure._workflows.commands.pieces", side_effect=tenure.NotFound("n1 is away", code="not-found")
        ):
            self.check_pause(self.client.submit(flows.count_lines, ["seq 200000"]), "all", "n1 is away")

    def test_a_replay_repeats_only_the_step_that_ended_its_task(self) -> None:
        task = self.client.submit(flows.detour, "detour")
        for step, kept in (("wallet", ()), ("ship", ("apology",))):
            self.fails(task, step)
            task = task.replay(keep_steps=kept)
        task.result(60)
        assert flows.SEEN["detour"] == ["card", "wallet", "wallet", "ship", "apology", "ship"]

    def test_named_arguments_find_their_children_after_the_parameters_have_changed_places(self) -> None:
        deployed = mock.patch.object(flows.route, "_parameters", Parameters(lambda target, source, count=1: None))
        for pairs in (["ab"], ["ab", "ba"]):
            task = self.client.submit(flows.routes, pairs)
            self.await_wait(task, "rest")
            with deployed:
                task.skip("rest")
                assert task.result(60) == ["ab", *pairs]

    def test_a_pause_holds_the_task_only_if_it_has_cut_off_code(self) -> None:
        for is_race, text in ((False, "NameError"), (True, "`first`")):
            for is_parked in (False, True):
                task = self.client.submit(events.cancel_sibling, is_race, is_parked)
                pause = self.until(lambda: task.status().get("pause"))  # noqa: B023
                assert pause.get("needs_resume", False) == ("runs it again" in pause["why"]) != is_parked, pause
                self.check_pause(task, "", text)

    def test_the_last_write_of_a_key_counts(self) -> None:
        self.client.submit(events.status_keys).result(60)
        assert [self.client.kv.get(key).text for key in ("by-step", "by-result")] == ["paid", "shipped"]

    def test_a_sleep_and_a_timeout_end_by_themselves(self) -> None:
        assert self.client.submit(flows.nap).result(60) == "late"

    def test_a_wait_fails_a_task_that_runs_at_most_once(self) -> None:
        self.fails(self.client.submit(flows.rebound, "cart", at_most_once=True), "the step `rest` was refused")


class InProcesses(Real, cases.InProcesses):
    def test_a_forgotten_await_is_no_success(self) -> None:
        with cases.working(self.client, processes=1):
            task = self.client.submit(events.forget_await)
            self.assertRaisesRegex(tenure.TaskFailed, r"step_async\('ship'\)` was never awaited", task.result, 60)
