"""The placement of a paused task while workers with two versions of its function are running."""

from __future__ import annotations

from coordination.shared import SharedCluster
from waiting import until

import tenure
from tenure._testing.cluster import running


@tenure.task
def notify(user): ...


class Pauses(SharedCluster):
    def test_a_paused_task_goes_to_the_other_worker_of_the_same_node(self):
        with running(tenure.Worker([notify], name="a")), running(tenure.Worker([notify], name="b")):
            task = tenure.Call("notify", kwargs={"user_id": 1}).submit()
            self.addCleanup(task.cancel)
            until(lambda: task.status().attempts >= 2)
            assert {event["worker_name"] for event in task.status()["history"][:2]} == {"a", "b"}
