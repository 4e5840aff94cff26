"""The tests of the project, for the interface that the variable INTERFACE names."""

import asyncio
import os
import sqlite3
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager
from datetime import timedelta
from unittest import mock

from django.core import checks
from django.core.exceptions import ImproperlyConfigured
from django.db import connection, transaction
from django.test import TestCase, TransactionTestCase, override_settings
from django.utils import timezone
from shop import tasks, urls

import tenure.django.testing
import tenure.testing
from tenure._submission.describe import describe
from tenure._submission.hooks import ATTEMPT_HOOKS, SUBMIT_HOOKS
from tenure.batch.hooks import Failure
from tenure.django import _connections, _results, apps, submit_on_commit
from tenure.django._interfaces import interface_of
from tenure.django._settings import Settings

INTERFACE = interface_of(tasks.echo)


@tasks.interface.task
def unknown_to_workers():
    pass


@tasks.interface.task
def twice():
    return "first"


replaced = twice


@tasks.interface.task
def twice():
    return "second"


def finished(result):
    end = time.monotonic() + 60
    while not result.is_finished:
        assert time.monotonic() < end, result
        time.sleep(0.02)
        result.refresh()
    return result


def until(condition):
    end = time.monotonic() + 60
    while not condition():
        assert time.monotonic() < end
        time.sleep(0.02)


