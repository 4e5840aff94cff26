"""A test runs copies of a program beside its nodes, under a schedule of faults."""

from __future__ import annotations

import io
import os
import re
import shutil
import socket
import sys
import tempfile
import threading
import time
import unittest
from contextlib import redirect_stderr, suppress
from pathlib import Path
from unittest import mock

from waiting import until

import tenure
from tenure import testing
from tenure._testing import chaos

from . import everything

#: Answers each connection with the name of its copy and the address of its database.
GREETER = """
import os, socket
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
while True:
    with server.accept()[0] as connection:
        try:
            connection.sendall(f"{os.environ['TENURE_COPY']} {os.environ['DATABASE']}".encode())
        except OSError:
            pass
"""

#: Waits for a byte at its port. A test appends the statement that follows.
WAITER = """
import os, socket
server = socket.create_server(("127.0.0.1", int(os.environ["PORT"])))
while not server.accept()[0].recv(1):
    pass
"""


def greeting(address: str) -> str:
    host, port = address.split(":")
    with socket.create_connection((host, int(port))) as connection:
        return connection.makefile().read()


class Programs(unittest.TestCase):
    def test_a_blocking_workload_gets_the_faults_with_its_calls(self) -> None:
        database = {"DATABASE": "postgres://shop@localhost:1/orders"}
        program = [sys.executable, "-c", GREETER]
        with testing.cluster(nodes=3, program=program, ports=["PORT"], proxies=database) as cluster:
            assert re.fullmatch(r"n2 postgres://shop@127.0.0.1:\d+/orders", greeting(cluster.address(1, "PORT")))
            began, failed = [], []

            def workload(number: int) -> None:
                began.append(time.time())
                try:
                    assert all(greeting(cluster.address(node, "PORT")) for node in range(3))
                except (OSError, AssertionError):
                    failed.append(number)
                time.sleep(0.01)

            faults = cluster.faults.run(workload, duration=0, seed=1, faults=["kill", "slow"])
            assert sorted(fault.fault for fault in faults) == ["kill", "slow"]
            [crash] = [fault for fault in faults if fault.is_crash]
            assert failed and all(crash.calls[0] <= number and began[number] < crash.ended for number in failed)
            assert crash.calls[-1] in failed, "the restarted copy has served a call of the fault"

    def test_concurrent_calls_get_different_numbers_and_are_counted_in_the_report(self) -> None:
        numbers, together, output = [], threading.Barrier(3), io.StringIO()

        def workload(number: int) -> None:
            numbers.append(number)
            if number < 3:
                together.wait(60)
            time.sleep(0.01)

        with testing.cluster() as cluster, redirect_stderr(output):
            [kill] = cluster.faults.run(workload, concurrency=3, duration=0, faults=["kill"])
        assert sorted(numbers) == list(range(len(numbers)))
        [count] = re.findall(r"(\d+) calls during: kill n1", output.getvalue())
        assert 0 < int(count) <= len(kill.calls)

    def test_an_exception_in_any_thread_of_the_workload_fails_the_run(self) -> None:
        def workload(_: int) -> None:
            if threading.current_thread() is not threading.main_thread():
                raise KeyError("sku")
            time.sleep(0.01)

        with testing.cluster() as cluster, self.assertRaisesRegex(KeyError, "sku"):
            cluster.faults.run(workload, concurrency=2)

    def test_an_exit_during_a_fault_is_a_warning_unless_an_assertion_has_failed(self) -> None:
        def end_when_cut_off(statement: str) -> None:
            program = [sys.executable, "-c", WAITER + statement]
            with testing.cluster(nodes=3, program=program, ports=["PORT"]) as cluster:
                cluster.faults.partition([0], [1, 2])
                with everything.connect(cluster.address(0, "PORT"), 60) as connection:
                    connection.sendall(b"!")
                [log] = [log for log in cluster._dev.logs if log.name == "n1-program.log"]
                until(lambda: re.search("CHAOS .* has (exited|failed)", log.read_text()))
                cluster.faults.recover()

        with self.assertWarnsRegex(RuntimeWarning, "(?s)n1 has exited because of the fault.*KeyError: 'sku'") as caught:
            end_when_cut_off("raise KeyError('sku')")
        assert caught.filename == __file__
        fails = self.assertRaisesRegex(tenure.TenureError, "(?s)has crashed.*the books do not balance")
        with tempfile.TemporaryDirectory() as directory, mock.patch.object(tempfile, "tempdir", directory), fails:
            end_when_cut_off("assert False, 'the books do not balance'")

    def test_a_program_that_fails_at_shutdown_fails_the_test_and_its_logs_stay(self) -> None:
        program = ["sh", "-c", "trap 'echo the flush has failed; exit 3' TERM; while :; do sleep 0.1; done"]
        output = io.StringIO()
        fails = self.assertRaisesRegex(tenure.TenureError, "(?s)shutdown.*the flush has failed")
        with redirect_stderr(output), fails, testing.cluster(program=program) as cluster:
            cluster.faults.run(lambda _: time.sleep(0.01), duration=0, seed=5, faults=["shutdown"])
        assert "TENURE_SEED=5" in output.getvalue() and "shut down n1 for" in output.getvalue()
        logs = Path(output.getvalue().rpartition("the logs of the nodes are in ")[2].strip())
        self.addCleanup(shutil.rmtree, logs)
        assert "CHAOS shut down n1" in (logs / "n1-program.log").read_text()

    def test_a_copy_that_fails_after_the_last_fault_fails_the_test(self) -> None:
        program = ["sh", "-c", "trap 'exit 3' TERM; echo started >$STARTED; while :; do sleep 0.1; done"]
        with tempfile.TemporaryDirectory() as directory, mock.patch.object(tempfile, "tempdir", directory):
            started, fails = Path(directory, "started"), self.assertRaisesRegex(tenure.TenureError, "exit status: 3")
            with mock.patch.dict(os.environ, STARTED=str(started)), fails, testing.cluster(program=program):
                while not started.exists():
                    time.sleep(0.01)

    def test_a_workload_that_hangs_is_ended_with_its_stack(self) -> None:
        program = [sys.executable, "-c", GREETER.partition("while")[0] + "import time; time.sleep(600)"]
        output = io.StringIO()
        with testing.cluster(program=program, ports=["PORT"]) as cluster, redirect_stderr(output):

            def workload(_: int) -> None:
                with suppress(OSError):
                    greeting(cluster.address(0, "PORT"))
                time.sleep(600)

            with mock.patch.object(chaos, "LAST_CALL", 0.1), self.assertRaisesRegex(tenure.TenureError, "not returned"):
                cluster.faults.run(workload, duration=0, faults=["slow"])
        assert "in greeting" in output.getvalue()

    def test_a_named_fault_that_is_impossible_is_an_error(self) -> None:
        with testing.cluster() as cluster, self.assertRaisesRegex(tenure.TenureError, "cannot inject .Partition"):
            cluster.faults.run(lambda _: time.sleep(0.01), faults=["kill", "partition"])

    def test_a_warning_of_the_schedule_reaches_a_test_that_passes(self) -> None:
        # A real fault that is too short for its holder takes more than a minute.
        lines = [
            b'{"event": "pause n1 for 63.5 s", "is_warning": false, "is_report": false}',
            b'{"ok": true, "faults": [], "situations": [], "warnings": ["it may test no failover"]}',
        ]
        with testing.cluster() as cluster:
            dev = cluster.faults._dev
            replies = mock.patch.object(dev._lines, "next", side_effect=lines)
            with mock.patch.object(dev._tied.process, "stdin"), replies, self.assertWarns(RuntimeWarning) as caught:
                cluster.faults.run(lambda _: time.sleep(0.01))
        assert [(str(it.message), it.filename) for it in caught.warnings] == [("it may test no failover", __file__)]

    def test_a_workload_that_returns_a_coroutine_is_an_error(self) -> None:
        async def place(_: int) -> None:
            pass

        with testing.cluster() as cluster, self.assertRaisesRegex(TypeError, "would never run"):
            cluster.faults.run(lambda number: place(number + 1), duration=0, faults=["kill"])

    def test_the_faults_of_an_unused_proxy_are_an_error(self) -> None:
        fails = self.assertRaisesRegex(tenure.TenureError, "no copy has connected to the proxy in UNUSED")
        with testing.cluster(program=["sleep", "600"], proxies={"UNUSED": "127.0.0.1:1"}) as cluster, fails:
            cluster.faults.run(lambda _: time.sleep(0.01), duration=0, faults=["proxy-reset"])
