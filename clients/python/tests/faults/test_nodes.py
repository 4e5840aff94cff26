"""A test kills, freezes and partitions the nodes of its cluster."""

from __future__ import annotations

import io
import subprocess
import sys
import tempfile
import unittest
from contextlib import redirect_stderr
from pathlib import Path

import tenure
from tenure import testing

from .held import doubled

SUITE = """
import tenure.testing
from tenure.testing import *

cluster = fixture()

def test_that_passes(cluster):
    cluster.faults.heal()

def test_that_fails(cluster):
    cluster.faults.pause(0)
    assert False
"""


def responds(cluster: testing.Cluster, node: int) -> bool:
    with tenure.Client(cluster.nodes[node], timeout=1) as client:
        try:
            return bool(client.status())
        except tenure.Unavailable:
            return False


class Nodes(unittest.TestCase):
    def test_the_cluster_keeps_its_data_and_works_under_each_fault_of_its_master(self) -> None:
        with testing.cluster(doubled, nodes=3) as cluster:
            faults = cluster.faults
            pairs = [(faults.kill, faults.restart), (faults.shutdown, faults.restart), (faults.pause, faults.resume)]
            for count, (begin, end) in enumerate(pairs, 1):
                master = faults.master()
                begin(master)
                assert faults.master() != master and not responds(cluster, master)
                assert cluster.counter("faults").add(key=str(count)) == count
                end(master)
                assert responds(cluster, master)
            assert cluster.submit(doubled, 2).result(60) == 4

    def test_a_partition_replaces_the_master_and_a_minority_has_none(self) -> None:
        with testing.cluster(nodes=3) as cluster:
            faults = cluster.faults
            old = faults.master()
            others = {0, 1, 2} - {old}
            faults.partition([old], others)
            new = faults.master(among=others)
            assert responds(cluster, old)
            faults.kill(new)
            self.assertRaises(TimeoutError, faults.master, timeout=1)
            faults.heal()
            assert faults.master() != new
            faults.recover()
            assert responds(cluster, new)

    def test_invalid_nodes_and_groups_are_refused(self) -> None:
        with testing.cluster() as cluster:
            for node in (-1, 1):
                self.assertRaisesRegex(IndexError, "numbers are 0 to 0", cluster.faults.kill, node)
            self.assertRaisesRegex(TypeError, "not the number of a node", cluster.faults.pause, "n1")
            self.assertRaisesRegex(TypeError, "list of nodes", cluster.faults.partition, 0, 1)
            for groups in ([[0]], [[0], []], [[0], [0]]):
                self.assertRaisesRegex(ValueError, "two or more groups", cluster.faults.partition, *groups)
        self.assertRaisesRegex(tenure.TenureError, "has ended", cluster.faults.kill, 0)

    def test_a_failed_block_prints_its_faults(self) -> None:
        with redirect_stderr(io.StringIO()) as output, self.assertRaises(KeyError), testing.cluster(doubled) as cluster:
            cluster.faults.pause(0)
            cluster.faults.kill(0)
            raise KeyError
        self.assertRegex(output.getvalue(), r"fault at [0-9.]+ s: pause n1\n.* s: kill n1\n")

    def test_pytest_shows_the_faults_of_failed_tests_only(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            Path(directory, "test_shop.py").write_text(SUITE)
            output = subprocess.run([sys.executable, "-m", "pytest"], cwd=directory, capture_output=True).stdout
        assert b"1 failed, 1 passed in" in output and b"s: pause n1" in output and b"s: heal" not in output, output
