"""``tenure.testing``, as the tests of an application use it."""

from __future__ import annotations

import asyncio
import os
import subprocess
import sys
import tempfile
import threading
import unittest
from contextlib import suppress
from contextvars import Context
from pathlib import Path
from typing import Any
from unittest import mock

import tenure
from tenure import testing

SUITE = """
import os, tenure.testing

client = tenure.Client()

@tenure.task
def pid():
    return os.getpid()

cluster = tenure.testing.fixture(__name__)
with_children = tenure.testing.fixture(pid, processes=1)

def test_threads(cluster):
    assert cluster.counter("runs").add() == 1
    assert client.submit(pid).result() == os.getpid()

def test_processes(with_children):
    assert with_children.counter("runs").add() == 1
    assert with_children.submit(pid).result() != os.getpid()
"""


class Testing(unittest.TestCase):
    def test_a_fixture_gives_each_test_an_empty_cluster_and_not_that_of_the_environment(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "test_shop.py").write_text(SUITE)
            environment = {**os.environ, "TENURE_NODES": "127.0.0.1:1", "TENURE_TOKEN": "wrong"}
            ran = subprocess.run([sys.executable, "-m", "pytest"], cwd=folder, env=environment, capture_output=True)
        assert b"2 passed" in ran.stdout, ran.stdout.decode()

    def test_the_end_of_the_block_stops_a_function_that_runs(self) -> None:
        begun = threading.Event()

        @tenure.task
        def linger() -> None:
            begun.set()
            tenure.current().stopped.wait()

        with testing.cluster(linger) as client:
            client.submit(linger)
            assert begun.wait(60)

    def test_a_missing_binary_is_named(self) -> None:
        missing = self.assertRaisesRegex(tenure.TenureError, "`no-tenure` was not found")
        with mock.patch.dict(os.environ, TENURE_BINARY="no-tenure"), missing, testing.cluster():
            pass


@tenure.task
def chat(messages: list[str]) -> list[str]:
    run = tenure.current()
    run.step("think", messages.append, "lost")
    return [*messages, run.signal("answer")]


@tenure.task
def basket(items: dict[str, Any]) -> dict[str, Any]:
    run = tenure.current()
    won = run.first("next", "item", "checkout")
    return items if won.name == "checkout" else run.restart({**items, run.key_of("next"): won.value})


@tenure.task
def contest() -> list[Any]:
    run = tenure.current()
    late, soon = run.timer("late", 300), run.timer("soon", 200)
    check = run.start("check", tenure.Call("screen", [2]))
    waits = [run.first("a", "approve", check, soon), run.first("b", late, soon, timeout=100)]
    return [[*won] for won in (*waits, run.first("c", "approve", late, soon))]


@tenure.task
async def side_by_side() -> Any:
    run = tenure.current()

    async def branch() -> Any:
        return await run.call_async("child", await asyncio.to_thread(tenure.Call, "screen", [2]))

    return await asyncio.gather(run.step_async("step", int, "1"), branch(), run.sleep_async("rest", 3600))


@tenure.task(retries=0)
def bookings(count: int) -> None:
    run = tenure.current()
    for number in range(count):
        run.step(f"book-{number}", int, undo=tenure.Call("unbook", [number]))
    run.call("confirm", tenure.Call("confirm"), retries=1)


