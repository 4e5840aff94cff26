"""Named jobs."""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import random
import subprocess
from datetime import timedelta
from unittest import mock

from real_cluster import RealCluster, shell
from test_cluster import Cluster, double

import tenure
from tenure.batch import _uploads as uploads

PROGRAM = """import os, sys, tenure
tenure.batch._uploads.PART_TASKS = 4

def inputs():
    for number in range(10):
        if number == int(sys.argv[1]):
            os._exit(9)
        yield {number, *"abcdef"}

job = tenure.Client().job("a/b c")
job.add("same", inputs())
job.close()
"""

IDLE = "nobody runs this"


class Jobs(RealCluster):
    def test_a_job_waits_for_another(self) -> None:
        first, strict, lenient = (self.client.job(name) for name in ("first", "strict", "lenient"))
        with self.assertRaisesRegex(tenure.TenureError, "no job `first`"):
            strict.add("tenure.echo", [1], after="first")
        first.add("tenure.echo", [0])
        strict.add("tenure.echo", [1], after="first")
        with self.assertRaises(ValueError):
            strict.add("tenure.echo", [2], after_any="first")
        with self.assertRaisesRegex(TypeError, "by their names"):
            lenient.add("tenure.echo", [3], after_any=first)
        lenient.add("tenure.echo", [3], after_any=["first"], close=True)
        assert strict.close().waits_for == lenient.status().waits_for == ("first",)

        assert first.cancel("wrong input").message.endswith(": wrong input")
        assert list(lenient.results(60)) == [3]
        status = strict.wait(60)
        assert (status.state, status.failed_dependency, status.cancelled) == ("failed", "first", 1)
        strict.clear_after()
        assert (strict.retry(), list(strict.results(60))) == (1, [1])

    def test_a_program_that_runs_again_resumes_its_job(self) -> None:
        job = self.client.job("a/b c")
        for end, code, total in (("6", 9, 4), ("10", 0, 10), ("11", 0, 10)):
            program = self.python("-c", PROGRAM, end, env={**os.environ, "PYTHONHASHSEED": end})
            assert (program.wait(60), job.status().total) == (code, total), self.said()
        inputs = [{number, *"abcdef"} for number in range(10)]
        for other, options in ((inputs[::-1], {}), (inputs[:9], {}), (inputs * 2, {}), (inputs, {"retries": 9})):
            with self.assertRaises(tenure.Conflict):
                self.client.job(job.name).add("same", other, close=True, max_running=1, **options)

        self.worker("--processes", "1")
        with mock.patch("tenure.batch.jobs.PAGE", 3):
            assert list(job.results(60)) == inputs
            assert [task.number for task in job.tasks()] == list(range(1, 11))
        again = self.client.job(job.name)
        for _ in range(2):
            with self.assertRaises(tenure.Conflict) as raised:
                again.add("same", inputs, close=True, max_running=1)
            assert raised.exception.code == "ended"
        assert list(again.results(60)) == inputs
        assert len(list(self.client.tasks())) == 10
        [status] = self.client.jobs()
        assert (status.name, status.state, status.done, status.max_running) == (job.name, "done", 10, None)

        successor = self.client.job(job.name)
        assert [successor.remove(), successor.remove()] == [True, False]
        successor.add([], close=True)
        assert list(successor.results(60)) == []
        self.assertRaises(tenure.Conflict, job.remove)

    def test_a_job_whose_inputs_have_escapes_is_resumed(self) -> None:
        inputs = ["K\u00f6ln", ["\U0001f600\x7f", {"\u20ac"}], "\u00e9"]
        with mock.patch("tenure._base.text._JSON", json.JSONEncoder()):
            self.client.job("old").add(IDLE, inputs[:2])
        for _ in range(2):
            assert self.client.job("old").add(IDLE, inputs) == range(1, 4)
        self.assertRaises(tenure.Conflict, self.client.job("old").add, IDLE, inputs[::-1])

    def test_a_job_beyond_the_quota_is_refused_before_it_has_a_task(self) -> None:
        job, name = self.client.job("large"), "x" * 200
        for options in ({"needs": {name: name}}, {"limits": "a"}, {"one_per": "a"}):
            with self.assertRaisesRegex(tenure.TenureError, "quota"):
                job.add(IDLE, [1], total=350_000, **options)
        self.assertRaisesRegex(tenure.TenureError, "quota", job.add, IDLE, itertools.repeat("x" * 5000), total=70_000)
        assert not list(self.client.jobs())
        job.add(IDLE, [1], total=350_000)
        assert job.add(IDLE, [2], total=350_000) == range(2, 3)
        self.assertRaisesRegex(ValueError, "only the first", job.add, IDLE, [3], total=3)
        self.assertRaises(tenure.Conflict, job.close)

    def test_no_setting_is_ignored(self) -> None:
        job = self.client.job("idle")
        self.assertRaisesRegex(tenure.NotFound, "to `add`", job.configure, max_running=1)
        assert job.add(IDLE, [1, 2], max_running=2, on_failure=tenure.Hook("mail")) == range(1, 3)
        assert job.add(IDLE, [3], keep=3600) == range(3, 4)
        self.assertRaisesRegex(ValueError, "options of its first", job.add, IDLE, [4], priority=1)
        self.assertRaisesRegex(tenure.TenureError, "task 4 of the job", job.add, IDLE, ["x" * 2**20])
        self.assertRaisesRegex(RuntimeError, "call close", job.wait)
        status = job.close()
        assert (status.max_running, status.keep, status.on_failure) == (2, timedelta(hours=1), "mail")

        self.client.job("idle").add(IDLE, [1, 2, 3], max_running=None, max_failures=5)
        status = job.configure(on_failure=None, keep=None)
        assert (status.max_running, status.max_failures, status.on_failure, status.keep.days) == (None, 5, None, 3)
        self.assertRaisesRegex(TimeoutError, "0 of 3", job.wait, 0)
        self.assertRaisesRegex(TimeoutError, "task 1 of", list, job.results(0))

    def test_a_pause_and_a_priority_outlast_a_second_run(self) -> None:
        job = self.client.job("steered")
        job.add("tenure.echo", [], priority=1)
        assert (job.pause().is_paused, job.set_priority(5).priority) == (True, 5)
        again = self.client.job(job.name)
        again.add("tenure.echo", [1, 2], priority=1, max_running=1, close=True)
        self.assertRaisesRegex(TimeoutError, "still paused: 0 of 2", again.wait, 0)
        assert again.resume().priority == 5
        assert list(again.results(60)) == [1, 2]

    def test_failures_are_reported_and_run_again(self) -> None:
        self.worker("--processes", "1")
        job = self.client.job("commands")
        calls = map(shell, ["seq 2000", f"cat {self.folder}/open"])
        job.add(calls, retries=0, on_failure=tenure.Hook("same"), close=True)
        status = job.wait(60)
        assert (status.state, status.done, status.failed) == ("failed", 1, 1)
        failure = self.client.result(status.last_hook, 60)
        assert (failure["job"], failure["failed"], failure["total"]) == ("commands", 1, 2)

        self.assertRaises(tenure.TaskFailed, list, job.results())
        long, error = job.results(return_exceptions=True)
        assert long["stdout"] == subprocess.check_output(["seq", "2000"], text=True) and "cut" not in long
        with mock.patch("tenure.batch._outputs.LOADED_MAX", 2000):
            self.assertRaisesRegex(tenure.Invalid, "in pieces", next, job.results())
        [failed] = job.tasks(failed=True)
        assert (failed.number, failed.id) == (2, error.task) and "cat" in failed.summary

        self.open_gate()
        assert (job.retry(), job.wait(60).state) == (1, "done")
        assert (job.retry(), job.retry([1]), job.wait(60).done) == (0, 1, 2)

    def test_a_retry_changes_options(self) -> None:
        self.worker("--processes", "1")
        job = self.client.job("changed")
        job.add("same", [7], needs={"disk": "ssd"}, close=True)
        job.cancel()
        job.wait(60)
        assert job.retry(needs={"disk": None}, timeout=30) == 1
        assert list(job.results(60)) == [7]

    def test_a_replay_changes_options_once(self) -> None:
        self.worker("--processes", "1")
        dead = self.client.submit("same", 7, needs={"disk": "ssd"}, deadline=timedelta(milliseconds=1))
        self.assertRaises(tenure.TaskFailed, dead.result, 60)
        replay = dead.replay(needs={"disk": None}, headers={"a": "1", "b": None})
        assert replay.result(60) == 7
        with self.assertWarnsRegex(RuntimeWarning, "not applied"):
            assert dead.replay(priority=1).id == replay.id

    def test_a_replay_without_a_needed_result_is_refused(self) -> None:
        self.worker("--processes", "1")
        dead = self.client.submit("same", 7, needs={"disk": "ssd"}, deadline=timedelta(milliseconds=1))
        follower = self.client.submit("same", 8, after=[dead])
        self.assertRaises(tenure.TaskFailed, follower.result, 60)
        self.assertRaisesRegex(tenure.TenureError, f"needs {dead.id}, which has no result", follower.replay)

    def test_a_job_works_in_async_code(self) -> None:
        async def main() -> None:
            async with tenure.AsyncClient(self.client) as client:
                job = client.job("later")
                await job.add("same", [None, 2])
                await job.close()
                assert (await job.configure(max_running=1)).max_running == 1
                assert [task.state async for task in job.tasks()] == ["waiting"] * 2
                ended, _ = await asyncio.gather(job.wait(60), job.cancel())
                assert (ended.state, await job.retry()) == ("cancelled", 2)
                self.worker("--processes", "1")
                assert [result async for result in job.results(60)] == [None, 2]
                assert [status.done for status in (await job.status(), *await client.jobs())] == [2, 2]
                assert await job.remove()

        asyncio.run(main())


