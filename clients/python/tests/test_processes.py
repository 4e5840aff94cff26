"""A supervisor and its children, with a real cluster."""

from __future__ import annotations

import os
import signal
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date

from real_cluster import TESTS, RealCluster, is_alive

import tenure


class Children(RealCluster):
    def test_processes_run_side_by_side_and_a_signal_lets_them_finish(self) -> None:
        worker = self.worker("--processes", "2")
        tasks = [self.client.submit("gate", name) for name in "ab"]
        pids = {self.begun("a"), self.begun("b")}
        assert len(pids) == 2 and worker.pid not in pids
        worker.terminate()
        self.open_gate()
        assert {task.result(60) for task in tasks} == pids
        assert worker.wait(60) == 0 and not any(map(is_alive, pids))

    def test_slots_share_one_process_and_async_functions_run_together(self) -> None:
        self.worker("--slots", "50")
        for task in [self.client.submit("meet", 50) for _ in range(50)]:
            task.result(60)

    def test_async_functions_run_together_in_a_process_without_slots(self) -> None:
        self.worker("--processes", "1")
        for task in [self.client.submit("meet", 101) for _ in range(110)]:
            task.result(60)

    def test_a_function_runs_in_the_thread_of_the_hook_and_lends_its_only_slot(self) -> None:
        self.worker("--processes", "1")
        assert self.client.submit("query").result(60) == 7
        assert self.client.submit("parent", date(2026, 1, 2)).result(60) == date(2026, 1, 2)

    def test_a_worker_whose_hook_fails_does_not_start(self) -> None:
        (self.folder / "broken").touch()
        assert self.worker("--processes", "2").wait(60) == 1
        assert self.said().count("OSError: no database") == 1

    def test_a_child_that_cannot_start_is_tried_again(self) -> None:
        self.worker("--processes", "1", "--max-tasks", "1")
        task = self.client.submit("gate", "a")
        self.begun("a")
        (self.folder / "broken").touch()
        self.open_gate()
        task.result(60)
        self.until(lambda: "a process cannot start" in self.said())
        (self.folder / "broken").unlink()
        assert self.client.submit("query", retries=0).result(60) == 7

    def test_a_child_is_renewed_after_some_tasks_and_above_some_memory(self) -> None:
        self.worker("--processes", "1", "--max-tasks", "3", "--max-memory", "150MB")
        pids = [self.client.submit("pid", megabytes).result(60) for megabytes in (0, 0, 0, 200, 0)]
        assert [pids.index(pid) for pid in pids] == [0, 0, 0, 3, 4]

    def test_a_task_that_crashes_fails_alone_with_the_signal(self) -> None:
        self.worker()
        neighbours = [self.client.submit("gate", name, retries=0, timeout=60) for name in "abc"]
        for name in "abc":
            self.begun(name)
        crash = self.client.submit("crash", retries=1)
        with self.assertRaisesRegex(tenure.TaskFailed, "killed by signal SIGSEGV"):
            crash.result(60)
        self.open_gate()
        for task in neighbours:
            task.result(60)
            assert task.status()["attempts"] == 2
        logs = self.tenure("task", "logs", crash.id)
        assert "about to crash" in logs and "in crash" in logs, logs

    def test_a_task_that_another_worker_has_handed_back_twice_gets_its_own_process(self) -> None:
        def post(path: str, **body: object):
            return self.client._http.send("POST", path, body).json()

        other = "/v1/workers/" + post("/v1/workers", kinds=["pid"], ttl_ms=300_000)["worker"]
        task = self.client.submit("pid")
        for is_last in (False, True):
            fence = post(f"{other}/poll", wait_ms=60_000)["tasks"][0]["fence"]
            if is_last:
                post(f"{other}/drain")
            post(f"{other}/release", fence=fence, message="a neighbour has crashed")
        self.worker()
        assert task.result(60) != self.client.submit("pid").result(60) == self.client.submit("pid").result(60)

    def test_a_task_that_has_crashed_at_another_worker_gets_its_own_process(self) -> None:
        def post(path: str, **body: object):
            return self.client._http.send("POST", path, body).json()

        task = self.client.submit("pid", backoff=0.01)
        other = f"/v1/workers/{post('/v1/workers', kinds=['pid'])['worker']}"
        [given] = post(f"{other}/poll", wait_ms=60_000)["tasks"]
        post(f"{other}/drain")
        post(f"{other}/fail", attempt=given["attempt"], fence=given["fence"], message="gone", has_crashed=True)
        self.worker()
        assert task.result(60) != self.client.submit("pid").result(60) == self.client.submit("pid").result(60)

    def test_checkpoints_and_progress_pass_through_the_supervisor(self) -> None:
        self.worker("--processes", "1")
        task = self.client.submit("count", 9)
        self.until(lambda: task.status().get("progress") == {"fraction": 1.0, "text": "all"})
        self.open_gate()
        assert task.result(60) == ({9}, "its process has exited with code 3")

    def test_output_and_traceback_reach_the_logs_the_terminal_and_the_caller(self) -> None:
        self.worker()
        task = self.client.submit("talk", retries=0)
        with self.assertRaises(tenure.TaskFailed) as caught:
            task.result(60)
        assert "in talk" in "".join(traceback.format_exception_only(Exception, caught.exception.__cause__))
        logs = self.tenure("task", "logs", task.id)
        assert all(line in logs for line in ("printed", "INFO shop: logged", "noted", "from a program", "KeyError")), (
            logs
        )
        assert logs.count("with a handler") == logs.count("to a file") == 1, logs
        lines = ("t1#1 talk: begins", "printed", "from a program", "t1#1 talk: failed: KeyError")
        self.until(lambda: all(line in self.said() for line in lines))

    def test_a_signal_handler_may_raise_during_a_print(self) -> None:
        self.worker("--processes", "1")
        self.client.submit("print_until_alarms", retries=0).result(60)

    def test_a_second_signal_of_another_kind_ends_the_worker_at_once(self) -> None:
        worker = self.worker()
        self.client.submit("gate", "a")
        pid = self.begun("a")
        worker.terminate()
        self.until(lambda: self.client._http.send("GET", "/v1/workers").json()["workers"][0]["slots"] == 0)
        worker.send_signal(signal.SIGINT)
        assert worker.wait(60) == -signal.SIGINT
        self.until(lambda: not is_alive(pid))

    def test_a_result_that_cannot_be_sent_fails_the_task_once(self) -> None:
        self.worker()
        task = self.client.submit("unsendable")
        with self.assertRaisesRegex(tenure.TaskFailed, "the result cannot be sent.*object"):
            task.result(60)
        assert task.status()["attempts"] == 1

    def test_a_module_may_name_the_cluster_when_it_is_imported(self) -> None:
        (self.folder / "settings.py").write_text(f"import os; os.environ['TENURE_NODES'] = {self.client.nodes[0]!r}")
        elsewhere = {**os.environ, "TENURE_NODES": "127.0.0.1:1"}
        self.python("-m", "tenure", "worker", "settings", str(TESTS / "jobs.py"), env=elsewhere)
        assert self.client.submit("decorated").result(60) == "awaited"

    def test_two_files_of_one_name_are_refused(self) -> None:
        (self.folder / "jobs.py").write_text("")
        assert self.python("-m", "tenure", "worker", "jobs.py", str(TESTS / "jobs.py")).wait(60) == 1
        assert "has the same name as" in self.said()