class WithoutCluster(unittest.TestCase):
    def test_a_function_starts_from_the_top_with_fresh_arguments(self) -> None:
        with testing.signals(answer="yes"):
            assert testing.run(chat.with_args(["well?"])) == ["well?", "yes"]

    def test_a_queue_outlasts_restarts_and_each_round_has_its_keys(self) -> None:
        with testing.sent("item", "tea", "cups"), testing.sent("checkout"), testing.sent("item", "late"):
            assert [*testing.run(basket.with_args({})).values()] == ["tea", "cups"]
            self.assertRaisesRegex(tenure.Fatal, "restart", Context().run, basket, {})
        self.assertRaisesRegex(tenure.Fatal, "after 9 attempts", testing.run, basket.with_args({}), attempts=9)

    def test_signals_come_before_children_and_those_before_timers(self) -> None:
        rest, context = [[None, None], ["soon", None]], Context()
        self.assertRaisesRegex(TypeError, "testing.children", testing.run, contest.with_args())
        with testing.children({"screen": str}):
            assert testing.run(contest.with_args()) == context.run(contest) == [["check", "2"], *rest]
            with testing.signals(approve=True):
                assert testing.run(contest.with_args()) == [["approve", True], *rest]
                assert context.run(contest) == context.run(contest) == [["approve", True], *rest]

    def test_a_step_gets_its_own_retries(self) -> None:
        @tenure.task(retries=0)
        def poll() -> Any:
            return tenure.current().with_options(retries=9, backoff=3600).step("ready", lambda: look())

        look = mock.Mock(side_effect=[*[tenure.Retry()] * 9, "url"] * 2)
        assert testing.run(poll.with_args()) == Context().run(poll) == "url"

    def test_it_runs_within_an_event_loop(self) -> None:
        async def both() -> list[Any]:
            return [testing.run(side_by_side.with_args()), await testing.run_async(side_by_side.with_args())]

        with testing.children({"screen": str}):
            assert asyncio.run(both()) == [[1, "2", None]] * 2

    def test_a_loop_that_catches_its_waits_is_stopped(self) -> None:
        @tenure.task
        def catch_all() -> Any:
            while True:
                with suppress(BaseException):
                    return tenure.current().signal("go")

        @tenure.task
        async def catch_all_async() -> Any:
            while True:
                try:
                    return await tenure.current().signal_async("go")
                except BaseException:
                    await asyncio.sleep(0)

        trace = sys.gettrace()
        with testing.signals(go=1):
            for call in (catch_all.with_args(), catch_all_async.with_args()):
                assert testing.run(call) == asyncio.run(testing.run_async(call)) == 1
        assert sys.gettrace() is trace

    def test_a_semaphore_is_foreign_work_only_if_no_branch_holds_it(self) -> None:
        @tenure.task
        async def few_at_once(room: int) -> None:
            run, semaphore = tenure.current(), asyncio.Semaphore(room)

            async def branch(name: str) -> None:
                async with semaphore:
                    await run.sleep_async(name, 60)

            await asyncio.gather(run.sleep_async("free", 60), *map(branch, "abcdefghijklmnop"))

        with mock.patch("tenure._workflows.operations.BUSY_MAX", 0):
            testing.run(few_at_once.with_args(2))
            self.assertRaisesRegex(tenure.Fatal, "cannot sleep", testing.run, few_at_once.with_args(0))

    def test_a_queue_has_its_limits(self) -> None:
        for values in ([1] * 1000, ["x" * 300_000], ["x" * 250_000] * 17):
            refusal = self.assertRaisesRegex(tenure.TenureError, "at most")
            with testing.sent("first"), refusal, testing.sent("a", *values):
                pass

    def test_a_remedy_names_its_task(self) -> None:
        @tenure.task
        def typed_wait() -> Any:
            return tenure.current().signal("go", type=int)

        with testing.signals(go=[]):
            self.assertRaisesRegex(tenure.Fatal, "task signal t0 go", testing.run, typed_wait.with_args())

    def test_children_and_undo_tasks_are_retried(self) -> None:
        confirm, unbook = mock.Mock(side_effect=OSError), mock.Mock(side_effect=[*[OSError] * 9, None])
        with testing.children({"confirm": confirm, "unbook": unbook}):
            self.assertRaises(tenure.ChildFailed, testing.run, bookings.with_args(1))
        assert (confirm.call_count, unbook.call_count) == (2, 10)

    def test_a_limit_and_a_paused_child_undo_nothing(self) -> None:
        with testing.children({"confirm": lambda: bookings(65), "unbook": (unbook := mock.Mock())}):
            for count in (1, 65):
                self.assertRaisesRegex(tenure.Fatal, "pauses.*64 undo", testing.run, bookings.with_args(count))
        unbook.assert_not_called()
