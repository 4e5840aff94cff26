"""``tenure.testing``, as the tests of an application use it."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

import tenure.testing

SUITE = """
import os, tenure.testing

client = tenure.Client()

@tenure.task
def pid():
    return os.getpid()

cluster = tenure.testing.fixture(__name__)
with_children = tenure.testing.fixture(pid, processes=1)

def test_threads(cluster):
    assert cluster.counter("runs").add() == 1
    assert client.submit(pid).result() == os.getpid()

def test_processes(with_children):
    assert with_children.counter("runs").add() == 1
    assert with_children.submit(pid).result() != os.getpid()
"""


class Testing(unittest.TestCase):
    def test_a_fixture_gives_each_test_an_empty_cluster_and_not_that_of_the_environment(self) -> None:
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "test_shop.py").write_text(SUITE)
            environment = {**os.environ, "TENURE_NODES": "127.0.0.1:1", "TENURE_TOKEN": "wrong"}
            ran = subprocess.run([sys.executable, "-m", "pytest"], cwd=folder, env=environment, capture_output=True)
        assert b"2 passed" in ran.stdout, ran.stdout.decode()

    def test_the_end_of_the_block_stops_a_function_that_runs(self) -> None:
        begun = threading.Event()

        @tenure.task
        def linger() -> None:
            begun.set()
            tenure.current().stopped.wait()

        with tenure.testing.cluster(linger) as client:
            client.submit(linger)
            assert begun.wait(60)

    def test_a_missing_binary_is_named(self) -> None:
        missing = self.assertRaisesRegex(tenure.TenureError, "`no-tenure` was not found")
        with mock.patch.dict(os.environ, TENURE_BINARY="no-tenure"), missing, tenure.testing.cluster():
            pass
