"""The base class of all tests, which share one cluster."""

from __future__ import annotations

import contextlib
import itertools
import unittest

from cluster import PATIENCE, Cluster, Server
from kazoo.client import KazooClient
from wire import CLOSE_SESSION, Connection, Request, create

NUMBERS = itertools.count()


class Case(unittest.TestCase):
    """A test with three running servers, an empty node `root` of its own, and the session `zk` on a follower."""

    cluster: Cluster
    maxDiff = None

    def setUp(self) -> None:
        self.cluster.heal()
        self.master, self.follower, self.other_follower = self.cluster.starting_with(self.cluster.master())
        self.root = f"/test{next(NUMBERS)}"
        self.a, self.b, self.c = (f"{self.root}/{name}" for name in "abc")
        self.zk = self.session()
        self.zk.do(create(self.root))

    def connection(self, server: Server | None = None) -> Connection:
        """Return a connection on which nothing was sent."""
        connection = Connection((server or self.follower).port)
        self.addCleanup(connection.close)
        return connection

    def session(self, server: Server | None = None) -> Connection:
        """Return a connection with a new session, which ends with the test."""
        connection = self.connection(server)
        connection.handshake()
        self.addCleanup(end_session, connection)
        return connection

    def kazoo(self, first: Server | None = None) -> KazooClient:
        """Return a client that is connected to the first server, and moves to another if that one dies."""
        hosts = ",".join(server.address for server in self.cluster.starting_with(first or self.follower))
        retry = {"max_tries": -1, "delay": 0.05, "max_delay": 0.5}
        client = KazooClient(
            hosts,
            timeout=30,
            randomize_hosts=False,
            connection_retry=retry,
            command_retry={**retry, "deadline": PATIENCE},
        )
        self.addCleanup(client.close)
        self.addCleanup(client.stop)
        client.start(PATIENCE)
        return client

    def assert_errors(self, connection: Connection, *cases: tuple[Request, int]) -> None:
        """Send the requests in order, and compare the error code of each."""
        for number, (request, error) in enumerate(cases, 1):
            with self.subTest(case=number, request=request):
                self.assertEqual(connection.error(request), error)


def end_session(connection: Connection) -> None:
    with contextlib.suppress(OSError):
        connection.call(CLOSE_SESSION)
