"""``tenure worker``: its processes, its options and its signals."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path
from typing import Any

from real_cluster import RealCluster

import tenure
from tenure._processes.cores import cores, thread_limits

APP = """
import asyncio, os, pathlib, signal, socket, threading, time
import tenure

@tenure.on_process_start
async def open_pool():
    global loop
    loop = asyncio.get_running_loop()

@tenure.on_process_stop
async def close_pool():
    print("closes the pool in its loop:", loop is asyncio.get_running_loop())

@tenure.on_process_stop
def flush():
    raise OSError("cannot flush")

@tenure.task
def held(name):
    pathlib.Path(f"{name}.new").write_text(str(os.getpid()))
    os.rename(f"{name}.new", name)
    while not os.path.exists("open"):
        time.sleep(0.01)
    return threading.current_thread() is threading.main_thread()

@tenure.task(timeout=1, retries=0)
def blocked():
    ours, theirs = socket.socketpair()
    ours.recv(1)

@tenure.task
def variable(name):
    return os.environ.get(name)

@tenure.task
def nodes():
    return tenure.Client().nodes
"""


class Command(RealCluster):
    def setUp(self) -> None:
        super().setUp()
        (self.folder / "app.py").write_text(APP)
        self.env = {name: value for name, value in os.environ.items() if not name.endswith("_THREADS")}

    def worker(self, *flags: str, wrapper: tuple[str, ...] = (), **env: str) -> subprocess.Popen[bytes]:
        return self.python("-m", "tenure._worker", "app.py", *flags, wrapper=wrapper, env={**self.env, **env})

    def result(self, kind: str, *args: Any) -> Any:
        return self.client.submit(kind, *args).result(60)

    @unittest.skipIf(not 2 <= cores() <= 16, "needs a few cores")
    def test_each_task_has_a_process_and_its_main_thread(self) -> None:
        self.worker()
        tasks = [self.client.submit("held", f"task {number}") for number in range(cores() - 1)]
        pids = {self.begun(f"task {number}") for number in range(cores() - 1)}
        assert len(pids) == len(tasks)
        with self.assertRaisesRegex(tenure.TaskFailed, "timed out"):
            self.result("blocked")
        assert self.result("variable", "OMP_NUM_THREADS") == "1"
        self.open_gate()
        assert all(task.result(60) and task.status()["attempts"] == 1 for task in tasks)

    def test_slots_share_one_process_which_keeps_all_cores(self) -> None:
        self.worker("--slots", "3")
        for name in "abc":
            self.client.submit("held", name)
        assert len({self.begun(name) for name in "abc"}) == 1
        self.open_gate()
        assert self.result("variable", "OMP_NUM_THREADS") is None

    def test_the_user_decides_the_number_of_threads(self) -> None:
        self.worker("--processes", "1", OMP_NUM_THREADS="7")
        assert self.result("variable", "OMP_NUM_THREADS") == "7"
        assert self.result("variable", "POLARS_MAX_THREADS") is None

    def test_flags_name_the_cluster_also_for_tasks(self) -> None:
        contexts = self.folder / "context.toml"
        contexts.write_text(f'[contexts.test]\nnodes = ["{self.client.nodes[0]}"]\n')
        contexts.chmod(0o600)
        for flags in (("--node", self.client.nodes[0]), ("--context", "test")):
            worker = self.worker(*flags, "--slots=1", TENURE_NODES="127.0.0.1:1", TENURE_CONTEXT=str(self.folder))
            assert list(self.result("nodes")) == [self.client.nodes[0]]
            worker.terminate()
            assert worker.wait(60) == 0
        assert self.worker("--token-file", "missing").wait(60) == 2
        assert self.worker("--context", "missing").wait(60) == 2
        assert "cannot read the token" in self.said() and "there is no context `missing`" in self.said()

    def test_sighup_drains_and_the_stop_hooks_run(self) -> None:
        worker, task = self.worker("--processes", "1"), self.client.submit("held", "task")
        os.kill(self.begun("task"), signal.SIGHUP)
        for _ in range(2):
            worker.send_signal(signal.SIGHUP)
            self.until(lambda: "closed" in self.tenure("worker", "ls"))
        self.open_gate()
        assert worker.wait(60) == 0
        assert task.result(60) and task.status()["attempts"] == 1
        assert self.said().index("cannot flush") < self.said().index("closes the pool in its loop: True")

    def test_nohup_keeps_a_worker_running(self) -> None:
        worker = self.worker("--processes", "1", wrapper=("nohup",))
        for _ in range(3):
            self.result("nodes")
            worker.send_signal(signal.SIGHUP)
        assert worker.poll() is None

    def test_a_django_script_gets_its_own_command(self) -> None:
        (self.folder / "manage.py").write_text("import os, sys; print(*sys.argv[1:], os.environ['TENURE_NODES'])")

        def forwarded(*flags: str) -> str:
            command = [sys.executable, "-m", "tenure._worker", "--node", "127.0.0.1:1", "manage.py", *flags]
            return subprocess.check_output(command, cwd=self.folder, text=True).strip()

        assert forwarded("--queue", "mail") == "tenure_worker --queue mail 127.0.0.1:1"
        assert forwarded("--slots=8") == "tenure_worker --slots=8 127.0.0.1:1"


class Slips(unittest.TestCase):
    def refusal(self, *words: str) -> str:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "app.py").write_text("import app_settings")
            ended = subprocess.run([sys.executable, "-m", *words], cwd=folder, capture_output=True, text=True)
        assert ended.returncode == 1
        return ended.stderr

    def test_a_wrong_name_gets_one_line(self) -> None:
        for words, expected in (
            (("tenure._worker", "status", "--slots=1"), "there is no module `status` in "),
            (("tenure._worker", "app:celery", "--slots=1"), "`app:celery` is not the name of a module"),
            (("tenure", "deploy-schedules", "shop.tasks"), "there is no module `shop.tasks` in "),
        ):
            [line] = self.refusal(*words).splitlines()
            assert expected in line

    def test_a_missing_import_of_a_module_keeps_its_traceback(self) -> None:
        said = self.refusal("tenure._worker", "app", "--slots=1")
        assert 'app.py", line 1' in said and "No module named 'app_settings'" in said


class Threads(unittest.TestCase):
    def test_the_cores_are_divided_and_each_process_gets_one(self) -> None:
        assert thread_limits(1)["OMP_NUM_THREADS"] == str(cores())
        assert thread_limits(cores() + 1)["OMP_NUM_THREADS"] == "1"
