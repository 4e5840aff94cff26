"""Tasks with threads and programs, and workers in unusual processes."""

from __future__ import annotations

import importlib.util
import os
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from real_cluster import TESTS, RealCluster, in_threads, is_alive

import tenure
from tenure._processes.cores import quotas

IMPORT = f"import sys, tenure; sys.path.append({str(TESTS)!r}); import jobs; from workers import shop\n"

CONTEXT = """
import contextvars, decimal, threading, tenure

setters, together = contextvars.ContextVar("setters"), threading.Barrier(3)
setters.set("import")

@tenure.on_process_start
async def first():
    setters.set(setters.get() + " async")

@tenure.on_process_start
def second():
    setters.set(setters.get() + " sync")
    decimal.getcontext().prec = 5

def swap():
    seen = f"{setters.get()} {decimal.getcontext().prec}"
    setters.set("task")
    decimal.getcontext().prec = 9
    return seen

@tenure.task
def in_thread(_):
    together.wait(60)
    return swap()

@tenure.task
async def in_loop(_):
    return swap()
"""


class Surroundings(RealCluster):
    def setUp(self) -> None:
        super().setUp()
        (self.folder / "app.py").write_text(IMPORT)

    def worker(self, *flags: str) -> subprocess.Popen[bytes]:
        return self.python("-m", "tenure", "worker", "app", *in_threads(flags))

    def fails(self, text: str, kind: str, *args: object) -> None:
        with self.assertRaisesRegex(tenure.TaskFailed, text):
            self.client.submit(kind, *args, retries=0).result(60)

    def test_each_attempt_begins_with_the_context_of_the_start(self) -> None:
        (self.folder / "app.py").write_text(CONTEXT)
        self.worker("--slots", "3")
        for kind in ("in_thread", "in_loop"):
            assert set(self.client.map(kind, range(6))) == {"import async sync 5"}

    def test_threads_work_for_their_own_attempt_or_get_an_error(self) -> None:
        self.worker()
        for task in [self.client.submit("pay_in_threads") for _ in range(8)]:
            task.result(60)
            assert self.client.counter(f"paid-{task.id}").value == 7
        self.fails("belongs to no running attempt", "use_queue", "service", True)
        self.client.submit("use_queue", "shared").result(60)
        assert "the thread shared has acted as" in self.said()
        self.fails("belongs to no running attempt", "use_queue", "shared")
        self.fails("cannot reach the result", "pay_late")
        self.fails("cannot reach the result", "pay_in_fork")

    def test_the_work_of_a_stopped_attempt_ends_before_the_next_task_of_its_key(self) -> None:
        def stop(*kinds: str) -> None:
            tasks = [self.client.submit(kind, kind, one_per=kind) for kind in kinds]
            for kind in kinds:
                self.begun(kind)
            for task in tasks:
                task.cancel()

        def await_next(kind: str) -> None:
            self.client.submit("tenure.echo", 1, one_per=kind).result(60)

        self.worker("--stop-wait", "0", "--slots", "8")
        neighbour = self.client.submit("in_program", "neighbour")
        program = self.begun("neighbour")
        stop("with_services")
        await_next("with_services")
        stop("in_pool", "in_coroutine", "in_program")
        for kind in ("in_pool", "in_coroutine"):
            await_next(kind)
            assert (self.folder / f"{kind} has cleaned up").exists()
        await_next("in_program")
        assert not is_alive(self.begun("in_program"))
        assert is_alive(program) and neighbour.status()["attempts"] == 1
        for kind in ("in_thread", "in_bare_program"):
            stop(kind)
            await_next(kind)
        assert not is_alive(self.begun("in_thread"))
        self.until(lambda: not is_alive(self.begun("in_bare_program")))

    def test_an_attempt_with_a_time_limit_does_not_wait_for_a_process(self) -> None:
        self.worker()
        task = self.client.submit("gate", "a", timeout=15, retries=0)
        first = self.begun("a")
        self.client.submit("crash_once")
        self.until(lambda: self.begun("a") != first)
        self.open_gate()
        task.result(60)
        assert task.status()["attempts"] == 2

    def test_a_task_is_not_fetched_while_its_process_starts(self) -> None:
        hook = "import os\nif os.path.exists('hold'): jobs.begin('starting'); jobs.wait_for('go')"
        (self.folder / "app.py").write_text(IMPORT + hook)
        self.worker("--max-tasks", "2")
        self.client.submit("gate", "a", retries=0, at_most_once=True)
        process = self.begun("a")
        (self.folder / "hold").touch()
        os.kill(process, signal.SIGKILL)
        self.begun("starting")
        tasks = [self.client.submit("gate", name, at_most_once=True) for name in "bcd"]
        self.client.submit("tenure.echo", 1).result(60)
        assert self.said().count("gate: begins") == 1
        (self.folder / "go").touch()
        self.open_gate()
        assert len({task.result(60) for task in tasks}) == 2

    def test_an_embedded_worker_keeps_its_loop_and_drains(self) -> None:
        run = "tenure.Worker([jobs.gate, shop.leave, shop.Reports.wrapped], processes=1).run()"
        worker = self.python("-c", IMPORT + run)
        self.fails("SystemExit: 2", "leave")
        assert self.client.submit("wrapped").result(60) == [True, "wrapped"]
        task = self.client.submit("gate", "a", at_most_once=True)
        self.begun("a")
        worker.terminate()
        self.open_gate()
        task.result(60)
        assert worker.wait(60) == 0

    def test_options_that_a_submission_by_name_lacks_are_named(self) -> None:
        self.worker()
        assert self.client.submit("charge").result(60) is None
        assert "the submission must set priority\n" in self.said()

    def test_kinds_can_be_chosen_and_a_clash_is_named(self) -> None:
        (self.folder / "other.py").write_text("import tenure\n@tenure.task\ndef same(): pass")
        (self.folder / "app.py").write_text(IMPORT + "import other")
        assert self.worker("--kind", "same").wait(60) == 1
        assert "both tasks of the type `same`" in self.said()
        self.worker("other", "--kind", "same", "--kind", "wrapped")
        self.until(lambda: "runs same, wrapped for" in self.said())

    def test_a_worker_runs_all_imported_tasks(self) -> None:
        (self.folder / "gpu.py").write_text("import tenure\n@tenure.task\ndef train(): pass")
        own = "class Reports:\n @staticmethod\n @tenure.task\n def monthly(): pass"
        (self.folder / "app.py").write_text(f"import gpu, tenure\n{own}")
        self.worker()
        self.until(lambda: "runs monthly, train for" in self.said())

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "needs gevent")
    def test_the_patches_of_gevent_must_come_first(self) -> None:
        (self.folder / "app.py").write_text("from gevent import monkey; monkey.patch_all()")
        assert self.worker().wait(60) == 1
        assert "gevent has replaced the threads" in self.said()
        self.python("-c", "import app, tenure; tenure.Worker([tenure.task(name='one')(lambda: 1)]).run()")
        assert self.client.submit("one").result(60) == 1

    @unittest.skipUnless(importlib.util.find_spec("eventlet"), "needs eventlet")
    def test_a_worker_under_eventlet_ends_in_order(self) -> None:
        (self.folder / "app.py").write_text("import eventlet; eventlet.monkey_patch()")
        worker = self.python("-c", "import app, tenure; tenure.Worker([tenure.task(name='two')(lambda: 2)]).run()")
        assert self.client.submit("two").result(60) == 2
        worker.terminate()
        assert worker.wait(60) == 0

    def test_the_first_process_collects_orphans_and_ends_on_the_second_signal(self) -> None:
        if subprocess.run("unshare -rpf true", shell=True, capture_output=True).returncode:
            self.skipTest("needs namespaces")
        command = ["unshare", "-rpf", "--kill-child", sys.executable, "-m", "tenure", "worker", "app", "--slots=4"]
        outer = self.python("-c", f"import os; os.execvp('unshare', {command})")
        self.client.submit("orphans").result(60)
        (first,) = children_of(outer.pid)
        self.until(lambda: len(children_of(first)) == 1)
        self.fails("exited with code 3", "crash_once")
        self.client.submit("gate", "a")
        self.begun("a")
        os.kill(first, signal.SIGTERM)
        os.kill(first, signal.SIGINT)
        assert outer.wait(60) - 128 in (signal.SIGTERM, signal.SIGINT)


class Quotas(unittest.TestCase):
    def test_both_versions_of_control_groups_are_read_up_to_the_top(self) -> None:
        files = {
            "proc/self/cgroup": "5:memory:/\n4:cpu,cpuacct:/hidden\n0::/pod/worker\n",
            "sys/fs/cgroup/cpu/cpu.cfs_quota_us": "50000\n",
            "sys/fs/cgroup/cpu/cpu.cfs_period_us": "100000\n",
            "sys/fs/cgroup/pod/worker/cpu.max": "max 100000\n",
            "sys/fs/cgroup/pod/cpu.max": "250000 100000\n",
        }
        with tempfile.TemporaryDirectory() as root:
            assert list(quotas(Path(root))) == []
            for name, text in files.items():
                Path(root, name).parent.mkdir(parents=True, exist_ok=True)
                Path(root, name).write_text(text)
            assert list(quotas(Path(root))) == [1, 3]


def children_of(pid: int) -> list[int]:
    return [int(word) for word in subprocess.run(["pgrep", "-P", str(pid)], capture_output=True).stdout.split()]
