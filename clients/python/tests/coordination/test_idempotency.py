"""Claims and writes whose responses are lost."""

from __future__ import annotations

from contextlib import contextmanager
from unittest import mock

from waiting import LONG, until

import tenure
from tenure import txn
from tenure._http import Transport
from tenure._http.proxies import Unreached

from .shared import SharedCluster, losing_response


def without_revisions():
    return mock.patch.object(Transport, "_recent_revision", return_value=None)


@contextmanager
def raising_after(method, part, error):
    """Let the node execute every request with this part in its path, and raise an error instead of its response."""
    ask = Transport._ask

    def lossy(self, node, asked_method, path, *rest):
        reply = ask(self, node, asked_method, path, *rest)
        if asked_method == method and part in path:
            raise error
        return reply

    with mock.patch.object(Transport, "_ask", lossy):
        yield


class LostResponses(SharedCluster):
    def state(self, kinds):
        view = self.send("GET", f"/v1/{kinds}/{self.name}")
        return [holder["fence"] for holder in view["holders"]], view["waiting"]

    def test_a_claim_is_made_once_and_keeps_the_callers_session(self):
        session = self.client.session(LONG)
        with losing_response("POST", "/locks/"):
            lock = self.client.lock(self.name, session=session)
        with losing_response("POST", "/barriers/"):
            passed = self.client.barrier(self.name, 1).wait(session=session)
        assert (self.state("locks"), self.state("barriers")) == (([lock.fence], 0), ([passed.fence], 0))

    def test_writes_are_executed_once(self):
        kv, queue = self.client.kv, self.client.queue(self.name)
        with losing_response("POST", "/items"):
            queue.push("a")
        assert queue.waiting_items() == 1
        with losing_response("PUT", "/kv/"):
            assert kv.put(self.name, "1", absent=True) == kv.get(self.name).revision
        with losing_response("POST", "/txn"):
            assert kv.txn(when=[txn.equals(self.name, "1")], then=[txn.put(self.name, "2")])
        with losing_response("DELETE", "/kv/"):
            assert kv.delete(self.name)

    def test_an_abandoned_claim_is_withdrawn_in_the_background(self):
        with tenure.Client(timeout=5) as client, client.session(LONG) as session:
            for error, raised in [(Unreached("reset", sent=True), tenure.Unavailable), (SystemExit(), SystemExit)]:
                with raising_after("POST", "/locks/", error), self.assertRaises(raised):
                    client.lock(self.name, session=session)
                until(lambda: self.state("locks") == ([], 0))
                assert session.valid_for > 0

    def test_an_outdated_revision_is_replaced_only_before_the_first_execution(self):
        http = self.client._http
        with mock.patch.object(Transport, "_recent_revision", side_effect=[2**60, self.since()]):
            self.client.kv.put(self.name, "1", absent=True)
        answers = [Unreached("reset", sent=True), tenure.TenureError("forgotten", code="compacted")]
        recent = mock.patch.object(Transport, "_recent_revision", return_value=1)
        with recent, mock.patch.object(http, "_ask", side_effect=answers), self.assertRaises(tenure.Unavailable) as got:
            self.client.kv.put(self.name, "2")
        assert got.exception.maybe_applied

    def since(self):
        return self.send("GET", "/v1/idempotency")["since"]

    def test_no_write_is_repeated_if_a_proxy_blocks_revisions(self):
        queue, session = self.client.queue(self.name), self.client.session(LONG)
        with without_revisions():
            with losing_response("POST", "/items"), self.assertRaises(tenure.Unavailable) as raised:
                queue.push("a")
            assert raised.exception.maybe_applied and queue.waiting_items() == 1
            with losing_response("POST", "/barriers/"), self.assertRaises(tenure.Lost) as raised:
                self.client.barrier(self.name, 1).wait()
            assert raised.exception.maybe_applied
            with losing_response("POST", "/locks/"), self.assertRaisesRegex(tenure.Lost, "no response"):
                self.client.lock(self.name, wait=LONG, session=session)
        assert session.valid_for == 0
        self.client.lock(self.name)
