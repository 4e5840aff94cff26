"""Tasks that are submitted without a client, and their handles."""

from __future__ import annotations

import asyncio
import functools
import json
import os
import re
import threading
import unittest
import warnings
from unittest import mock

from coordination.shared import SharedCluster
from real_cluster import TESTS
from waiting import LONG, until

import tenure

GATE = threading.Event()


@tenure.task
def greet(name, *, timeout=None):
    return [name, timeout]


@tenure.task
def report_half():
    tenure.current().progress(0.5, "half")
    GATE.wait(LONG)


@tenure.task
def await_go():
    return tenure.current().signal("go", default="late")


def loud(function):
    return functools.wraps(function)(lambda: function().upper())


@loud
@tenure.task
def shout():
    return "hi"


class WithCluster(SharedCluster):
    functions = (await_go, greet, report_half, shout)

    def test_all_arguments_of_delay_go_to_the_function(self):
        assert greet.delay("ann", timeout=5).result(LONG) == ["ann", 5]
        assert shout.delay().result(LONG) == "HI"

    def test_a_call_is_submitted_with_options(self):
        task = greet.with_args("ann").submit(key=self.name)
        assert greet.with_args("ann").submit(key=self.name).id == task.id

    def test_an_unknown_option_is_refused_with_the_known_ones(self):
        with self.assertRaisesRegex(TypeError, "`countdown` is not an option; use `start`"):
            greet.with_args("ann").submit(countdown=3)

    def test_a_signal_needs_no_value(self):
        task = await_go.delay()
        task.signal("go")
        assert task.result(LONG) is None

    def test_both_processes_submit_after_a_fork(self):
        greet.delay("before").result(LONG)
        if (child := os.fork()) == 0:
            code = 1
            try:
                task = asyncio.run(greet.delay_async("child"))
                code = int(task.result(LONG) != greet.delay("child").result(LONG))
            finally:
                os._exit(code)
        assert greet.delay("parent").result(LONG) == ["parent", None]
        assert os.waitpid(child, 0)[1] == 0

    def test_a_status_has_typed_attributes_and_stays_a_dictionary(self):
        task = report_half.with_args().submit(key=self.name)
        until(lambda: task.status().progress)
        status = task.status()
        assert (status.id, status.kind, status.attempts, status.ended) == (task.id, "report_half", 1, None)
        assert (status.state, status["state"], status.progress) == ("running", "assigned", tenure.Progress(0.5, "half"))
        assert json.loads(json.dumps(status)) == status
        GATE.set()
        task.result(LONG)
        status = self.client.find_task(self.name)
        assert (status.state, status.is_final, status.progress) == ("done", True, None)
        assert status.submitted <= status.ended

    def test_an_async_handle_has_coroutines_and_warns_if_it_blocks(self):
        async def main():
            task = await tenure.Call("without-worker").submit_async()
            with self.assertWarnsRegex(RuntimeWarning, "status_async"):
                task.status()
            with warnings.catch_warnings():
                warnings.filterwarnings("error", "this call blocks")
                with self.assertRaises(TimeoutError):
                    await task.result_async(0.01)
                await task.cancel_async("enough")
                assert (await task.status_async()).state == "cancelled"
                assert await (await greet.delay_async("ann")).result_async(LONG) == ["ann", None]

        asyncio.run(main())

    def test_an_async_client_serves_a_second_lifespan(self):
        client = tenure.AsyncClient()

        async def lifespan():
            async with client:
                return await client.result((await client.submit(greet, "ann")).id, LONG)

        threads = set(threading.enumerate())
        assert asyncio.run(lifespan()) == asyncio.run(lifespan()) == ["ann", None]
        until(lambda: not any(one.name.startswith("tenure-client") for one in set(threading.enumerate()) - threads))


class WithoutCluster(unittest.TestCase):
    def test_a_mock_replaces_the_default_client_during_a_block(self):
        outer, inner = mock.create_autospec(tenure.Client, instance=True), mock.MagicMock()
        with tenure.using_client(outer):
            with tenure.using_client(inner):
                greet.delay("ann")
            greet.with_args("bob").submit(retries=1)
        inner.submit.assert_called_once_with(greet.with_args("ann"))
        outer.submit.assert_called_once_with(greet.with_args("bob"), retries=1)

    def test_a_mock_gets_only_calls_that_fit_and_compares_them_by_parameter(self):
        with tenure.using_client(client := mock.Mock()):
            self.assertRaisesRegex(TypeError, "typo", greet.delay, "ann", typo=1)
            self.assertRaises(TypeError, asyncio.run, greet.delay_async())
            greet.delay(name="ann")
        client.submit.assert_called_once_with(greet.with_args("ann"))
        assert greet.with_args("ann") not in (greet.with_args("bob"), greet.with_args("ann", timeout=1), "ann")

    def test_a_test_cluster_overrides_the_client_of_the_application(self):
        production = mock.MagicMock()
        tenure.set_default_client(production)
        self.addCleanup(tenure.set_default_client, None)
        with tenure.testing.cluster() as cluster:
            assert tenure.default_client().nodes == cluster.nodes
        assert tenure.default_client() is production

    def test_a_task_of_another_library_keeps_its_delay(self):
        def send(): ...

        send.delay = mock.Mock()
        assert tenure.task(send).delay is send.delay

    def test_the_version_is_that_of_the_package(self):
        project = (TESTS.parent / "pyproject.toml").read_text()
        assert re.findall(r'^version = "(.*)"', project, re.MULTILINE) == [tenure.__version__]
