"""Behaviour that only Tenure has: one tree with `tenure kv`, and linearizable reads."""

from __future__ import annotations

import itertools
import subprocess

from case import Case
from cluster import PATIENCE
from processes import environment
from wire import (
    ALL,
    CHANGED,
    CHILDREN,
    CREATED,
    DELETED,
    Error,
    auth,
    create,
    exists,
    get_children,
    get_data,
    set_data,
)


class Tenure(Case):
    def setUp(self) -> None:
        if not self.cluster.binary:
            self.skipTest("only for Tenure")
        super().setUp()

    def run_kv(self, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.cluster.binary, "--node", self.other_follower.http, "--timeout", f"{PATIENCE:.0f}s", "kv"]
        return subprocess.run([*command, *arguments], capture_output=True, text=True, env=environment(), check=False)

    def kv(self, *arguments: str) -> str:
        """Run a command of `tenure kv` that must succeed, and return its output."""
        result = self.run_kv(*arguments)
        self.assertEqual(result.returncode, 0, result.stderr)
        return result.stdout.strip()

    def test_a_key_is_a_node_with_implicit_parents(self) -> None:
        self.assertEqual(self.zk.error(exists("/app/x/y", watch=True)), Error.NO_NODE)
        revision = int(self.kv("put", "app/x/y", "v"))
        data, stat = self.zk.do(get_data("/app/x/y", watch=True))
        self.assertEqual((data, stat.mzxid), (b"v", revision))
        self.assertIn("app", self.zk.do(get_children("/")))
        for parent, child in [("/app", "x"), ("/app/x", "y")]:
            data, stat = self.zk.do(get_data(parent))
            self.assertEqual((data or b"", stat.numChildren), (b"", 1))
            self.assertEqual(self.zk.do(get_children(parent)), [child])
        self.assertEqual(self.zk.take_events(), [(CREATED, "/app/x/y")])

        self.kv("put", "app/x/y", "w")
        self.assertEqual(self.zk.do(get_data("/app/x/y", watch=True))[1].version, 1)
        self.zk.do(get_children("/app/x", watch=True))
        self.kv("put", "app/x/z", "v")
        self.kv("del", "app/x/y")
        self.assertEqual(self.zk.take_events(), [(CHANGED, "/app/x/y"), (CHILDREN, "/app/x"), (DELETED, "/app/x/y")])

    def test_an_implicit_parent_fires_watches(self) -> None:
        self.zk.pipeline([exists(self.a, watch=True), get_children(self.root, watch=True)])
        self.kv("put", f"{self.a[1:]}/x", "v")
        self.assertEqual(self.zk.take_events(), [(CREATED, self.a), (CHILDREN, self.root)])

    def test_an_implicit_parent_outlasts_its_keys_only_if_it_is_written(self) -> None:
        for parent in (self.a, self.b):
            self.kv("put", f"{parent[1:]}/x", "v")
        self.zk.do(set_data(self.a))
        for parent in (self.a, self.b):
            self.kv("del", f"{parent[1:]}/x")
        self.assertEqual(self.zk.do(get_children(self.a)), [])
        self.assertEqual(self.zk.error(exists(self.b)), Error.NO_NODE)

    def test_a_node_is_a_key(self) -> None:
        self.zk.do(create(self.a, b"one"), create(f"{self.a}/x"), create(self.b))
        self.assertEqual(self.kv("get", self.a[1:]), "one")
        keys = self.kv("ls", f"{self.root[1:]}/", "--output", "name").split()
        self.assertEqual(keys, [self.a[1:], f"{self.a[1:]}/x", self.b[1:]])

    def test_kv_obeys_access_lists(self) -> None:
        self.zk.do(auth("ann:secret"))
        self.zk.do(create(self.a, b"hidden", acl=[(ALL, "auth", "")]))
        for arguments in [("get", self.a[1:]), ("put", self.a[1:], "changed")]:
            result = self.run_kv(*arguments)
            self.assertNotEqual(result.returncode, 0)
            self.assertIn("access list", result.stderr)
        listing = self.run_kv("ls", f"{self.root[1:]}/", "--output", "wide")
        self.assertNotIn("hidden", listing.stdout)
        self.assertEqual(self.zk.do(get_data(self.a))[0], b"hidden")

    def test_a_read_sees_every_acknowledged_write_without_sync(self) -> None:
        sessions = [self.session(server) for server in self.cluster.servers]
        for writer, reader in list(itertools.permutations(sessions, 2)) * 25:
            written = writer.do(set_data(self.root))
            self.assertEqual(reader.do(exists(self.root)), written)
