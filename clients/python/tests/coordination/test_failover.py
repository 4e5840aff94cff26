"""Primitives while the master dies."""

from __future__ import annotations

import unittest
from concurrent.futures import ThreadPoolExecutor

from waiting import LONG, until

import tenure.testing


class Failover(unittest.TestCase):
    def test_guards_waits_and_watches_outlast_the_master(self):
        with ThreadPoolExecutor() as threads, tenure.testing.cluster(nodes=3) as cluster:
            master = cluster.faults.master()
            client = tenure.Client([*cluster.nodes[master:], *cluster.nodes[:master]], timeout=LONG)
            with client, client.session(LONG) as session:
                member = client.group("workers").join("a", session=session)
                changes = client.group("workers").watch(timeout=LONG)
                next(changes)
                change = threads.submit(next, changes)
                item = threads.submit(client.queue("work").pop, wait=LONG, session=session)
                passed = threads.submit(client.barrier("start", 2).wait, LONG, session=session)
                for path in ("/v1/queues/work", "/v1/barriers/start"):
                    until(lambda path=path: client._http.send("GET", path).json()["waiting"])
                assert not member.wait_lost(0)

                cluster.faults.kill(master)
                cluster.faults.master(among=[node for node in range(3) if node != master])
                assert len(client.group("workers").members()) == 1
                member.set("b")
                client.queue("work").push("x")
                assert client.barrier("start", 2).wait(LONG, session=session).is_leader != passed.result().is_leader
                assert [one.text for one in change.result().updated] == ["b"]
                item.result().done()
                assert member.valid_for > 0

    def test_a_limited_wait_ends_in_time_without_a_quorum(self):
        with ThreadPoolExecutor() as threads, tenure.testing.cluster(nodes=3) as cluster:
            client = tenure.Client(cluster.nodes, timeout=LONG)
            shared = client.session(LONG)
            client.lock("a", session=shared)
            options = ({"ttl": LONG}, {"ttl": 3}, {"session": client.session(LONG)})
            waits = [threads.submit(client.lock, "a", wait=8, **given) for given in options]
            until(lambda: client._http.send("GET", "/v1/locks/a").json()["waiting"] >= len(waits))
            cluster.faults.kill(1)
            cluster.faults.kill(2)
            for wait in waits:
                self.assertRaises(tenure.Unavailable, wait.result, LONG / 2)
            client._http.timeout = 0.1
            client.close()

    def test_a_session_of_another_cluster_is_neither_used_nor_ended(self):
        with tenure.testing.cluster() as cluster, tenure.Client(cluster.nodes, timeout=LONG) as client:
            session = client.session(LONG)
            assert session._http._cluster == {
                "x-cluster-id": client._http.send("GET", "/v1/status").json()["cluster_id"]
            }
            session._http._cluster["x-cluster-id"] = "the-cluster-before-the-rebuild"
            with self.assertRaises(tenure.Lost):
                client.lock("nightly", session=session).__enter__()
            session.close()
            assert client._http.send("GET", f"/v1/sessions/{session.id}").json()["claims"] == 0
