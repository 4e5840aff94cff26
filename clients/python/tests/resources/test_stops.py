"""A function that ignores its stop keeps its resources until it ends."""

import threading
from typing import Any

from real_cluster import TESTS, RealCluster, is_alive

import tenure
from tenure._base.clock import now
from tenure.testing import _running

LICENCE = {"licence": 1}


class Processes(RealCluster):
    def test_the_next_task_begins_when_the_process_has_ended(self) -> None:
        self.python("-m", "tenure", "worker", str(TESTS / "resources/devices.py"), "--slots=4", "--resource=licence=1")
        pid = self.client.submit("look").result(60)["pid"]
        holder = self.client.submit("hold", "begun", resources=LICENCE)
        self.until((self.folder / "begun").exists)
        holder.cancel()
        assert self.client.submit("look", resources=LICENCE).result(60)["pid"] != pid and not is_alive(pid)


class Threads(RealCluster):
    def setUp(self) -> None:
        super().setUp()
        self.begun: list[tenure.Attempt] = []
        self.may_end = threading.Event()

        @tenure.task
        def hold() -> int:
            self.begun.append(tenure.current())
            self.may_end.wait()
            return tenure.current().number

        @tenure.task
        def nothing() -> None:
            pass

        worker = tenure.Worker([hold, nothing], resources=LICENCE, slots=4)
        self.stack.enter_context(_running(worker))
        self.stack.callback(self.may_end.set)
        self.registration = worker._supervisor._registration

    def hold(self, **options: Any) -> tenure.Task[int]:
        task = self.client.submit("hold", retries=0, **options)
        self.until(lambda: any(attempt.task == task.id for attempt in self.begun))
        return task

    def check_licence_after_move(self) -> None:
        """Check that another task gets the licence only when the functions may end."""
        self.until(lambda: self.registration.link.moves and self.registration.link.is_settled.is_set())
        successor = self.client.submit("nothing", resources=LICENCE)
        self.client.submit("nothing").result(60)
        self.assertRaises(TimeoutError, successor.result, 1)
        assert sum(bool(attempt.resources) for attempt in self.begun) == 1
        self.may_end.set()
        successor.result(60)

    def test_after_a_cancellation(self) -> None:
        self.hold(resources=LICENCE).cancel()
        assert self.begun[0].stopped.wait(60)
        self.registration.link.is_settled.clear()
        self.check_licence_after_move()

    def test_after_a_stop_of_which_the_next_node_does_not_know(self) -> None:
        holder = self.hold(resources=LICENCE)
        self.registration._stop(self.registration._running())
        self.registration.link.is_settled.clear()
        self.check_licence_after_move()
        assert holder.result(60) == 2, "the result of the stopped attempt may be partial"

    def test_after_an_outage_that_only_another_task_survives(self) -> None:
        holder, survivor = self.hold(resources=LICENCE), self.hold(survive_outage=600)

        def end_lease() -> bool:
            self.registration._stop_at = now()
            return self.begun[0].stopped.is_set()

        self.until(end_lease)
        self.check_licence_after_move()
        assert (holder.result(60), survivor.result(60)) == (2, 1)
