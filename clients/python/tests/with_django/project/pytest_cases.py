"""The tests of the project that need pytest-django."""

from shop import tasks

import tenure.django.testing


def test_a_task_runs_at_the_commit(db, django_capture_on_commit_callbacks):
    with django_capture_on_commit_callbacks(execute=True):
        result = tasks.divide.enqueue(6, 3)
        assert not result.is_finished
    assert result.return_value == 2


def test_a_worker_may_use_the_database(transactional_db):
    with tenure.django.testing.cluster() as client:
        client.submit(tasks.lose_connection).result(60)


def test_a_task_needs_no_access_to_the_database():
    assert tasks.divide.enqueue(6, 3).return_value == 2
