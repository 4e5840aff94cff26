"""Waits for locks and elections during an outage that lasts longer than the session's TTL."""

from __future__ import annotations

import itertools
from unittest import mock

from mock_cluster import Answer
from test_cluster import Cluster

import tenure
from tenure._base.clock import now


class Outage(Cluster):
    def client_with_outage(self, during: str, after: int = 0) -> tenure.Client:
        """Return a client whose clock skips an hour during a claim request with this method, ``after`` others.

        Cluster time stands still without a master, so the cluster still grants the claim afterwards.
        """
        cluster, client = self.start()
        sessions, requests = itertools.count(1), itertools.count()
        self.skipped = 0.0

        def answer(method: str, path: str) -> Answer | None:
            if path.startswith("/v1/sessions"):
                return 200, {"session": f"s{next(sessions)}" if method == "POST" else "", "valid_for_ms": 600_000}
            if not path.startswith(("/v1/locks/", "/v1/elections/")):
                return None
            if method == during and next(requests) == after:
                self.skipped = 3600.0
            state = {"state": "granted", "fence": 7} if self.skipped else {"state": "waiting"}
            return 200, {"claim": 1, "right": "lock stock", **state}

        cluster.fault = answer
        for module in ("tenure.sessions", "tenure._http.transport"):
            clock = mock.patch(f"{module}.now", lambda: now() + self.skipped)
            clock.start()
            self.addCleanup(clock.stop)
        return client

    def test_a_wait_claims_again_with_a_new_session(self) -> None:
        for acquire, during in itertools.product((tenure.Client.lock, tenure.Client.elect), ("POST", "GET")):
            with self.subTest(acquire=acquire.__name__, during=during):
                guard = acquire(self.client_with_outage(during), "stock", wait=60, ttl=600)
                assert guard.session.id == "s2" and guard.valid_for > 0

    def test_the_last_claim_raises_instead_of_returning_an_expired_guard(self) -> None:
        # With `wait=0.2`, the claim that joins the line is not granted, and the outage hits the final claim.
        for acquire, wait in itertools.product((tenure.Client.lock, tenure.Client.elect), (0, 0.2)):
            with self.subTest(acquire=acquire.__name__, wait=wait):
                client = self.client_with_outage("POST", after=1 if wait else 0)
                with self.assertRaisesRegex(tenure.Lost, "expired"):
                    acquire(client, "stock", wait=wait, ttl=600)
