"""Tasks that pause because a worker has another version of their code."""

from __future__ import annotations

from dataclasses import dataclass, make_dataclass

from coordination.shared import SharedCluster
from waiting import until

import tenure
from tenure._testing.cluster import running


@tenure.task
def notify(user): ...


@dataclass
class Cursor:
    page: int


@tenure.task(retries=2, backoff=0.01)
def export(old_field, starts_over=False):
    attempt = tenure.current()
    try:
        page = attempt.resume(Cursor(0)).page
    except ValueError:
        if starts_over:
            return "started over"
        raise
    if not page:
        old = make_dataclass("Cursor", [old_field])
        old.__module__ = __name__
        attempt.checkpoint(old(5))
        raise tenure.Retry(after=0.01)
    return page


class Pauses(SharedCluster):
    def test_an_unreadable_checkpoint_pauses_the_task_unless_the_function_catches_that(self):
        with running(tenure.Worker([export])):
            assert export.delay("row", True).result(60) == "started over"
            task = export.delay("row")
            until(lambda: task.status().pause or task.status().is_final)
            assert "checkpoint cannot be read: `Cursor` has no field `row`" in str(task.status().pause)
            task.resume(restart=True, input=export.with_args("page"))
            assert task.result(60) == 5

    def test_a_paused_task_goes_to_the_other_worker_of_the_same_node(self):
        with running(tenure.Worker([notify], name="a")), running(tenure.Worker([notify], name="b")):
            task = tenure.Call("notify", kwargs={"user_id": 1}).submit()
            self.addCleanup(task.cancel)
            until(lambda: task.status().attempts >= 2)
            assert {event["worker_name"] for event in task.status()["history"][:2]} == {"a", "b"}
