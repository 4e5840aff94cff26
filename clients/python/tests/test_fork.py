"""A client, an executor and a worker that were used before a fork."""

from __future__ import annotations

import asyncio
import concurrent.futures
import multiprocessing
import os
import subprocess
import sys
import tempfile
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any

from mock_cluster import Answer, MockCluster
from test_cluster import Cluster, double

import tenure


class Forks(Cluster):
    def fork(self, *functions: Callable[[], object]) -> None:
        """Run each function in a child, all at the same time. They must succeed."""
        children = [multiprocessing.get_context("fork").Process(target=function) for function in functions]
        for child in children:
            child.start()
            self.addCleanup(child.kill)
        for child in children:
            child.join(20)
        assert [child.exitcode for child in children] == [0] * len(children)

    def test_each_process_gets_its_own_answers(self) -> None:
        cluster, client = self.start()
        cluster.fault = lambda method, path: (200, {"value": int(path.rpartition("/")[2])})

        def read(number: int) -> None:
            assert {client.counter(str(number)).value for _ in range(100)} == {number}

        read(0)
        self.fork(lambda: read(1), lambda: read(2), lambda: self.fork(lambda: read(3), client.close))
        read(4)

    def test_a_child_needs_no_lock_that_a_thread_of_its_parent_holds(self) -> None:
        cluster, client = self.start()
        self.work(cluster, double)
        executor = tenure.Executor(client=client)
        assert executor.submit(double, 1).result(20) == 2
        is_held, is_done = threading.Event(), threading.Event()

        def hold() -> None:
            connections, watcher = client._http._connections.get(), client._ends._watcher.get()
            with executor._futures._sender.get()._changed, watcher._changed, connections.lock:
                is_held.set()
                is_done.wait()

        def use() -> None:
            with executor:
                assert executor.submit(double, 2).result(10) == 4

        threading.Thread(target=hold).start()
        self.addCleanup(is_done.set)
        is_held.wait()
        self.fork(use)
        is_done.set()
        use()

    def test_an_async_client_works_in_a_child(self) -> None:
        cluster, client = self.start()
        self.work(cluster, double)
        shared = tenure.AsyncClient(client)

        async def use() -> None:
            assert await (await shared.submit(double, 4)) == 8

        asyncio.run(use())
        self.fork(lambda: asyncio.run(use()), lambda: asyncio.run(use()))
        assert len(cluster.tasks) == 3, "no two processes make up the same key"

    def test_a_child_neither_ends_nor_trusts_the_lock_of_its_parent(self) -> None:
        cluster, client = self.start()

        def answer(method: str, path: str) -> Answer:
            return 200, {"right": "lock a", "claim": 1, "fence": 7, "session": "s1", "valid_for_ms": 60_000}

        def leave() -> None:
            with client, self.assertRaises(tenure.Lost):
                guard.check()
            guard.__exit__(None, None, None)

        cluster.fault = answer
        with client.lock("a", ttl=60) as guard:
            self.fork(leave)
            guard.check()
            assert "DELETE /v1/sessions/s1?own=true" not in cluster.requests
        assert "DELETE /v1/sessions/s1?own=true" in cluster.requests

    def test_a_child_leaves_the_futures_of_its_parent_alone_and_submits_its_own_before_it_ends(self) -> None:
        cluster, client = self.start()
        executor = tenure.Executor(client=client)
        future = executor.submit(double, 1)
        self.until(lambda: cluster.tasks)

        def give_up() -> None:
            assert concurrent.futures.wait([future], 10).done == {future}
            assert list(concurrent.futures.as_completed([future], 10)) == [future]
            with self.assertRaisesRegex(tenure.TenureError, "before the fork"):
                future.result()
            executor.shutdown(cancel_futures=True)

        self.fork(give_up, lambda: executor.submit(double, 2))
        assert [task["state"] for task in cluster.tasks.values()] == ["pending", "pending"]
        self.work(cluster, double)
        assert future.result(20) == 2
        executor.shutdown()

    def start_jobs(self) -> tuple[MockCluster, tenure.Client]:
        """Start a cluster, and a process that runs the functions of ``JOBS``."""
        cluster, client = self.start()
        folder = tempfile.TemporaryDirectory()
        self.addCleanup(folder.cleanup)
        jobs = Path(folder.name) / "jobs.py"
        jobs.write_text(JOBS)
        environment: dict[str, Any] = {**os.environ, "TENURE_NODES": cluster.nodes[0]}
        words = [sys.executable, "-m", "tenure", "worker", str(jobs), "--slots=4"]
        worker = subprocess.Popen(words, env=environment, stderr=subprocess.DEVNULL)
        self.addCleanup(worker.wait)
        self.addCleanup(worker.kill)
        return cluster, client

    def test_the_children_of_a_task_report_nothing_and_end_on_a_signal(self) -> None:
        cluster, client = self.start_jobs()
        assert client.submit("forks").result(20) == [3, -15]
        assert cluster.tasks["t1"]["results"] == 1

    def test_the_children_of_an_async_task_end_and_run_no_other_coroutine(self) -> None:
        _, client = self.start_jobs()
        ends = {"return": 0, "exit": 3, "await": 1, "own loop": 4, "subtask": 0, "thread": 0, "callback": 0}
        assert client.submit("forks_in_loop").result(20) == ends


JOBS = """
import asyncio, os, signal, sys, time, tenure

def end_of(function):
    child = os.fork()
    if child == 0:
        return function()
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])

@tenure.task
def forks():
    return [end_of(lambda: sys.exit(3)), end_of(lambda: (os.kill(os.getpid(), signal.SIGTERM), time.sleep(5)))]

async def bystander(parent):
    while os.getpid() == parent:
        await asyncio.sleep(0)
    os._exit(99)

@tenure.task
async def forks_in_loop():
    other, ends = asyncio.ensure_future(bystander(os.getpid())), {}

    def fork(name, function=lambda: None):
        ends[name] = end_of(function)

    async def in_task(*args):
        fork(*args)

    async def awaiting():
        parent = os.getpid()
        fork("await")
        if os.getpid() != parent:
            await asyncio.sleep(0)

    await asyncio.gather(
        in_task("subtask"),
        in_task("exit", lambda: sys.exit(3)),
        in_task("own loop", lambda: sys.exit(asyncio.run(asyncio.sleep(0.001, 4)))),
        awaiting(),
    )
    await asyncio.to_thread(fork, "thread")
    other.cancel()
    asyncio.get_running_loop().call_soon(fork, "callback")
    await asyncio.sleep(0.001)
    fork("return")
    return ends
"""
