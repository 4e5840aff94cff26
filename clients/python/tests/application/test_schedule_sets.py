"""Schedules that are declared in code."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path
from unittest import mock

from coordination.shared import SharedCluster
from waiting import LONG, until

import tenure
from tenure._deployment.obsolete_runs import ObsoleteRuns, _is_safe_to_cancel
from tenure._testing.cluster import running


@tenure.task
def back_up(folder="/"):
    return folder


@tenure.task
def unserved(count: int): ...


@tenure.task(name="await_go")
def await_go():
    return tenure.current().signal("go")


@tenure.task(name="escalate")
def escalate_hours(hours):
    tenure.current().signal("go")
    return hours


@tenure.task(name="escalate")
def escalate_after(after): ...


@tenure.task(retries=1, backoff=3600)
def break_down():
    raise OSError


@tenure.task(pause_on=OSError)
def half_done():
    raise OSError("the disk is full")


def declared(app, *names, cron="0 2 1 1 *"):
    schedules = tenure.ScheduleSet(app)
    for name in names:
        schedules.add(name, back_up.with_args(name), cron=cron)
    return schedules


PROGRAM = """
import tenure

schedules = tenure.ScheduleSet("shop")

@schedules.periodic({!r}, every=86400)
@tenure.task
def sweep(): ...
"""


class ScheduleSets(SharedCluster):
    functions = (await_go, back_up, break_down)

    def setUp(self):
        super().setUp()
        for name in self.owners():
            self.client.schedules.remove(name)
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)

    def owners(self):
        return {schedule.name: schedule.app for schedule in self.client.schedules.list()}

    def deploy(self, program, *flags):
        (self.folder / "jobs.py").write_text(program)
        command = [sys.executable, "-B", "-m", "tenure", "deploy-schedules", "jobs.py", *flags]
        done = subprocess.run(command, cwd=self.folder, capture_output=True, text=True, timeout=LONG)
        return done.returncode, done.stdout + done.stderr

    def test_a_deployment_removes_only_the_dropped_schedules_of_its_application(self):
        self.client.schedule("by-hand", back_up, cron="0 2 1 1 *")
        declared("blog", "other").deploy()
        declared("shop", "kept", "dropped").deploy()
        self.client.schedules.pause("kept")
        new, before = declared("shop", "kept", "new", cron="0 3 1 1 *"), self.owners()
        assert len(new.differences()) == 3
        plan = new.deploy(dry_run=True)
        assert self.owners() == before
        assert new.deploy() == plan == tenure.Deployment(("new",), ("kept",), ("dropped",))
        assert self.owners() == {"by-hand": None, "other": "blog", "kept": "shop", "new": "shop"}
        assert new.differences() == [] and self.client.schedules.get("kept").is_paused
        assert self.client.schedules.run("new").result(LONG) == "new"
        assert declared("shop").deploy().removed == ("kept", "new")

    def test_a_name_of_others_stops_the_whole_deployment(self):
        self.client.schedule("by-hand", back_up, cron="0 2 1 1 *")
        declared("blog", "other").deploy()
        before = self.owners()
        self.assertRaisesRegex(tenure.Conflict, "by hand", declared("shop", "a", "by-hand").deploy)
        self.assertRaisesRegex(tenure.Conflict, "`blog`", declared("shop", "a", "other").deploy, adopt=True)
        assert self.owners() == before
        declared("shop", "by-hand").deploy(adopt=True)
        assert self.owners()["by-hand"] == "shop"

    def test_a_rejected_definition_removes_nothing(self):
        declared("shop", "old").deploy()
        self.assertRaises(tenure.Invalid, declared("shop", "new", cron="soon").deploy)
        assert self.owners() == {"old": "shop"}

    def test_a_repeated_deployment_does_not_postpone_a_run(self):
        schedules = tenure.ScheduleSet("shop")
        schedules.add("daily", back_up, every=86400)
        schedules.deploy()
        due = self.client.schedules.get("daily").next
        until(lambda: self.client.schedule("clock", back_up, every=86400).next > due or self.remove_clock())
        schedules.deploy()
        assert self.client.schedules.get("daily").next == due

    def remove_clock(self):
        self.client.schedules.remove("clock")

    def test_only_a_changed_definition_is_reported(self):
        def unchanged(call, **options):
            schedules = tenure.ScheduleSet("shop")
            schedules.add("a", call, **{"cron": "0 2 1 1 *", **options})
            planned = schedules.deploy(dry_run=True).unchanged
            assert schedules.deploy().unchanged == planned
            return bool(planned)

        for limit in "xy":
            self.client._http.send("PUT", f"/v1/limits/{limit}", {"at_once": 1})
        many = {"at_most_once": True, "limits": ["y", "x"], "resources": {"cpus": 1}, "needs": {"a": "b"}, "start": 1}
        many |= {"tenant": "t", "jitter": "full", "backoff": 5, "keep": 60, "on_failure": back_up, "priority": 1}
        calls = [back_up, back_up.with_args("a"), back_up.with_args("b")]
        options = [{"headers": {"h": "1"}}, {"headers": {"h": "2"}}, {"jitter": "quarter"}, {"tz": "Asia/Tokyo"}, many]
        for call, given in [*((call, {}) for call in calls), *((back_up, given) for given in options), (back_up, {})]:
            assert [unchanged(call, **given), unchanged(call, **given)] == [False, True], (call, given)
        for change in ({"cron": "0 3 1 1 *"}, {"options": {"retries": 9}}, {"payload": "c"}):
            self.client._http.send("POST", "/v1/schedules/a/settings", {"set": change})
            assert [unchanged(back_up), unchanged(back_up)] == [False, True], change
        assert "headers" not in self.client._http.send("GET", "/v1/schedules/a").json()

    def test_an_input_with_a_set_is_unchanged_in_another_process(self):
        program = PROGRAM.format(None).replace("sweep()", "sweep(names=None)")
        program += "schedules.add('all', sweep.with_args(set('abcdefghij')), every=86400)"
        self.deploy(program)
        assert self.deploy(program, "--dry-run") == (0, "shop: no changes\n")

    def waiting_runs(self, call, count=1, **options):
        """Return runs of the schedule `a` of earlier code, which no worker takes."""
        self.client.schedule("a", call, cron="0 2 1 1 *", **options)
        return [self.client.schedules.run("a") for _ in range(count)]

    def cancelled_by(self, call, **options):
        schedules = tenure.ScheduleSet("shop")
        schedules.add("a", call, cron="0 2 1 1 *", **options)
        planned = schedules.deploy(adopt=True, dry_run=True).cancelled
        assert not any(self.client.task(id).status().is_final for _, id in planned)
        assert schedules.deploy(adopt=True).cancelled == planned
        return {id for _, id in planned}

    def test_the_runs_of_a_renamed_function_are_cancelled(self):
        runs = self.waiting_runs("old_name", 3, overlap="queue")
        assert self.cancelled_by(back_up) == {run.id for run in runs}
        assert self.client.schedules.run("a").result(LONG) == "/"

    def test_a_repeated_deployment_cancels_the_runs_that_an_interrupted_one_has_left(self):
        self.client.schedule("a", "old_name", every=1, overlap="queue")

        def waiting():
            return set(ObsoleteRuns(self.client._http, "a", None)._unfinished())

        until(lambda: len(waiting()) > 1)
        self.client.schedules.pause("a")
        runs = waiting()
        schedules, cancel = declared("shop", "a"), ObsoleteRuns._cancel

        def cancel_and_fail(runs, run):
            cancel(runs, run)
            raise ConnectionError

        with mock.patch.object(ObsoleteRuns, "_cancel", cancel_and_fail):
            self.assertRaises(ConnectionError, schedules.deploy, adopt=True)
        left = waiting()
        assert left and left < runs
        assert {id for _, id in schedules.deploy().cancelled} == left

    def test_a_run_that_pauses_at_a_renamed_parameter_is_cancelled(self):
        [run] = self.waiting_runs(tenure.Call("back_up", kwargs={"directory": "/srv"}))
        until(lambda: run.status().pause)
        assert self.cancelled_by(back_up.with_args(folder="/srv")) == {run.id}
        assert run.status().state == "cancelled"

    def test_a_run_that_waits_for_an_abandoned_label_is_cancelled(self):
        [run] = self.waiting_runs(back_up, needs={"disk": "tape"})
        assert self.cancelled_by(back_up, needs={"disk": "tape"}) == set()
        assert self.cancelled_by(back_up) == {run.id}

    def test_a_run_that_the_new_code_accepts_stays(self):
        [run] = self.waiting_runs(unserved.with_args(1))
        self.addCleanup(run.cancel)
        assert self.cancelled_by(unserved.with_args(2)) == self.cancelled_by(back_up) == set()
        assert declared("shop").deploy().cancelled == () and run.status().state == "waiting"

    def test_a_removed_schedule_leaves_no_run_without_code(self):
        self.deploy(PROGRAM.format(None))
        run = self.client.schedules.run("sweep")
        cancelled = f"shop: cancelled {run.id}, a run of sweep that this code cannot run"
        assert self.deploy(PROGRAM.partition("@")[0]) == (0, f"shop: removed sweep\n{cancelled}\n")

    def test_a_function_that_has_moved_leaves_no_run_for_its_old_module(self):
        self.deploy(PROGRAM.format("moved"))
        run = self.client.schedules.run("moved")
        assert f"cancelled {run.id}" in self.deploy('__name__ = "elsewhere"' + PROGRAM.format("moved"))[1]

    def test_an_old_worker_may_finish_a_workflow(self):
        new = PROGRAM.format("flow")
        self.deploy(new.replace("sweep(): ...", "await_go(): ..."))
        run = self.client.schedules.run("flow")
        until(lambda: run.status().waits_for)
        code, output = self.deploy(new)
        assert code == 0 and f"{run.id} of the schedule `flow` needs the old code" in output, output
        run.signal("go", 1)
        assert run.result(LONG) == 1

    def assert_kept(self, run, program):
        """Check that a deployment leaves a run alone, and that it prints the command which cancels the run once."""
        code, output = self.deploy(program)
        assert code == 0 and "cancelled" not in output and not run.status().is_final, output
        assert output.count(f"`tenure task cancel {run.id}`") == 1, output
        return output

    def test_a_begun_run_outlasts_a_pause_and_the_absence_of_workers(self):
        new = PROGRAM.format("flow").replace("sweep()", "escalate(after=1)")
        self.client.schedule("flow", tenure.Call("escalate", kwargs={"hours": 1}), cron="0 2 1 1 *")
        run = self.client.schedules.run("flow")
        with running(tenure.Worker([escalate_hours])):
            until(lambda: run.status().waits_for)
        self.deploy(new, "--adopt")
        assert "blocks the schedule" in self.assert_kept(run, new)
        with running(tenure.Worker([escalate_after])):
            run.signal("go")
            until(lambda: run.status().pause)
            self.assert_kept(run, new)
        with running(tenure.Worker([escalate_hours])):
            run.resume()
            assert run.result(LONG) == 1

    def test_a_run_that_has_paused_inside_its_function_is_kept(self):
        self.client.schedule("half", half_done, cron="0 2 1 1 *")
        run = self.client.schedules.run("half")
        with running(tenure.Worker([half_done])):
            until(lambda: run.status().pause)
        self.deploy(PROGRAM.format("half"), "--adopt")
        self.assert_kept(run, PROGRAM.format("half"))

    def test_a_run_that_waits_for_its_retry_is_kept(self):
        self.client.schedule("flow", break_down, cron="0 2 1 1 *")
        run = self.client.schedules.run("flow")
        self.addCleanup(run.cancel)
        until(lambda: any(event["event"] == "failed" for event in run.status()["history"]))
        self.deploy(PROGRAM.format("flow"), "--adopt")
        assert "blocks the schedule" in self.assert_kept(run, PROGRAM.format("flow"))
        assert "blocks" not in self.assert_kept(run, PROGRAM.format("other"))

    def test_only_refusals_of_the_input_count_as_no_work(self):
        assigned, refusal = {"event": "assigned"}, {"step": "", "why": "the input does not fit `f`: …"}
        run = {"state": "pending", "attempts": 2, "history": [assigned] * 2, "pause": refusal}
        assert _is_safe_to_cancel(run)
        for change in (
            {"state": "assigned"},
            {"pause": None},
            {"pause": {"step": "", "why": "the disk is full"}},
            {"step_count": 1},
            {"restarts": 1},
            {"history": [assigned, {"event": "failed"}, assigned]},
            {"history": [assigned, {"event": "released"}, assigned]},
            {"attempts": 3},  # The history has lost its first events.
        ):
            assert not _is_safe_to_cancel({**run, **change}), change

    def test_mistakes_are_refused_at_the_declaration(self):
        add = declared("shop", "a").add
        self.assertRaisesRegex(ValueError, "twice", add, "a", back_up, every=1)
        self.assertRaisesRegex(ValueError, "either", add, "b", back_up)
        self.assertRaisesRegex(TypeError, "`folder` is not an option", add, "b", back_up, every=1, folder="/")
        self.assertRaisesRegex(TypeError, "not a task", add, "b", print, every=1)

    def test_an_old_worker_reports_a_deployment_and_does_not_undo_it(self):
        assert self.deploy(PROGRAM.format(None)) == (0, "shop: added sweep\n")
        assert self.deploy(PROGRAM.format("new")) == (0, "shop: added new\nshop: removed sweep\n")
        (self.folder / "old.py").write_text(PROGRAM.format(None))
        log = self.folder / "log"
        with log.open("w") as output:
            worker = subprocess.Popen(
                [sys.executable, "-m", "tenure", "worker", "old.py"], cwd=self.folder, stderr=output
            )
        self.addCleanup(worker.wait)
        self.addCleanup(worker.terminate)
        until(lambda: "`new` is deployed, but not declared; `sweep` is declared, but not deployed" in log.read_text())
        assert self.owners() == {"new": "shop"}

    def test_the_command_needs_one_set_for_each_application(self):
        for program, words in {"": "no tenure.ScheduleSet", "a = S('a'); b = S('a')": "has 2 sets"}.items():
            code, output = self.deploy(f"from tenure import ScheduleSet as S\n{program}")
            assert code == 1 and words in output, output
