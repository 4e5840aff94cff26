"""The contracts of ``concurrent.futures`` and of locks, with a real cluster."""

from __future__ import annotations

import os
import signal
import threading
from concurrent.futures import CancelledError, wait
from unittest import mock

from real_cluster import RealCluster

import tenure

# A shell starts its background jobs with SIGINT ignored, and Python then installs no handler.
CALLER = """import signal, tenure
signal.signal(signal.SIGINT, signal.default_int_handler)
with tenure.Executor() as ex:
    future = ex.submit("nobody runs this")
    """


class Futures(RealCluster):
    def executor(self) -> tenure.Executor:
        executor = tenure.Executor(client=self.client)
        self.stack.callback(executor.shutdown, wait=False, cancel_futures=True)
        return executor

    def test_only_a_future_that_waits_can_be_cancelled(self) -> None:
        self.worker("--processes", "1")
        executor = self.executor()
        first, second = executor.submit("gate", "a"), executor.submit("gate", "b")
        self.begun("a")
        assert (first.cancel(), first.running(), second.running(), second.cancel()) == (False, True, False, True)
        assert wait([second], 0).done == {second}
        self.assertRaises(CancelledError, second.result)
        self.open_gate()
        executor.shutdown()
        assert first.result(0) and not (self.folder / "b").exists()

    def test_a_shutdown_cancels_thousands_that_wait_and_awaits_the_one_that_runs(self) -> None:
        self.worker("--processes", "1")
        executor = self.executor()
        first = executor.submit("gate", "a")
        self.begun("a")
        waiting = [executor.submit("gate", "b") for _ in range(2000)]
        executor.shutdown(wait=False, cancel_futures=True)
        assert not wait(waiting, 60).not_done and all(future.cancelled() for future in waiting)
        self.open_gate()
        assert first.result(60) and not (self.folder / "b").exists()

    def test_leaving_a_map_cancels_the_rest(self) -> None:
        with self.executor() as executor, self.assertRaises(Exception) as caught:
            next(executor.map("nobody runs this", range(30), timeout=0.1))
        assert type(caught.exception).__name__ == "TimeoutError"

    def test_ctrl_c_cancels_what_waits(self) -> None:
        for rest in ("future.result()", ""):
            self.interrupt(CALLER + rest)

    def test_a_ctrl_c_that_interrupts_no_system_call_is_not_lost(self) -> None:
        # Another thread takes the signal. That has the same effect as a signal just before the main thread blocks.
        for rest in ("future.result()", "future.exception()", ""):
            self.interrupt(f"{CALLER}signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGINT]); {rest}")

    def interrupt(self, program: str) -> None:
        caller = self.python("-c", program)
        self.until(lambda: self.client.status()["tasks"]["pending"] == 1)
        caller.send_signal(signal.SIGINT)
        assert caller.wait(60) != 0
        self.until(lambda: self.client.status()["tasks"]["pending"] == 0)

    def test_a_result_does_not_wait_for_the_requests_of_other_futures(self) -> None:
        self.worker()
        executor = self.executor()
        with mock.patch.multiple("tenure._ends", WAIT=3600.0, CROWDED_WAIT=3600.0, THREADS_MAX=12):
            for number in range(40):
                executor.submit("nobody runs this")
                assert executor.submit("same", number).result(30) == number
            late = [executor.submit("gate", "a") for _ in range(2)]
            self.open_gate()
            assert not wait(late, 30).not_done
            assert sum(thread.name == "tenure-ends" for thread in threading.enumerate()) < 30


class Lists(RealCluster):
    def test_tasks_are_listed_by_state_and_kind(self) -> None:
        self.worker("--processes", "1")
        running = self.client.submit("gate", "a")
        self.begun("a")
        waiting = [self.client.submit("a b&c").id for _ in range(101)]
        assert [task["id"] for task in self.client.tasks(state="running")] == [running.id]
        assert [task["id"] for task in self.client.tasks(state="waiting", kind="a b&c")] == waiting
        assert len(list(self.client.tasks())) == 102
        self.assertRaisesRegex(TimeoutError, "is still running", running.result, 0)
        self.open_gate()


class Locks(RealCluster):
    def test_an_error_names_the_lock_and_its_holder(self) -> None:
        with self.client.lock("a b") as guard:
            held = rf"the lock `a b` is held by session {guard.session.id} \(.*:{os.getpid()}\)"
            self.assertRaisesRegex(tenure.Held, held, self.client.lock, "a b")
        self.assertRaisesRegex(tenure.Lost, "the lock `a b` may be lost", guard.check)

    def test_leaving_the_block_of_a_lost_lock_raises(self) -> None:
        with self.client.lock("stock"):
            pass
        with self.client.lock("stock") as guard:
            guard.release()
        with self.assertRaises(tenure.Lost), self.client.lock("stock", ttl=60) as guard:
            self.client._http.send("DELETE", f"/v1/sessions/{guard.session.id}")
        with self.assertRaises(ZeroDivisionError), self.client.lock("stock") as guard:
            self.client._http.send("DELETE", f"/v1/sessions/{guard.session.id}")
            raise ZeroDivisionError

    def test_a_leader_that_has_seen_its_loss_is_not_told_again(self) -> None:
        with self.client.elect("reporter") as guard:
            self.client._http.send("DELETE", f"/v1/sessions/{guard.session.id}")
            self.until(lambda: guard.valid_for == 0)

    def test_a_lease_counts_a_suspend_of_the_machine(self) -> None:
        guard, clock = self.client.lock("stock", ttl=60), tenure._base.clock.time.clock_gettime

        def after_a_suspend(kind: int) -> float:
            return clock(kind) + 3600 * (kind == tenure._base.clock.time.CLOCK_BOOTTIME)

        with mock.patch("time.clock_gettime", after_a_suspend):
            self.assertRaises(tenure.Lost, guard.check)
