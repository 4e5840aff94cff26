"""A tree moves from a real ZooKeeper server to Tenure with `tenure import`, and back with `tenure export`."""

from __future__ import annotations

import json
import subprocess

from case import Case
from cluster import PATIENCE, Cluster
from kazoo.client import KazooClient
from kazoo.security import make_acl, make_digest_acl
from processes import environment
from wire import Connection, create, create_container, create_ttl, multi

PASSWORD = "ada:secret"
GUARDED = [make_digest_acl("ada", "secret", all=True), make_acl("ip", "10.0.0.0/8", read=True)]
HOUR_MS = 3_600_000
CHILDREN = 700


class Moving(Case):
    def setUp(self) -> None:
        if not self.cluster.binary:
            self.skipTest("only for Tenure")
        super().setUp()
        self.old = self.enterContext(Cluster(None, size=1))
        self.old.heal()
        self.source = self.old.servers[0]
        self.top = f"{self.root}/app"

    def tenure(self, verb: str, *arguments: str) -> subprocess.CompletedProcess[str]:
        command = [self.cluster.binary, "--node", self.follower.http, "--timeout", f"{PATIENCE:.0f}s", "-o", "json"]
        command += [verb, "zookeeper", self.source.address, self.top, *arguments]
        return subprocess.run(command, capture_output=True, text=True, env=environment(), check=False)

    def copy(self, verb: str, *arguments: str) -> dict[str, int]:
        result = self.tenure(verb, "--auth", PASSWORD, *arguments)
        self.assertEqual(result.returncode, 0, result.stdout + result.stderr)
        return json.loads(result.stdout)

    def old_client(self) -> KazooClient:
        client = KazooClient(self.source.address, timeout=30, auth_data=[("digest", PASSWORD)])
        self.addCleanup(client.close)
        self.addCleanup(client.stop)
        client.start(PATIENCE)
        return client

    def write(self, *requests) -> None:
        """Send requests that kazoo does not have to the old server."""
        connection = Connection(self.source.port)
        self.addCleanup(connection.close)
        connection.handshake()
        for request in requests:
            connection.do(request)

    def fill(self) -> KazooClient:
        """Write a tree whose first container and TTL node are in a snapshot, and whose others are in the log."""
        top = self.top
        self.write(create(self.root), create(top), create_container(f"{top}/c1"))
        self.write(create_ttl(f"{top}/t1", HOUR_MS))
        # A server writes a snapshot when it starts.
        self.source.kill()
        self.old.heal()
        self.write(multi(create_container(f"{top}/c2"), create_ttl(f"{top}/t2", HOUR_MS)))
        self.write(create(f"{top}/many"), multi(*(create(f"{top}/many/{n}", b"x" * 999) for n in range(CHILDREN))))
        old = self.old_client()
        old.create(f"{top}/null", None)
        old.create(f"{top}/\u00fc b&c", bytes(range(256)))
        old.create(f"{top}/vault", b"gold", acl=GUARDED)
        old.set(f"{top}/vault", b"more gold")
        old.create(f"{top}/queue/n-", b"kept", sequence=True, makepath=True)
        old.delete(old.create(f"{top}/queue/n-", sequence=True))
        old.create(f"{top}/here", ephemeral=True)
        return old

    def content(self, client: KazooClient, path: str, *fields: str) -> dict[str, tuple]:
        """Return the data, the access list and these fields of each node that is not ephemeral."""
        data, stat = client.get(path)
        if stat.ephemeralOwner:
            return {}
        found = {path: (data, client.get_acls(path)[0], *(getattr(stat, field) for field in fields))}
        for name in client.get_children(path):
            found |= self.content(client, f"{path}/{name}", *fields)
        return found

    def test_a_tree_moves_to_tenure_and_back(self) -> None:
        old, new = self.fill(), self.kazoo()
        new.add_auth("digest", PASSWORD)
        refused = self.tenure("import")
        self.assertIn("--auth", refused.stdout + refused.stderr)
        data = ["--data", str(self.old.folder / "n1")]
        planned = self.copy("import", *data, "--dry-run")
        self.assertIsNone(new.exists(self.top))

        self.assertEqual(self.copy("import", *data), planned)
        counts = [planned[name] for name in ("znodes", "containers", "with_ttl", "ephemerals_left_out")]
        self.assertEqual(counts, [CHILDREN + 11, 2, 2, 1])
        history = ("version", "aversion", "ctime", "mtime")
        self.assertEqual(self.content(new, self.top, *history), self.content(old, self.top, *history))
        self.assertGreater(new.exists(self.top).czxid, old.last_zxid)
        self.assertEqual(new.create(f"{self.top}/queue/n-", sequence=True)[-3:], "002")
        new.delete(new.create(f"{self.top}/queue/n-", sequence=True))

        old.delete(self.root, recursive=True)
        back = self.copy("export")
        self.assertEqual([back[name] for name in ("znodes", "containers", "with_ttl")], [CHILDREN + 12, 2, 2])
        self.assertEqual(self.content(old, self.top), self.content(new, self.top))
        self.assertEqual(old.create(f"{self.top}/queue/n-", sequence=True)[-3:], "004")
        self.assertEqual(self.copy("import", *data, "--dry-run")["containers"], 2)

    def test_an_export_of_the_root_leaves_out_the_keys_of_tasks_and_keeps_the_root_of_the_ensemble(self) -> None:
        # The other tests leave znodes in the shared cluster.
        self.cluster = self.enterContext(Cluster(self.cluster.binary, size=1))
        self.cluster.heal()
        self.follower, self.top = self.cluster.master(), "/"
        old, new = self.old_client(), self.kazoo()
        old.set("/", b"of the ensemble")
        for path in ("/app/x", "/tenure/logs/1", "/tenure.progress/1", "/tenured"):
            new.create(path, b"here", makepath=True)
        self.assertEqual(self.copy("export")["znodes"], 3)
        self.assertEqual(sorted(old.get_children("/")), ["app", "tenured", "zookeeper"])
        self.assertEqual(old.get("/")[0], b"of the ensemble")

        new.set("/", b"of the cluster")
        self.copy("export")
        self.assertEqual(old.get("/")[0], b"of the cluster")

    def test_a_znode_that_does_not_fit_stops_a_dry_run_and_an_import_before_the_first_write(self) -> None:
        self.write(create(self.root), create(self.top), create(f"{self.top}/a"), create(f"{self.top}/{'x' * 4096}"))
        for arguments in (["--dry-run"], []):
            refused = self.tenure("import", *arguments)
            self.assertNotEqual(refused.returncode, 0)
            self.assertIn("its path is longer than 4096 bytes", refused.stdout + refused.stderr)
        self.assertIsNone(self.kazoo().exists(self.top))
