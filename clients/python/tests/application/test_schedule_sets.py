"""Schedules that are declared in code."""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

from coordination.shared import LONG, SharedCluster, until

import tenure


@tenure.task
def back_up(folder="/"):
    return folder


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
    functions = (back_up,)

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