class WithoutCluster(TestCase):
    def test_tasks_run_at_the_commit(self):
        tasks.seen.clear()
        with self.captureOnCommitCallbacks(execute=True):
            done, failed = tasks.echo.enqueue(1), tasks.divide.enqueue(1, 0)
            submit_on_commit(tasks.note.with_args(2))
            self.assertEqual(tasks.seen, [])
        self.assertEqual(tasks.seen, [1, 2])
        self.assertEqual(tasks.echo.get_result(done.id).return_value, [(1,), {}])
        self.assertIs(failed.errors[0].exception_class, ZeroDivisionError)

    def test_a_workflow_gets_its_signals_and_does_not_sleep(self):
        with tenure.django.testing.signals(answer="yes"), self.captureOnCommitCallbacks(execute=True):
            results = tasks.approve.enqueue(), tasks.approve_async.enqueue()
        self.assertEqual([result.return_value for result in results], [["yes", 1], "yes"])

    def test_a_workflow_enqueues_only_inside_a_step(self):
        @tenure.task
        def notify():
            tenure.current().step("inside", lambda: tasks.echo.enqueue("inside").id)
            tasks.echo.enqueue("outside")

        tasks.seen.clear()
        with self.captureOnCommitCallbacks(execute=True):
            outside = "shop.tasks.echo` is submitted outside of a step"
            self.assertRaisesRegex(tenure.Fatal, outside, tenure.testing.run, notify.with_args())
        self.assertEqual(tasks.seen, ["inside"])

    def test_a_result_that_would_lose_attributes_is_refused(self):
        with self.captureOnCommitCallbacks(execute=True):
            plain, numbered = tasks.read_page.enqueue(None), tasks.read_page.enqueue(2)
        self.assertEqual(plain.return_value, ["line"])
        self.assertIn("would lose its attributes", numbered.errors[0].traceback)

    def test_a_result_that_a_worker_would_refuse_fails_its_task(self):
        page = tenure.task(name="page")(tasks.read_page.func)
        large = tenure.task(name="large")(tasks.repeat.func)
        with self.assertLogs("tenure", "ERROR"), self.captureOnCommitCallbacks(execute=True):
            failed = {"would lose its attributes": page.delay(2), "more than the": large.delay("x", 2**20)}
        for text, task in failed.items():
            self.assertRaisesRegex(tenure.TaskFailed, text, task.result)

    def test_the_last_definition_of_a_path_runs(self):
        with self.captureOnCommitCallbacks(execute=True):
            result = twice.enqueue()
        self.assertEqual(result.return_value, "second")
        self.assertRaisesRegex(ImproperlyConfigured, "two tasks have the path `cases.twice`", replaced.enqueue)

    def test_no_task_reaches_a_real_cluster(self):
        routes = [
            lambda client: client.submit(tasks.note, 1),
            lambda client: list(client.map(tasks.note, [1])),
            lambda client: client.job("a").add(tasks.note, [1]),
            lambda client: client.job("a").retry(),
            lambda client: client.schedule("a", tasks.note, 1, every=1),
            lambda client: client.schedules.run("a"),
            lambda client: client.task("t1").signal("a", 1),
            lambda client: client.actor("a", "b").call(1),
            lambda client: asyncio.run(tenure.AsyncClient(client).submit(tasks.note, 1)),
            lambda client: tenure.Executor(client=client).submit(tasks.note, 1),
        ]
        with tenure.testing.cluster() as real, mock.patch("tenure._http.Transport.test_place", None):
            for client, setting in ((tenure.Client(), {}), (real, {}), (real, {"IMMEDIATE": True})):
                for route in routes:
                    with override_settings(TENURE=setting):
                        self.assertRaisesRegex(tenure.TenureError, "a test must not", route, client)
            self.assertEqual([*real.tasks(), *real.jobs(), *real.schedules.list()], [])
            with override_settings(TENURE={"IMMEDIATE": False}):
                tenure.Client().submit(tasks.note, 1)

    def test_a_pattern_without_a_task_is_an_error(self):
        with override_settings(TENURE={"OPTIONS": {"*.misspelt": {"retries": 1}}}):
            [error] = checks.run_checks()
        self.assertTrue(error.is_serious() and "'*.misspelt'" in error.msg)

    def test_a_missing_hook_gets_a_warning(self):
        with override_settings(TENURE={"OPTIONS": {"*": {"on_failure": "shop.tasks.missing"}}}):
            self.assertEqual([one.id for one in checks.run_checks()], ["tenure.W002"])

    def test_arguments_that_do_not_fit_are_refused(self):
        self.assertRaisesRegex(TypeError, "typo", tasks.divide.enqueue, 2, 1, typo=1)

    @override_settings(TENURE={"OPTIONS": {"*": {"on_failure": "shop.tasks.echo"}}})
    def test_a_failure_hook_runs(self):
        with self.captureOnCommitCallbacks(execute=True):
            tasks.divide.enqueue(1, 0)
        self.assertIn("ZeroDivisionError", tasks.seen[-1]["error"])

    def test_a_wait_is_no_attempt(self):
        events = ["assigned", "assigned", "failed", "assigned", "assigned"]
        history = [
            {"attempt": n, "event": e, "worker_name": f"w{n}", "text": ""} for n, e in zip((6, 7, 7, 8, 9), events)
        ]
        view = {"state": "pending", "is_final": False, "attempts": 9, "step_count": 8, "history": history}
        with mock.patch.object(_results, "new_result", return_value=tasks.echo.enqueue()):
            self.assertEqual(_results.stored_result(tasks.echo, {}, view).worker_ids, ["w7", "w9"])

    def test_a_hook_gets_the_arguments_of_the_caller(self):
        seen = []
        self.addCleanup(SUBMIT_HOOKS.remove, tenure.on_submit(seen.append))
        tasks.echo.enqueue(1, shop="north")
        self.assertEqual([(one.args, one.kwargs) for one in seen], [((1,), {"shop": "north"})])

    def test_an_exit_and_too_large_a_value_are_failures(self):
        with self.captureOnCommitCallbacks(execute=True):
            results = tasks.leave.enqueue(), tasks.repeat.enqueue("x" * 600_000, times=2)
        self.assertEqual([result.errors[0].exception_class for result in results], [SystemExit, tenure.Fatal])

    def test_mistakes_are_raised_before_the_commit(self):
        self.assertRaises(TypeError, tasks.echo.enqueue, object())
        self.assertRaises(TypeError, submit_on_commit, tasks.note.with_args())
        self.assertRaisesRegex(TypeError, "with_args", submit_on_commit, tasks.note)
        self.assertRaisesRegex(TypeError, "retrys", submit_on_commit, tasks.note.with_args(1), retrys=1)
        with override_settings(TENURE={"OPTIONS": {"*": {"retrys": 1}}}):
            self.assertRaisesRegex(ImproperlyConfigured, "retrys", tasks.echo.enqueue)

    def test_a_later_pattern_can_forbid_the_retries_of_an_earlier_one(self):
        settings = Settings(OPTIONS={"*": {"retries": 3}, "*.charge": {"at_most_once": True}})
        self.assertEqual(settings.options_of("shop.charge"), {"retries": 0, "at_most_once": True})

    def test_only_the_untouched_default_of_django_is_no_choice(self):
        default = {"default": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"}}
        self.addCleanup(INTERFACE.reload_backends)
        with mock.patch("django.conf.global_settings.TASKS", default, create=True):
            with override_settings(TASKS=dict(default)):
                self.assertTrue(apps._has_chosen_backends())
            with override_settings(TASKS=default):
                self.assertFalse(apps._has_chosen_backends())
                default["other"] = default["default"]
                self.assertTrue(apps._has_chosen_backends())

    def test_a_backend_can_ignore_transactions(self):
        backend = {"BACKEND": "tenure.django.backend.TenureBackend", "ENQUEUE_ON_COMMIT": False}
        self.addCleanup(INTERFACE.reload_backends)
        with override_settings(TASKS={"default": backend}):
            INTERFACE.reload_backends()
            self.assertEqual(tasks.divide.enqueue(6, 3).return_value, 2)


class WithCluster(TransactionTestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.cluster = stack.enter_context(tenure.django.testing.cluster())

    def test_an_output_has_no_arguments(self):
        result = finished(tasks.repeat.enqueue("reset-link", times=0))
        self.assertEqual((result.args, result.kwargs, result.return_value), (["reset-link"], {"times": 0}, ""))
        status = tenure.django.task_of(result).status()
        self.assertIn(result.id, status["output"])
        self.assertNotIn("reset-link", str(status))

    def test_an_output_of_an_earlier_release_is_read_with_its_arguments(self):
        with mock.patch("tenure.django._tasks.without_arguments", dict):
            result = tasks.repeat.get_result(finished(tasks.repeat.enqueue("a", times=2)).id)
        self.assertEqual((result.args, result.kwargs, result.return_value), (["a"], {"times": 2}, "aa"))

    def test_a_result_has_its_task_and_its_dates(self):
        start, kwargs = timezone.now() + timedelta(seconds=0.2), {"key": {"$tenure": "call"}, "id": "ü"}
        task = tasks.echo.using(priority=-100, queue_name="mail", run_after=start)
        result = tasks.echo.get_result(finished(task.enqueue([1, 2], **kwargs)).id)
        self.assertEqual((result.task, result.args, result.kwargs), (task, [], {}))
        self.assertEqual((result.return_value, result.attempts, result.errors), ([([1, 2],), kwargs], 1, []))
        self.assertTrue(result.enqueued_at < result.started_at == result.last_attempted_at <= result.finished_at)
        with override_settings(USE_TZ=False):
            self.assertIsNone(tasks.echo.get_result(result.id).finished_at.tzinfo)

    def test_only_a_commit_submits(self):
        tasks.seen.clear()
        with transaction.atomic():
            with transaction.atomic():
                dropped = tasks.echo.enqueue("dropped")
                submit_on_commit(tasks.note.with_args("dropped"))
                transaction.set_rollback(True)
            items = ["kept"]
            submit_on_commit(tasks.note.with_args(items), priority=1)
            kept = tasks.echo.enqueue(items)
            items.clear()
            self.assertRaises(INTERFACE.NoResult, kept.refresh)
        finished(kept)
        self.assertEqual(tasks.seen, [["kept"], ["kept"]])
        for id in (dropped.id, "t1", "", "../status"):
            self.assertRaises(INTERFACE.NoResult, tasks.echo.get_result, id)

    def test_a_refused_task_does_not_drop_the_others_of_its_transaction(self):
        with self.assertLogs("tenure", "ERROR") as logs, self.assertRaises(tenure.TenureError), transaction.atomic():
            submit_on_commit(tasks.note.with_args(1), key="refused", one_per="x" * 1000)
            later = tasks.echo.enqueue()
            with transaction.atomic():
                tasks.echo.enqueue()
                transaction.set_rollback(True)
        self.assertEqual(finished(later).errors, [])
        [line] = logs.output
        self.assertIn("'refused' was not submitted", line)

    def test_a_commit_waits_once_for_a_lost_cluster_and_names_each_task(self):
        lost = mock.patch("tenure.django._submit.send", side_effect=tenure.Unavailable("no master", maybe_applied=True))
        raises = self.assertRaises(tenure.Unavailable)
        with lost as send, self.assertLogs("tenure", "ERROR") as logs, raises, transaction.atomic():
            first, second = tasks.echo.enqueue(), tasks.echo.enqueue()
        send.assert_called_once()
        self.assertRegex("".join(logs.output), f"{first.id}' may not have been .*{second.id}' was not ")

    def test_a_manual_transaction_is_refused(self):
        transaction.set_autocommit(False)
        self.addCleanup(transaction.set_autocommit, True)
        self.assertRaises(transaction.TransactionManagementError, tasks.echo.enqueue)

    def test_each_failed_attempt_has_its_error(self):
        retried, failed = finished(tasks.decline.enqueue(1)), finished(tasks.decline.enqueue(2))
        self.assertEqual((retried.return_value, retried.attempts), (retried.id, 2))
        self.assertEqual([error.exception_class for error in retried.errors], [tasks.Declined])
        self.assertEqual([error.exception_class for error in failed.errors], [tasks.Declined] * 2)
        self.assertIn("in decline", failed.errors[-1].traceback)
        self.assertEqual(tasks.decline.get_result(failed.id).args, [2])

    def test_an_attempt_that_has_not_begun_does_not_count(self):
        history = [
            {"attempt": 1, "event": "assigned", "worker_name": "busy"},
            {"attempt": 1, "event": "released", "cause": "handed-back"},
            {"attempt": 2, "event": "assigned", "worker_name": "idle"},
        ]
        view = {"state": "assigned", "is_final": False, "attempts": 2, "history": history}
        with mock.patch.object(_results, "new_result", return_value=tasks.echo.enqueue()):
            self.assertEqual(_results.stored_result(tasks.echo, {}, view).worker_ids, ["idle"])

    def test_a_coroutine_sends_the_signals_and_is_not_retried(self):
        states = []

        def note(task_result, **_):
            states.append(task_result.status)

        for signal in ("task_enqueued", "task_started", "task_finished"):
            getattr(INTERFACE.signals, signal).connect(note)
        result = finished(asyncio.run(tasks.divide.aenqueue(1, 0)))
        self.assertEqual([error.exception_class for error in result.errors], [ZeroDivisionError])
        self.assertCountEqual(states, ["READY", "RUNNING", "FAILED"])

    def test_a_workflow_waits_without_a_failure(self):
        states = []

        def note(task_result, **_):
            states.append(task_result.status)

        INTERFACE.signals.task_finished.connect(note)
        tasks.seen.clear()
        for function, value in ((tasks.approve, ["yes", 1]), (tasks.approve_async, "yes")):
            result = function.enqueue()
            task, end = tenure.django.task_of(result), time.monotonic() + 60
            while "waits_for" not in task.status():
                assert time.monotonic() < end
                time.sleep(0.02)
            task.skip("rest")
            task.signal("answer", "yes")
            self.assertEqual((finished(result).return_value, result.attempts, result.errors), (value, 1, []))
        self.assertEqual((states, tasks.seen), ([INTERFACE.SUCCESSFUL] * 2, ["asked"]))

    def test_a_restart_keeps_the_id_of_the_result(self):
        self.assertEqual(finished(tasks.count_down.enqueue(2)).return_value, 2)

    def test_a_cancelled_task_has_failed(self):
        result = tasks.echo.using(run_after=timezone.now() + timedelta(days=1)).enqueue(7)
        self.assertEqual(tasks.echo.get_result(result.id).status, "READY")
        self.cluster.task(next(self.cluster.tasks(state="waiting"))["id"]).cancel("shop.example: too late")
        self.assertIs(finished(result).errors[0].exception_class, tenure.TaskFailed)
        self.assertIn("too late", result.errors[0].traceback)

    def test_a_lost_connection_is_renewed(self):
        for _ in range(2):
            self.cluster.submit(tasks.lose_connection).result(60)
            self.assertEqual(finished(tasks.lose_async_connection.enqueue()).errors, [])

    def test_an_input_cannot_name_code(self):
        task = self.cluster.submit("team/shop.tasks.receive", {"func": "os.getpid"})
        self.assertEqual(task.result(60), {"func": "os.getpid"})

    def test_a_schedule_takes_a_task_or_its_kind(self):
        for task in (tasks.divide, "team/shop.tasks.divide"):
            self.cluster.schedule("half", task, 6, 2, every=3600)
            self.assertEqual(self.cluster.schedules.run("half").result(60), 3)
        self.assertRaisesRegex(TypeError, "missing a required", self.cluster.schedule, "half", tasks.divide, every=3600)

    def test_a_client_submits_a_task_with_its_options(self):
        call = tenure.Call(tasks.decline.using(priority=7, queue_name="mail"), kwargs={"attempts": 1})
        task, new = self.cluster.submit(call), describe(call)
        self.assertEqual(task.result(60), task.id)
        self.assertEqual((new["priority"], new["needs"]), (7, {"queue.mail": "yes"}))

    def test_an_argument_of_newer_code_pauses_the_task(self):
        with mock.patch("tenure._forms.arguments.Parameters.check"):
            result = tasks.divide.enqueue(6, 3, digits=2)
        task = tenure.django.task_of(result)
        until(lambda: "does not fit" in str(task.status()))
        result.refresh()
        self.assertEqual((result.is_finished, result.errors), (False, []))
        task.resume(input=tenure.Call(tasks.divide, (6, 3)))
        self.assertEqual((finished(result).return_value, result.attempts), (2, 1))

    def test_a_paused_task_takes_named_arguments_and_outlasts_wrong_ones(self):
        with mock.patch("tenure._forms.arguments.Parameters.check"):
            result = tasks.report.enqueue()
        task = tenure.django.task_of(result)
        for input in ({"error": 1, "typo": 3}, {"restarts": 0}, {"restarts": 0, "error": 2}):
            until(lambda: (status := task.status()).get("pause") or status["is_final"])
            task.resume(input=tenure.Call(tasks.report.module_path, kwargs=input))
        self.assertEqual(finished(result).return_value, 2)

    def test_an_object_from_a_call_a_restart_or_a_failure_stays_one_argument(self):
        self.assertEqual(self.cluster.submit(tasks.report, {"error": 1}).result(60), {"error": 1})
        failure = dict.fromkeys(Failure.__required_keys__)
        self.assertEqual(self.cluster.submit("team/shop.tasks.report", failure).result(60), failure)

    def test_the_only_parameter_gets_an_object_with_further_keys_whole(self):
        event = {"event": "paid", "id": 7}
        for kind in ("team/shop.tasks.receive", "team/shop.tasks.receive_in_context"):
            self.assertEqual(self.cluster.submit(kind, event).result(60), event)
            self.assertRaisesRegex(tenure.TaskFailed, "could mean", self.cluster.submit(kind, {"event": 1}).result, 60)

    @override_settings(TIME_ZONE="Asia/Tokyo")
    def test_a_schedule_has_the_time_zone_of_the_project(self):
        for tz, zone in ((None, "Asia/Tokyo"), ("UTC", "UTC")):
            self.assertEqual(self.cluster.schedule("yearly", tasks.approve, cron="0 2 1 1 *", tz=tz).tz, zone)

    def test_a_failure_hook_is_a_task_or_its_path(self):
        for hook in (tasks.echo, "shop.tasks.echo"):
            tasks.seen.clear()
            with override_settings(TENURE={"PREFIX": "team/", "OPTIONS": {"*": {"on_failure": hook}}}):
                task = tenure.django.task_of(tasks.divide.enqueue(1, 0))
                until(lambda: tasks.seen)
            self.assertEqual(tasks.seen[0]["task"], task.id)

    def test_a_client_reads_the_return_value(self):
        id = tenure.django.task_of(tasks.divide.enqueue(6, 3)).id
        self.assertEqual(self.cluster.result(id, 60, of=tasks.divide), 2)
        for timeout in (None, 60):
            self.assertEqual(asyncio.run(tenure.AsyncClient(self.cluster).result(id, timeout, of=tasks.divide)), 2)
        self.assertRaises(tenure.Conflict, self.cluster.result, id, of=tasks.echo)

    def test_an_argument_that_no_code_takes_fails_the_task(self):
        task = self.cluster.submit("team/shop.tasks.divide", 6)
        self.assertRaisesRegex(tenure.TaskFailed, "does not fit", task.result, 60)

    def test_hooks_see_no_envelope(self):
        seen, text = [], "x"

        def note(attempt):
            yield
            seen.append((attempt.args, attempt.kwargs, attempt.result))

        self.addCleanup(ATTEMPT_HOOKS.pop, tenure.around_attempt(note))
        for times in (0, 2):
            finished(tasks.repeat.enqueue(text, times=times))
        self.assertEqual(seen, [((text,), {"times": 0}, ""), ((text,), {"times": 2}, text * 2)])


class WithLastingConnections(TransactionTestCase):
    def setUp(self):
        tasks.seen.clear()
        connection.settings_dict["CONN_MAX_AGE"] = None
        self.addCleanup(connection.settings_dict.update, CONN_MAX_AGE=0)

    def test_connections_are_reused_never_shared_and_closed_at_the_end(self):
        with tenure.django.testing.cluster(slots=2) as client:
            for function in (tasks.note_connections, tasks.note_async_connections):
                for _ in range(2):
                    client.submit(function).result(60)
                self.assertEqual(*tasks.seen[-2:])
            list(client.map(tasks.note_async_connections, [True, True]))
        for first, second in zip(*tasks.seen[-2:]):
            self.assertIsNot(first, second)
        for database, _ in tasks.seen:
            self.assertRaisesRegex(sqlite3.ProgrammingError, "closed", database.cursor)

    def test_a_stop_cancels_the_statement_that_it_has_interrupted(self):
        idle, busy = mock.Mock(), mock.Mock()
        idle.connection.pgconn.transaction_status, busy.connection.pgconn.transaction_status = 0, 1
        busy.connection.pgconn.is_busy.return_value = False
        attempt = tenure.Attempt(task="t1", attempt="t1#1", fence=1, once_key="t1")
        connections = mock.patch.multiple(_connections, _connections=lambda: [idle, busy], _IDLE=set())
        with connections, contextmanager(_connections.renew_connections)(attempt):
            attempt.stop()
        self.assertEqual(idle.mock_calls, [])
        busy.connection.cancel_safe.assert_called_once()
        busy.close.assert_called_once()

    def test_only_a_database_limits_the_tasks_that_wait(self):
        self.assertEqual(_connections.awaiting_max(), 16)
        with mock.patch.dict(connection.settings_dict, ENGINE="django.db.backends.dummy"):
            self.assertIsNone(_connections.awaiting_max())


class WithResources(TransactionTestCase):
    def test_a_task_that_no_worker_can_hold_gets_a_warning(self):
        call, later = tasks.note.with_args(1), timedelta(days=1)
        with tenure.django.testing.cluster(resources={"cpus": 1}), self.assertLogs("tenure") as logs:
            for cpus in (1, 2):
                submit_on_commit(call, start=later, resources={"cpus": cpus})
        self.assertRegex("".join(logs.output), "offers cpus=2.*--cpus")


class WithCommand(TransactionTestCase):
    def test_children_get_the_set_up_of_the_script(self):
        with tenure.testing.cluster(), ExitStack() as stack:
            env = {name: value for name, value in os.environ.items() if name != "DJANGO_SETTINGS_MODULE"}
            worker = stack.enter_context(subprocess.Popen([sys.executable, "manage.py", "tenure_worker"], env=env))
            stack.callback(worker.terminate)
            self.assertEqual(finished(tasks.divide.enqueue(6, 3)).return_value, 2)

    def test_the_worker_finds_the_tasks_of_its_queues(self):
        command = [sys.executable, "-m", "django", "tenure_worker", "--queue", "default", "--slots", "1", "--name", "w"]
        with tenure.testing.cluster() as cluster, ExitStack() as stack:
            with self.assertLogs("tenure"):
                low, high = (tasks.echo.using(priority=priority).enqueue() for priority in (-100, 100))
            worker = stack.enter_context(subprocess.Popen(command, stderr=subprocess.PIPE, text=True))
            stack.callback(worker.kill)
            self.assertLessEqual(finished(high).started_at, finished(low).started_at)
            self.assertEqual(low.worker_ids, ["w"])
            self.assertEqual(finished(urls.beside_a_view.enqueue()).return_value, "found")
            self.assertEqual(finished(tasks.of_a_reusable_app.using(queue_name="default").enqueue()).errors, [])
            cluster.submit(tasks.note, 1).result(60)

            with self.assertLogs("tenure") as logs:
                unknown_to_workers.using(run_after=timezone.now() + timedelta(days=1)).enqueue()
                tasks.of_a_reusable_app.enqueue()
            self.assertRegex("".join(logs.output), "unknown_to_workers.*module `tasks`.*queue.mail.*--queue")

            worker.terminate()
            worker.communicate(timeout=60)
            self.assertEqual(worker.returncode, 0)
