"""The client, the executor and workers against an imitation of a cluster."""

from __future__ import annotations

import asyncio
import itertools
import socket
import subprocess
import sys
import threading
import time
import unittest
from typing import Any
from unittest import mock

from mock_cluster import MockCluster
from waiting import until

import tenure
from tenure._testing.cluster import running
from tenure._worker.executors import Executor
from tenure._worker.messages import Channel, Exit, Failed, Start, Stop
from tenure._worker.runner import Runner


@tenure.task
def double(number: int) -> int:
    return 2 * number


@tenure.task(name="math.add")
async def add(left: int, right: int = 1) -> int:
    return left + right


@tenure.task(retries=2)
def fail(text: str) -> None:
    raise tenure.Fatal(text) if text == "fatal" else ValueError(text)


class Cluster(unittest.TestCase):
    def start(self, count: int = 1) -> tuple[MockCluster, tenure.Client]:
        cluster = MockCluster(count)
        self.addCleanup(cluster.__exit__)
        client = tenure.Client(cluster.nodes)
        self.addCleanup(client.close)
        return cluster, client

    def work(self, cluster: MockCluster, *functions: tenure.TaskFunction[Any, Any], **options: Any) -> tenure.Worker:
        client = tenure.Client(cluster.nodes)
        self.addCleanup(client.close)
        worker = tenure.Worker(functions, client=client, **{"ttl": 4.0, **options})
        thread = threading.Thread(target=worker.run)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(worker.stop)
        return worker

    until = staticmethod(until)


class OnceKeys(Cluster):
    def test_the_key_of_a_cancelled_task_warns(self) -> None:
        cluster, client = self.start()
        earlier = {"id": "t1", "fresh": False, "kind": "mail", "state": "cancelled", "note": "use another key"}
        cluster.fault = lambda method, path: (200, earlier)
        with self.assertLogs("tenure", "WARNING") as logs:
            assert client.submit("mail", key="order-7").id == "t1"
        assert "use another key" in logs.output[0]