class Stops(RealCluster):
    def embedded(self, *options: str):
        """Start a worker with a short lease, as an application does."""
        call = f"tenure.Worker([jobs.keep_the_lock, jobs.stubborn], processes=1, {', '.join(options)}).run()"
        return self.python("-c", f"import os, sys, tenure; sys.path.append({str(TESTS)!r}); import jobs; {call}")

    def test_a_function_that_keeps_the_interpreter_lock_outlasts_the_lease(self) -> None:
        self.embedded("ttl=4")
        task = self.client.submit("keep_the_lock", "a", 8)
        task.result(60)
        assert task.status()["attempts"] == 1

    def test_a_time_limit_ends_a_function_that_never_yields_and_frees_its_slot(self) -> None:
        self.worker("--processes", "1")
        task = self.client.submit("keep_the_lock", "a", 600, timeout=3, retries=0)
        pid = self.begun("a")
        with self.assertRaises(tenure.TaskFailed):
            task.result(60)
        assert not is_alive(pid), "the task ends after its process"
        assert self.client.submit("same", 1).result(60) == 1

    def test_a_cancelled_function_is_interrupted_and_its_neighbour_goes_on(self) -> None:
        self.worker()
        neighbour = self.client.submit("gate", "a")
        pid = self.begun("a")
        task = self.client.submit("spin", "b")
        self.begun("b")
        task.cancel()
        self.begun("b has cleaned up")
        self.open_gate()
        assert neighbour.result(60) == pid

    def test_a_stubborn_function_outlasts_its_neighbour_while_a_fresh_process_takes_new_tasks(self) -> None:
        self.worker()
        neighbour = self.client.submit("gate", "a", at_most_once=True)
        pid = self.begun("a")
        task = self.client.submit("stubborn", "b", one_per="key")
        self.begun("b")
        self.client.submit("gate", "c", one_per="key")
        task.cancel()
        self.until(lambda: f"must wait for {neighbour.id}#1" in self.tenure("task", "logs", task.id))
        assert self.client.submit("pid").result(60) != pid and not (self.folder / "c").exists()
        self.open_gate()
        assert neighbour.result(60) == pid
        self.begun("c")
        assert not is_alive(pid)

    def test_late_functions_lend_their_slots_while_they_wait_for_a_neighbour(self) -> None:
        self.worker()
        neighbour = self.client.submit("gate", "a", at_most_once=True)
        pid = self.begun("a")
        late = [self.client.submit("stubborn", name, timeout=2, retries=0) for name in "bcd"]
        assert {self.begun(name) for name in "bcd"} == {pid}
        assert self.client.submit("pid").result(60) != pid
        assert is_alive(pid) and not any(task.status()["is_final"] for task in late)
        self.open_gate()
        assert neighbour.result(60) == pid

    def test_a_stubborn_function_ends_before_the_next_one_of_its_key_and_costs_its_neighbour_no_retry(self) -> None:
        self.worker("--stop-wait", "0")
        neighbour = self.client.submit("gate", "a", retries=0)
        task = self.client.submit("stubborn", "b", one_per="key")
        pid = self.begun("b")
        self.begun("a")
        self.client.submit("gate", "c", one_per="key")
        task.cancel()
        self.begun("c")
        assert not is_alive(pid)
        self.open_gate()
        assert neighbour.result(60) != pid

    def test_no_child_and_no_program_outlives_a_killed_supervisor(self) -> None:
        worker = self.worker("--processes", "2")
        self.client.submit("keep_the_lock", "a", 600)
        self.client.submit("start_program")
        pids = [self.begun("a"), self.begun("program")]
        worker.kill()
        self.until(lambda: not any(map(is_alive, pids)))

    def test_a_fork_of_the_application_keeps_no_child_alive(self) -> None:
        fork = "lambda _: os.fork() or (jobs.begin('fork'), jobs.wait_for('open'), os._exit(0))"
        self.stack.callback(self.until, lambda: not is_alive(self.begun("fork")))
        self.stack.callback(self.open_gate)
        application = self.embedded(f"note={fork}")
        self.client.submit("keep_the_lock", "a", 600)
        pid = self.begun("a")
        application.kill()
        self.until(lambda: not is_alive(pid))

    def test_the_child_of_a_frozen_supervisor_ends_before_the_next_attempt(self) -> None:
        frozen = self.embedded("ttl=4")
        self.client.submit("stubborn", "a", retries=0)
        pid = self.begun("a")
        frozen.send_signal(signal.SIGSTOP)
        self.embedded()
        self.until(lambda: self.begun("a") != pid)
        assert not is_alive(pid)

    def test_a_worker_that_reaches_no_node_ends_its_functions(self) -> None:
        with tenure.testing.cluster() as client:
            self.embedded("ttl=4")
            client.submit("keep_the_lock", "a", 600)
            pid = self.begun("a")
        self.until(lambda: not is_alive(pid))


