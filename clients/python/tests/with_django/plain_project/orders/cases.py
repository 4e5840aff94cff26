"""The project's own tests, which have no cluster."""

from unittest import mock

from django.db import transaction
from django.test import TestCase, TransactionTestCase

import tenure
import tenure.django
import tenure.testing

from .models import Order
from .tasks import count, ship, sweep


class WithoutCluster(TestCase):
    def test_a_task_and_the_tasks_that_it_submits_see_the_rows_of_the_test(self):
        Order.objects.create()
        sweep.delay()
        self.assertTrue(Order.objects.get().is_shipped)
        self.assertEqual(count.delay().result(), 1)

    async def test_so_do_the_tasks_of_an_async_test(self):
        order = await Order.objects.acreate()
        self.assertEqual(await (await ship.delay_async(order.pk)), order.pk)
        self.assertEqual(await (await count.delay_async()), 1)

    def test_an_error_is_logged_and_kept_in_the_handle(self):
        with self.assertLogs("tenure", "ERROR"):
            task = ship.delay(7)
        self.assertRaisesRegex(tenure.TaskFailed, "DoesNotExist", task.result)

    def test_the_client_for_production_gets_no_task(self):
        tenure.set_default_client(production := tenure.Client("127.0.0.1:1"))
        self.addCleanup(tenure.set_default_client, None)
        self.assertIs(tenure.django.client(), production)
        self.assertEqual(count.delay().result(), 0)

    def test_a_mock_gets_the_tasks_of_delay_and_of_a_commit(self):
        with self.captureOnCommitCallbacks(execute=True), tenure.using_client(client := mock.Mock()):
            tenure.django.submit_on_commit(ship.with_args(1), key="one")
            ship.delay(2)
        calls = [mock.call(ship.with_args(2)), mock.call(ship.with_args(1), key="one")]
        self.assertEqual(client.submit.call_args_list, calls)


class WithCommits(TransactionTestCase):
    def test_delay_waits_for_the_commit(self):
        with transaction.atomic():
            task = count.delay()
            self.assertRaisesRegex(tenure.TenureError, "only when its transaction has committed", lambda: task.id)
            Order.objects.create()
        self.assertEqual(task.result(), 1)

    def test_a_manual_transaction_is_refused(self):
        transaction.set_autocommit(False)
        self.addCleanup(transaction.set_autocommit, True)
        self.assertRaisesRegex(transaction.TransactionManagementError, "autocommit is off", count.delay)

    def test_a_rollback_discards_the_task(self):
        order = Order.objects.create()
        with transaction.atomic():
            task = ship.delay(order.pk)
            transaction.set_rollback(True)
        self.assertFalse(Order.objects.get().is_shipped)
        self.assertRaises(tenure.TenureError, lambda: task.result())

    async def test_a_blocking_submission_works_in_an_event_loop(self):
        order = await Order.objects.acreate()
        self.assertEqual(ship.delay(order.pk).result(), order.pk)


class WithCluster(TransactionTestCase):
    def test_delay_reaches_the_cluster_at_the_commit(self):
        with tenure.testing.cluster() as cluster:
            with transaction.atomic():
                task = count.delay()
                later = count.with_args().submit(after=task)
                self.assertEqual(list(cluster.tasks()), [])
            self.assertCountEqual([one.id for one in cluster.tasks()], [task.id, later.id])
            self.assertEqual(later.status()["after"], [task.id])

    def test_a_commit_uses_the_default_client(self):
        with tenure.testing.cluster() as first, tenure.testing.cluster() as second:
            tenure.set_default_client(first)
            with self.settings(TENURE={"IMMEDIATE": False}), self.assertLogs("tenure"), transaction.atomic():
                tenure.django.submit_on_commit(count.with_args())
            self.assertEqual([len(list(one.tasks())) for one in (first, second)], [1, 0])

    def test_the_default_client_has_the_time_zone_of_the_project(self):
        with tenure.testing.cluster() as other:
            zones = [one.schedule("a", count, cron="0 2 1 1 *").tz for one in (tenure.default_client(), other)]
        self.assertEqual(zones, ["America/New_York", "UTC"])