class Executors(Cluster):
    def test_functions_run_in_workers_and_results_keep_their_order(self) -> None:
        cluster, client = self.start()
        self.work(cluster, double, add)
        with tenure.Executor(client=client) as executor:
            assert list(executor.map(double, range(300))) == [2 * number for number in range(300)]
            assert executor.submit(add, 1, right=2).result() == 3
            assert executor.submit(add, 1).result() == 2
        assert all(task["results"] == 1 for task in cluster.tasks.values())
        assert list(client.map(double, [1, 2])) == [2, 4]

    def test_a_shutdown_waits_for_the_callbacks(self) -> None:
        cluster, client = self.start()
        executor, seen = tenure.Executor(client=client), []
        executor.submit(double, 1).add_done_callback(
            lambda _: seen.append(len(executor._futures._sender.get()._unfinished))
        )
        self.work(cluster, double)
        executor.shutdown()
        assert seen == [1]

    def test_a_node_that_dies_costs_no_result(self) -> None:
        cluster, client = self.start(3)
        self.work(cluster, double)
        self.until(lambda: cluster.workers)
        with tenure.Executor(client=client) as executor:
            results = executor.map(double, range(200))
            assert next(results) == 0
            cluster.kill(next(iter(cluster.workers.values()))["node"])
            assert list(results) == [2 * number for number in range(1, 200)]

    def test_a_batch_whose_answer_is_lost_is_submitted_once(self) -> None:
        cluster, client = self.start()
        losses = [1]

        def fault(method: str, path: str) -> None:
            if path == "/v1/tasks:batch" and losses:
                losses.pop()
                raise ConnectionError

        cluster.fault = fault
        self.work(cluster, double)
        with tenure.Executor(client=client) as executor:
            assert executor.submit(double, 4).result() == 8
        assert (len(cluster.tasks), losses) == (1, [])

    def test_failures_are_tried_again_and_have_the_reason(self) -> None:
        cluster, client = self.start()
        self.work(cluster, fail)
        with tenure.Executor(client=client) as executor:
            for text, attempts, message in (("fatal", 1, "fatal"), ("x", 3, "ValueError: x")):
                error = executor.submit(fail, text).exception()
                assert isinstance(error, tenure.TaskFailed)
                assert message in str(error)
                assert b"Traceback" in error.output
                assert cluster.tasks[error.task]["attempts"] == attempts

    def test_requests_name_the_package_and_its_version(self) -> None:
        cluster, client = self.start()
        client.submit("resize")
        assert cluster.user_agents == {f"tenure-python/{tenure.__version__}"}

    def test_only_a_full_cluster_lets_a_submission_wait(self) -> None:
        cluster, client = self.start()
        refusals = [{"detail": "the cluster is full"}, {"reason": "cluster-full"}]

        def fault(method: str, path: str) -> tuple[int, dict[str, Any]] | None:
            return (507, {"code": "quota", **refusals.pop(0)}) if refusals and path.endswith(":batch") else None

        cluster.fault = fault
        self.work(cluster, double)
        with tenure.Executor(client=client) as executor:
            self.assertRaisesRegex(tenure.TenureError, "is full", executor.submit(double, 1).result, 20)
            assert executor.submit(double, 2).result(20) == 4 and not refusals

    def test_what_is_no_task_or_has_no_json_form_is_refused_at_once(self) -> None:
        _, client = self.start()
        with tenure.Executor(client=client) as executor:
            with self.assertRaisesRegex(TypeError, "mark the function"):
                executor.submit(len, "a")
            with self.assertRaises(TypeError):
                executor.submit(double, object())  # type: ignore[call-overload]
        with self.assertRaises(RuntimeError):
            executor.submit(double, 1)

    def test_any_number_of_arguments_is_mapped_and_the_rest_is_cancelled(self) -> None:
        cluster, client = self.start()
        self.work(cluster, double)
        numbers = itertools.count()
        with tenure.Executor(client=client) as executor:
            results = executor.map(double, numbers, buffersize=5)
            assert list(itertools.islice(results, 20)) == [2 * number for number in range(20)]
            results.close()  # type: ignore[attr-defined]
            self.until(lambda: all(cluster.view(id)["is_final"] for id in cluster.tasks))
        assert next(numbers) == 25

    def test_a_shutdown_cancels_what_is_just_submitted(self) -> None:
        cluster, client = self.start()
        begun, go = threading.Event(), threading.Event()

        def fault(method: str, path: str) -> None:
            if path == "/v1/tasks:batch":
                begun.set()
                go.wait(20)

        cluster.fault = fault
        executor = tenure.Executor(client=client)
        future = executor.submit(double, 1)  # no worker runs it
        assert begun.wait(20)
        executor.shutdown(wait=False, cancel_futures=True)
        go.set()
        self.until(future.cancelled)

    def test_a_program_that_forgets_the_shutdown_has_submitted_its_tasks(self) -> None:
        cluster, _ = self.start()
        program = "import sys, tenure; ex = tenure.Executor(client=tenure.Client(sys.argv[1]))\n"
        program += "for number in range(1200): ex.submit('resize', number)"
        subprocess.run([sys.executable, "-c", program, cluster.nodes[0]], check=True, timeout=60)
        assert [task["payload"] for task in cluster.tasks.values()] == list(range(1200))

    def test_a_node_that_is_away_for_a_while_costs_no_result(self) -> None:
        cluster, client = self.start()
        send, absences = client._http.send, [1, 1]

        def absent(method: str, path: str, *args: Any, **options: Any) -> Any:
            if "wait=" in path and "wait=0ms" not in path and absences:
                absences.pop()
                raise tenure.Unavailable("no node was reached", code="unreachable")
            return send(method, path, *args, **options)

        with mock.patch.object(client._http, "send", absent), tenure.Executor(client=client) as executor:
            future = executor.submit(double, 4)
            self.until(lambda: not absences)
            self.work(cluster, double)
            assert future.result(20) == 8


