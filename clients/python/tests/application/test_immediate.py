"""Tests of an application in which `delay` runs its task without a cluster."""

from __future__ import annotations

import asyncio
import os
import unittest
from concurrent.futures import ThreadPoolExecutor
from datetime import date
from unittest import mock

import tenure
import tenure.testing


@tenure.task
def year_of(day: date) -> int:
    return day.year


@tenure.task
async def invert(number):
    return 1 / number


@tenure.task
def delegate():
    return year_of.delay(date(2026, 1, 1)).id


@tenure.task
def approval():
    tenure.current().sleep("think", 86400)
    return tenure.current().signal("answer")


class Immediate(unittest.TestCase):
    def setUp(self):
        # A task that is sent by mistake finds no cluster.
        patch = mock.patch.dict(os.environ, TENURE_NODES="127.0.0.1:1")
        patch.start()
        self.addCleanup(patch.stop)
        self.addCleanup(tenure.set_default_client, None)

    def test_a_task_runs_with_the_arguments_that_a_worker_would_get(self):
        with tenure.testing.immediate(), ThreadPoolExecutor(1) as thread:
            task = thread.submit(year_of.delay, date(2026, 1, 1)).result()
            self.assertRaises(TypeError, invert.delay, object())
        assert (task.result(), task.status().state, task.status().kind) == (2026, "done", "year_of")
        self.assertRaisesRegex(TypeError, "without a cluster", task.cancel)

    def test_a_failure_is_logged_and_fails_the_tasks_that_depend_on_it(self):
        with tenure.testing.immediate(), self.assertLogs("tenure", "ERROR") as logs:
            failed = invert.delay(0)
            assert invert.with_args(1).submit(after=failed).status().state == "failed"
            assert invert.with_args(1).submit(after_any=failed).result() == 1
        assert "Traceback" in logs.output[0]
        self.assertRaisesRegex(tenure.TaskFailed, "ZeroDivisionError", failed.result)

    def test_both_forms_work_in_an_event_loop(self):
        async def main():
            return await (await invert.delay_async(2)), await invert.delay(4).result_async()

        with tenure.testing.immediate():
            assert asyncio.run(main()) == (0.5, 0.25)

    def test_a_workflow_gets_its_signals_and_does_not_sleep(self):
        with tenure.testing.immediate(), tenure.testing.signals(answer="yes"):
            assert approval.delay().result() == "yes"

    def test_an_input_that_a_cluster_would_refuse_is_refused(self):
        with tenure.testing.immediate(), self.assertRaises(tenure.TenureError) as refusal:
            invert.delay("x" * (1 << 20))
        assert refusal.exception.code == "too-large"

    def test_a_name_needs_a_cluster(self):
        with tenure.testing.immediate():
            self.assertRaisesRegex(TypeError, "only a name", tenure.Call("other").submit)

    def test_a_task_under_run_reaches_no_cluster(self):
        assert tenure.testing.run(delegate.with_args()) == "t0"
        assert asyncio.run(tenure.testing.run_async(delegate.with_args())) == "t0"

    def test_a_task_under_run_uses_the_mock_or_the_cluster_of_the_test(self):
        with tenure.using_client(client := mock.Mock()):
            client.submit.return_value.id = "mocked"
            assert tenure.testing.run(delegate.with_args()) == "mocked"
        with tenure.testing.cluster():
            assert tenure.testing.run(delegate.with_args()) == "t1"

    def test_the_innermost_block_decides(self):
        with tenure.using_client(client := mock.Mock()):
            with tenure.testing.immediate():
                assert invert.delay(1).result() == 1
                with tenure.using_client(client):
                    invert.delay(2)
            invert.delay(3)
        assert client.submit.call_args_list == [mock.call(invert.with_args(2)), mock.call(invert.with_args(3))]
