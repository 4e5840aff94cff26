"""A Django project that uses only `@tenure.task`, `delay` and a `ScheduleSet`: its tests, a deployment, a rollback."""

from __future__ import annotations

import importlib.util
import os
import shutil
import subprocess
import sys
import tempfile
import unittest
from contextlib import contextmanager
from pathlib import Path

from waiting import LONG, until

import tenure.testing


def shipped(cluster):
    return [cluster.result(task.id) for task in cluster.tasks(state="done", kind="ship")]


class PlainProject(unittest.TestCase):
    def setUp(self):
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        self.folder = Path(folder.name)
        self.old = self.release("old", "sweep")

    def release(self, name, function):
        """Return a copy of the project, in which the scheduled function has this name."""
        root = shutil.copytree(Path(__file__).parent / "plain_project", self.folder / name)
        tasks = root / "orders" / "tasks.py"
        tasks.write_text(tasks.read_text().replace("def sweep(", f"def {function}("))
        return root

    def python(self, *words, cwd=None, **variables):
        command, env = [sys.executable, *map(str, words)], {**os.environ, **variables}
        ended = subprocess.run(command, cwd=cwd or self.folder, env=env, capture_output=True, text=True, timeout=600)
        self.assertEqual(ended.returncode, 0, ended.stdout + ended.stderr)
        return ended.stdout.splitlines()

    def deploy(self, release, *flags):
        return self.python("-m", "tenure", "deploy-schedules", release / "manage.py", *flags)

    @contextmanager
    def worker(self, release, *flags):
        command = [os.environ["TENURE_BINARY"], "worker", release / "manage.py", "--processes", "1", *flags]
        env = {**os.environ, "PATH": f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}"}
        env.pop("VIRTUAL_ENV", None)
        with (self.folder / "log").open("w") as log:
            worker = subprocess.Popen(command, cwd=self.folder, env=env, stderr=log)
        try:
            yield
        finally:
            worker.terminate()
            worker.wait(LONG)

    def test_its_tests_pass_without_a_cluster(self):
        classes = ("orders.cases.WithoutCluster", "orders.cases.WithCommits")
        self.python(self.old / "manage.py", "test", *classes, TENURE_NODES="127.0.0.1:1")

    def test_it_has_one_default_client(self):
        self.python(self.old / "manage.py", "test", "orders.cases.WithCluster")

    def test_it_is_deployed_and_rolled_back(self):
        new = self.release("new", "sweep_orders")
        self.python(self.old / "manage.py", "migrate", "--run-syncdb")
        with tenure.testing.cluster() as cluster:
            self.assertEqual(self.deploy(self.old), ["orders: added orders.sweep", "orders: added orders.yearly"])
            self.assertEqual(cluster.schedules.get("orders.yearly").tz, "America/New_York")
            for release, stranded, kind in ((new, "sweep", "sweep_orders"), (self.old, "sweep_orders", "sweep")):
                until(lambda stranded=stranded: list(cluster.tasks(state="waiting", kind=stranded)))
                [run] = cluster.tasks(state="waiting", kind=stranded)
                code = "from orders.models import Order; print(Order.objects.create().pk)"
                order = self.python(release / "manage.py", "shell", "-c", code)[-1]
                with self.worker(release):
                    replaced, cancelled = self.deploy(release)
                    self.assertEqual(replaced, "orders: replaced orders.sweep")
                    self.assertIn(f"cancelled {run.id}, a run of orders.sweep", cancelled)
                    until(lambda order=order: int(order) in shipped(cluster))
                    self.assertEqual(cluster.schedules.get("orders.sweep").kind, kind)
                    # A run that the stopping worker handed back would count as begun.
                    cluster.schedules.pause("orders.sweep")
                    until(lambda kind=kind: all(task.is_final for task in cluster.tasks(kind=kind)))
                cluster.schedules.resume("orders.sweep")

    def test_the_variable_for_the_settings_also_names_the_project(self):
        with tenure.testing.cluster():
            words = ("-m", "tenure", "deploy-schedules", "orders/tasks.py")
            self.python(*words, cwd=self.old, DJANGO_SETTINGS_MODULE="settings")
            self.assertEqual(self.deploy(self.old, "--dry-run"), ["orders: no changes"])

    def test_a_run_of_a_django_task_outlasts_its_schedule(self):
        tasks = self.old / "orders" / "tasks.py"
        interface = "django.tasks" if importlib.util.find_spec("django.tasks") else "django_tasks"
        code = f"{tasks.read_text()}\nfrom {interface} import task\n@task\ndef digest(): ...\n"
        tasks.write_text(f"{code}schedules.add('orders.digest', digest, cron='0 2 1 1 *')\n")
        with tenure.testing.cluster() as cluster:
            self.deploy(self.old)
            run = cluster.schedules.run("orders.digest")
            tasks.write_text(code)
            words = ("-m", "tenure", "deploy-schedules", "orders.tasks")
            lines = self.python(*words, cwd=self.old, DJANGO_SETTINGS_MODULE="settings")
            self.assertEqual((lines, run.status().state), (["orders: removed orders.digest"], "waiting"))

    def test_every_task_type_gets_the_prefix_once(self):
        with (self.old / "settings.py").open("a") as settings:
            settings.write('import early\nTENURE = {"PREFIX": "shop/"}\n')
        (self.old / "early.py").write_text("import tenure\n@tenure.task\ndef early(): ...\n")
        with (self.old / "orders" / "tasks.py").open("a") as tasks:
            tasks.write('@tenure.task(name="shop/fire")\ndef fire():\n    return 1\n')
        with tenure.testing.cluster(), self.worker(self.old):
            kinds = "runs shop/count, shop/early, shop/fire, shop/ship, shop/sweep for"
            until(lambda: kinds in (self.folder / "log").read_text())
            code = "from orders.tasks import fire; print(fire.delay().result())"
            self.assertEqual(self.python(self.old / "manage.py", "shell", "-c", code)[-1], "1")

    def test_a_reloading_worker_waits_for_broken_tasks(self):
        tasks = self.old / "orders" / "tasks.py"
        code = tasks.read_text()
        tasks.write_text("def broken(:\n")
        with tenure.testing.cluster() as cluster, self.worker(self.old, "--reload"):
            until(lambda: "SyntaxError" in (self.folder / "log").read_text())
            tasks.write_text(f"{code}\n@tenure.task\ndef added():\n    return 1\n")
            self.assertEqual(cluster.submit("added").result(LONG), 1)