class Workers(Cluster):
    def test_a_function_that_ignores_the_loss_of_its_node_keeps_no_slot(self) -> None:
        cluster, client = self.start(2)
        begun, go = threading.Event(), threading.Event()
        self.addCleanup(go.set)

        @tenure.task
        def hang_once() -> str:
            if not begun.is_set():
                begun.set()
                go.wait(20)
            return "done"

        self.work(cluster, hang_once, slots=1)
        task = client.submit(hang_once)
        assert begun.wait(20)
        cluster.kill(next(iter(cluster.workers.values()))["node"])
        assert task.result(20) == "done"
        assert not go.is_set()
        go.set()

    def test_an_attempt_stops_if_the_heartbeats_end_for_any_reason(self) -> None:
        cluster, client = self.start()
        begun, stopped = threading.Event(), threading.Event()

        @tenure.task
        def wait() -> None:
            begun.set()
            if tenure.current().stopped.wait(20):
                stopped.set()

        def fault(method: str, path: str) -> tuple[int, dict[str, Any]] | None:
            return (200, {"unknown": "answer"}) if begun.is_set() and path.endswith("/heartbeat") else None

        cluster.fault = fault
        self.work(cluster, wait)
        client.submit(wait)
        assert stopped.wait(20)
        cluster.fault = lambda method, path: None

    def test_a_function_that_returns_because_its_lease_has_ended_has_no_result(self) -> None:
        cluster, client = self.start()
        begun, stopped = threading.Event(), threading.Event()

        @tenure.task
        def rows() -> str:
            if begun.is_set():
                return "all"
            begun.set()
            tenure.current().stopped.wait(20)
            stopped.set()
            return "half"

        def fault(method: str, path: str) -> None:
            if begun.is_set() and not stopped.is_set() and path.endswith("/heartbeat"):
                raise ConnectionError

        cluster.fault = fault
        self.work(cluster, rows)
        task = client.submit(rows)
        assert stopped.wait(20)
        with cluster.changed:
            # The session expires, unless the task has ended before.
            lost = cluster.tasks["t1"]["worker"]
            cluster.workers[lost]["kinds"] = []
            cluster.drop(lost)
        assert task.result(20) == "all"
        assert sum(request.endswith(("/results", "/complete")) for request in cluster.requests) == 1

    def test_an_async_function_that_was_stopped_early_is_cancelled(self) -> None:
        @tenure.task
        async def wait() -> None:
            await asyncio.sleep(60)

        ours, theirs = socket.socketpair()
        with ours, theirs:
            channel = Channel(ours)
            channel.send(Start(1, "t1", "t1#1", "wait", "t1", b"", None, None), Stop(1))
            runner = threading.Thread(target=Runner(Channel(theirs), {"wait": wait}).run)
            runner.start()
            while not any(isinstance(message, Failed) for message in channel.receive() or ()):
                pass
            channel.send(Exit())
            runner.join()

    def test_a_result_that_no_node_accepts_fails_the_task_once(self) -> None:
        cluster, client = self.start()

        @tenure.task
        def repeat(text: str, count: int) -> str:
            return text * count

        @tenure.task
        def refused() -> None:
            pass

        def fault(method: str, path: str) -> tuple[int, dict[str, Any]] | None:
            refuses = path.endswith(("/results", "/complete")) and cluster.tasks["t2"]["state"] == "assigned"
            return (413, {"code": "too-large", "detail": "it is too large"}) if refuses else None

        self.work(cluster, repeat, refused)
        with self.assertRaisesRegex(tenure.TaskFailed, "more than the 1048576 allowed"):
            client.submit(repeat, "a", 1024 * 1024).result(20)
        cluster.fault = fault
        with self.assertRaisesRegex(tenure.TaskFailed, "it is too large"):
            client.submit(refused).result(20)
        assert [task["attempts"] for task in cluster.tasks.values()] == [1, 1]

    def test_the_next_attempt_continues_at_the_checkpoint(self) -> None:
        cluster, client = self.start()

        @tenure.task
        def count(end: int) -> list[int]:
            attempt = tenure.current()
            begin = attempt.resume(0)
            if begin == 0:
                attempt.checkpoint(end - 1)
                raise ValueError("it died")
            attempt.add("counted", end)
            return [begin, attempt.fence]

        self.work(cluster, count)
        assert client.submit(count, 9).result(20) == [8, 2]
        assert cluster.tasks["t1"]["effects"] == [{"add": "counted", "by": 9}]

    def test_an_attempt_writes_a_log_is_undone_and_is_known_to_the_next_one(self) -> None:
        cluster, client = self.start()

        @tenure.task
        def pay(customer: str) -> str:
            attempt = tenure.current()
            if attempt.previous is None:
                attempt.undo(add, 1, 2)
                attempt.undo("refund", customer)
                attempt.log("pays")
                attempt.log("für 7")
                raise ValueError("it died")
            return f"{attempt.previous['number']} {attempt.previous['message']}"

        self.work(cluster, pay)
        self.assertEqual(client.submit(pay, "c7").result(20), "1 ValueError: it died")
        task = cluster.tasks["t1"]
        undone = [(undo["task"]["kind"], undo["task"]["payload_text"].strip()) for undo in task["undo"]]
        assert undone == [("math.add", '{"$tenure": "call", "kwargs": {"left": 1, "right": 2}}'), ("refund", '"c7"')]
        assert "".join(log["output"] for log in task["log"]).startswith("pays\nfür 7\nTraceback")
        assert task["log"][-1]["offset"] == sum(len(log["output"].encode()) for log in task["log"][:-1])

    def test_a_checkpoint_may_arrive_before_the_supervisor_has_noted_the_attempt(self) -> None:
        cluster, client = self.start()
        send = Executor.send

        def send_slowly(child: Executor, *messages: Any) -> None:
            send(child, *messages)
            time.sleep(0.05)

        @tenure.task(retries=0)
        def save() -> None:
            tenure.current().checkpoint(1)

        with mock.patch.object(Executor, "send", send_slowly):
            self.work(cluster, save)
            client.submit(save).result(20)

    def test_an_attempt_that_must_stop_is_told_and_its_result_is_refused(self) -> None:
        cluster, client = self.start()
        notes: list[str] = []
        begun = threading.Event()

        @tenure.task
        def wait() -> str:
            begun.set()
            return "stopped" if tenure.current().stopped.wait(20) else "late"

        self.work(cluster, wait, note=notes.append)
        client.submit(wait)
        assert begun.wait(20)
        with cluster.changed:
            cluster.tasks["t1"].update(state="done", output='"other"')
        self.until(lambda: any("another worker has the task" in note for note in notes))
        assert client.task("t1").result(20) == "other"

    def test_an_async_function_is_cancelled(self) -> None:
        cluster, client = self.start()
        begun, cancelled = threading.Event(), threading.Event()

        @tenure.task
        async def wait() -> None:
            begun.set()
            try:
                await asyncio.sleep(60)
            finally:
                cancelled.set()

        self.work(cluster, wait)
        client.submit(wait)
        assert begun.wait(20)
        with cluster.changed:
            cluster.tasks["t1"].update(state="failed", message="cancelled")
        assert cancelled.wait(20)

    def test_a_worker_that_stops_finishes_what_it_has_and_takes_nothing_more(self) -> None:
        cluster, client = self.start()
        begun, go = threading.Event(), threading.Event()

        @tenure.task
        def wait(number: int) -> int:
            begun.set()
            go.wait(20)
            return number

        worker = self.work(cluster, wait, slots=1)
        first = client.submit(wait, 1)
        assert begun.wait(20)
        second = client.submit(wait, 2)
        worker.stop()
        self.until(lambda: any(request.endswith("/drain") for request in cluster.requests))
        go.set()
        assert first.result(20) == 1
        self.until(lambda: not cluster.workers)
        assert cluster.tasks[second.id]["attempts"] == 0

    def test_a_new_worker_waits_for_a_master_longer_than_its_client_does(self) -> None:
        cluster, client = self.start()
        notes: list[str] = []
        cluster.fault = lambda *_: None if notes else (503, {"code": "no-quorum", "detail": "no quorum"})
        worker = tenure.Worker([double], client=tenure.Client(cluster.nodes, timeout=1.0), note=notes.append)
        with running(worker):
            assert notes[0].startswith("waits up to 60 s for a node")
            assert client.submit(double, 2).result(60) == 4

    @mock.patch("tenure._worker.supervisor.FIRST_NODE_TIMEOUT", 0.0)
    def test_a_worker_without_a_cluster_says_so(self) -> None:
        cluster, _ = self.start()
        cluster.kill(cluster.nodes[0])
        worker = tenure.Worker([double], client=tenure.Client(cluster.nodes, timeout=1.0))
        with self.assertRaisesRegex(tenure.Unavailable, "tenure dev"):
            worker.run()


