"""Large transactions, lists, sessions and znodes, and a node without a vote."""

from __future__ import annotations

import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor

from case import Case
from cluster import PATIENCE, Additions, Cluster, Server, wait_until
from processes import environment
from wire import (
    CLOSE_SESSION,
    DELETED,
    EPHEMERAL,
    Connection,
    add_watch,
    create,
    delete,
    exists,
    get_children,
    get_data,
    multi,
    set_data,
)

LARGE = 4 * 1024 * 1024
# An unoptimised node takes seconds for one of these steps, and would be taken for dead.
SETTINGS = Additions(["--profile=wan", "--zookeeper-max-request=5MiB"], options=["-Djute.maxbuffer=5242880", "-Xmx512m"])


class Sizes(unittest.TestCase):
    cluster: Cluster

    @classmethod
    def setUpClass(cls) -> None:
        cls.cluster = cls.enterClassContext(Cluster(Case.cluster.binary, additions=SETTINGS))

    def setUp(self) -> None:
        self.cluster.heal()
        self.master, self.follower, self.other = self.cluster.starting_with(self.cluster.master())
        self.root = "/" + self.id().rpartition(".")[2][:16]
        self.zk = self.session(self.follower)
        self.zk.do(create(self.root))

    def session(self, server: Server) -> Connection:
        connection = Connection(server.port)
        self.addCleanup(connection.close)
        connection.handshake()
        return connection

    def test_a_multi_of_a_whole_packet_is_executed(self) -> None:
        paths = [f"{self.root}/{number:082}" for number in range(7_000)]
        self.zk.do(multi(*map(create, paths)), multi(*map(delete, paths)))
        self.assertEqual(self.zk.do(exists(self.root)).cversion, 14_000)

    def test_one_session_has_100000_ephemeral_znodes_and_they_are_listed(self) -> None:
        owner = self.session(self.follower)
        for first in range(0, 100_000, 2_000):
            names = range(first, first + 2_000)
            owner.do(multi(*(create(f"{self.root}/n-{name:010}", flags=EPHEMERAL) for name in names)))
            # A plain connection sends no pings, so its session would expire on a slow machine.
            self.zk.do(exists(self.root))
        self.assertEqual(len(self.zk.do(get_children(self.root))), 100_000)
        self.assertEqual(self.follower.ask("dump").count(f"\t{self.root}/n-"), 100_000)
        owner.call(CLOSE_SESSION)
        self.assertEqual(self.zk.do(get_children(self.root)), [])

    def test_a_heavy_removal_is_atomic_and_reaches_watches(self) -> None:
        # More than `HEAVY_COST`, so each node applies the end of the session on another thread.
        paths = [f"{self.root}/{number:04}" for number in range(9_000)]
        owner = self.session(self.follower)
        owner.do(multi(*(create(path, flags=EPHEMERAL) for path in paths)))
        readers = [self.session(server) for server in self.cluster.servers]
        for reader in readers:
            reader.take_events()
            reader.do(add_watch(self.root, recursive=True))

        def is_removed() -> bool:
            counts = {reader.do(exists(self.root)).numChildren for reader in readers}
            self.assertLessEqual(counts, {0, len(paths)})
            return counts == {0}

        with ThreadPoolExecutor() as pool:
            closed = pool.submit(owner.call, CLOSE_SESSION)
            wait_until(is_removed, "the removal")
            closed.result()
        for reader in readers:
            self.assertCountEqual(reader.take_events(), [(DELETED, path) for path in paths])
        self.assertIs(self.cluster.master(), self.master)

    def test_large_znodes_cause_no_election_and_outlast_a_restart(self) -> None:
        self.other.kill()
        for fill in range(8):
            self.zk.do(set_data(self.root, bytes([fill]) * LARGE))
        self.assertIs(self.cluster.master(), self.master)
        self.cluster.heal()
        reader = self.session(self.other)
        wait_until(lambda: reader.do(get_data(self.root))[0] == bytes([7]) * LARGE, "the last value")

    def test_without_a_vote_a_node_serves_clients_and_is_ready(self) -> None:
        if not self.cluster.binary:
            self.skipTest("only for Tenure")
        name = f"n{self.cluster.servers.index(self.follower) + 1}"

        def tenure(*words: str) -> None:
            command = [self.cluster.binary, "--node", self.follower.http, f"--timeout={PATIENCE:.0f}s", *words]
            subprocess.run(command, check=True, capture_output=True, env=environment())

        tenure("node", "demote", name)
        self.addCleanup(tenure, "node", "promote", name)
        self.zk.do(set_data(self.root, b"1"))
        self.follower.kill()
        self.session(self.other).do(set_data(self.root, b"2"))
        self.follower.start()
        tenure("status", "--exit-when-ready")
        self.assertEqual(self.follower.mode(), "observer")
        self.assertEqual(self.session(self.follower).do(get_data(self.root))[0], b"2")
