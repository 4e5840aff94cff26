"""Clients and workers that have found ``tenure dev`` automatically, when it restarts."""

from __future__ import annotations

import os
import socket
import subprocess
import tempfile
from contextlib import ExitStack
from pathlib import Path
from unittest import mock

from real_cluster import RealCluster

import tenure
from tenure._http import find

APP = """
import tenure

@tenure.task
def double(number):
    return tenure.current().step("double", lambda: 2 * number)
"""


class Restarts(RealCluster):
    def setUp(self) -> None:
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.folder = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        self.stack.enter_context(mock.patch.dict(os.environ, TENURE_CONTEXT=str(self.folder), TMPDIR=str(self.folder)))
        os.environ.pop("TENURE_NODES", None)
        (self.folder / "app.py").write_text(APP)
        self.dev: subprocess.Popen[bytes] | None = None
        self.addCleanup(self.stop)

    def stop(self) -> None:
        if self.dev is not None:
            self.dev.terminate()
            self.dev.wait(60)

    def restart(self, *flags: str) -> None:
        self.stop()
        self.dev = self.process([os.environ["TENURE_BINARY"], "dev", "-n", "1", "--profile", "wan", *flags])
        self.until((self.folder / f"context-{self.dev.pid}.json").exists)

    def connect(self) -> tenure.Client:
        return self.stack.enter_context(tenure.Client(timeout=60))

    def test_they_go_on_in_the_new_cluster_but_handles_do_not(self) -> None:
        self.restart()
        self.python("-m", "tenure._worker", "app", "--slots", "2")
        client = self.connect()
        executor = tenure.Executor(client=client)
        self.stack.callback(executor.shutdown, wait=False)
        old = client.submit("double", 1)
        assert old.result(60) == 2 and executor.submit("double", 2).result(60) == 4
        future, lock = executor.submit("nobody runs this"), client.lock("deploy", ttl=60)
        self.until(lambda: future._id)

        self.restart()
        new = self.connect().submit("double", 10)
        assert new.id == old.id and new.result(60) == 20
        assert client.task(new.id).result(60) == 20
        assert client.submit("double", 3).result(60) == 6 and executor.submit("double", 4).result(60) == 8
        for use in (
            old.result,
            old.cancel,
            lambda: future.result(60),
            lambda: lock.session._http.send("GET", "/livez"),
        ):
            with self.assertRaisesRegex(tenure.NotFound, "restarted as a new cluster"):
                use()

    def test_fixed_ports_do_not_hide_a_new_cluster(self) -> None:
        flags = ("--http", free_address())
        self.restart(*flags)
        client = self.connect()
        old = client.submit("tenure.echo", "old")
        self.restart(*flags)
        assert client.submit("tenure.echo", "new").id == old.id
        with self.assertRaises(tenure.NotFound):
            old.result(60)

    def test_a_handle_outlives_a_restart_with_the_same_data(self) -> None:
        flags = ("--data", str(self.folder / "data"))
        self.restart(*flags)
        task = self.connect().submit("double", 1)
        self.restart(*flags)
        self.python("-m", "tenure._worker", "app", "--slots", "2")
        assert task.result(60) == 2

    def test_a_client_finds_a_cluster_that_starts_later(self) -> None:
        with mock.patch.object(find, "DEFAULT_NODE", free_address()):
            client = self.connect()
        self.restart()
        assert client.submit("tenure.echo", 1).result(60) == 1


def free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as free:
        return f"127.0.0.1:{free.getsockname()[1]}"