class Uploads(Cluster):
    def test_wrong_arguments_create_no_job(self) -> None:
        cluster, client = self.start()
        job = client.job("a")
        for wrong in ([double], [double, 1], [double, "ab"], [double, {1}], [double, {"a": 1}], [[1]], [len, [1]]):
            self.assertRaises(TypeError, job.add, *wrong)
        self.assertRaises(TypeError, job.add, double, [1, object()], close=True)
        self.assertRaisesRegex(TypeError, "`max_runing` is not an option", job.add, double, [1], max_runing=1)
        self.assertRaisesRegex(TypeError, "`retries` is not an option", job.configure, retries=1)
        assert cluster.requests == []

    def test_a_call_that_failed_is_repeated_with_the_same_numbers(self) -> None:
        cluster, client = self.start()
        job, accepted = client.job("a"), (200, {"id": 1, "state": "open", "keep_ms": 1})
        cluster.fault = lambda method, path: (400, {"code": "invalid"}) if path.endswith("/close") else accepted
        self.assertRaises(tenure.Invalid, job.add, double, [1, 2], close=True)
        assert job.add(double, [1, 2]) == range(1, 3)

    def test_the_results_of_half_a_job_do_not_pass_for_all(self) -> None:
        cluster, client = self.start()
        job = {"id": 1, "state": "failed", "is_closed": False, "keep_ms": 1}
        cluster.fault = lambda method, path: (200, {"job": job, "tasks": []} if "/tasks" in path else job)
        self.assertRaisesRegex(tenure.TenureError, "before it had all its tasks", list, client.job("a").results())

    def test_equal_sets_give_equal_inputs(self) -> None:
        calls = [tenure.Call("a", [[{frozenset(items)}]]) for items in ([0, 8], [8, 0])]
        assert uploads.describe_member(calls[0], {}) == uploads.describe_member(calls[1], {})

    def test_parts_have_all_tasks_and_keep_their_limits(self) -> None:
        for seed in range(100):
            dice = random.Random(seed)
            tasks = [{"kind": "x" * dice.choice([0, 1, 30, 200])} for _ in range(dice.randrange(30))]
            with mock.patch.multiple(uploads, PART_TASKS=3, PART_BYTES=100):
                parts = list(uploads.parts_of(tasks))
            assert sum(parts, []) == tasks
            for part in parts:
                assert len(part) == 1 or (1 < len(part) <= 3 and sum(len(json.dumps(task)) for task in part) <= 100)