class Clients(Cluster):
    def test_a_client_that_ends_with_an_error_leaves_no_session(self) -> None:
        cluster, client = self.start()

        def fault(method: str, path: str) -> tuple[int, dict[str, Any]] | None:
            if "/claims" in path or path.startswith("/v1/locks"):
                return 200, {"right": "lock a", "claim": 1, "fence": 7}
            return (200, {"session": "s1", "valid_for_ms": 6000}) if path.startswith("/v1/sessions") else None

        cluster.fault = fault
        with self.assertRaises(ZeroDivisionError), client:
            guard = client.lock("a")
            guard.check()
            raise ZeroDivisionError
        assert guard.valid_for == 0.0
        assert cluster.requests[-1] == "DELETE /v1/sessions/s1?own=true"

    def test_a_write_that_may_have_been_executed_is_not_sent_again(self) -> None:
        cluster, client = self.start(2)

        def fault(method: str, path: str) -> None:
            if method == "POST":
                raise ConnectionError

        cluster.fault = fault
        with self.assertRaises(tenure.Unavailable) as caught:
            client.schedules.run("a")
        assert caught.exception.maybe_applied
        assert cluster.requests == ["GET /livez", "POST /v1/schedules/a/run"]

    def test_a_token_is_sent_to_this_machine_or_encrypted(self) -> None:
        from tenure._http.transport import _is_local

        for node in ("127.0.0.1:1", "[::1]:1", "localhost:1"):
            assert _is_local(node), node
        for node in ("10.0.0.1:1", "127.0.0.1.example.com:1", "example.com:1"):
            assert not _is_local(node), node