class Outages(RealCluster):
    @contextmanager
    def frozen(self) -> Iterator[None]:
        file = self.folder / "node"
        self.client.submit("exec", {"command": ["sh", "-c", f"echo $PPID > '{file}'"]}).result(60)
        node = int(file.read_text())
        os.kill(node, signal.SIGSTOP)
        try:
            yield
        finally:
            os.kill(node, signal.SIGCONT)

    def test_a_survivor_is_adopted_with_its_result_and_the_others_run_again(self) -> None:
        self.worker("--processes", "3")
        survivor = self.client.submit("loud_gate", "a", retries=0, survive_outage=600)
        self.client.submit("stubborn", "b", retries=0, survive_outage=4)
        plain = self.client.submit("gate", "c", retries=0)
        first, second, _ = map(self.begun, "abc")
        (self.folder / "a").unlink()
        with self.frozen():
            self.until(lambda: not is_alive(second))
            self.open_gate()
            self.until(lambda: f"{survivor.id}#1 loud_gate: done" in self.said())
        assert survivor.result(60) == first and not (self.folder / "a").exists()
        assert "passed the gate" in self.tenure("task", "logs", survivor.id)
        plain.result(60)

    def test_a_survivor_stops_at_its_time_limit(self) -> None:
        self.worker("--processes", "2")
        in_time = self.client.submit("gate", "b", retries=0, timeout=6, survive_outage=600)
        self.begun("b")
        late = self.client.submit("stubborn", "a", retries=0, timeout=6, survive_outage=600)
        process = self.begun("a")
        (self.folder / "a").unlink()
        with self.frozen():
            self.open_gate()
            self.until(lambda: not is_alive(process))
        in_time.result(60)
        with self.assertRaisesRegex(tenure.TenureError, "timed out|longer than it may"):
            late.result(60)
        assert not (self.folder / "a").exists()

    def test_a_survivor_cannot_have_a_key(self) -> None:
        with self.assertRaisesRegex(tenure.TenureError, "survive_outage"):
            self.client.submit("gate", "a", one_per="key", survive_outage=600)
