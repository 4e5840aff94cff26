"""Sessions and guards of an earlier cluster, whose ids and fencing tokens the present cluster has issued again."""

from __future__ import annotations

import copy
import json
from unittest import mock

from waiting import LONG

import tenure
from tenure import Change, Resync, SnapshotEnd, txn
from tenure._http import Transport
from tenure.coordination.registrations import _Member

from .shared import SharedCluster
from .test_async import with_client

EARLIER = {"x-cluster-id": "the-cluster-before-the-rebuild"}


def stale(session):
    """Return a session of the earlier cluster that has the same id."""
    twin = copy.copy(session)
    twin._http = copy.copy(session._http)
    twin._http._cluster = EARLIER
    return twin


class Rebuilt(SharedCluster):
    def setUp(self):
        super().setUp()
        self.kv, self.guard = self.client.kv, self.client.lock(self.name, ttl=LONG)
        self.old_guard = copy.copy(self.guard)
        self.old_guard.session = self.old = stale(self.guard.session)

    def test_a_stale_condition_is_false(self):
        own = txn.held(self.guard)
        for old in (txn.held(self.old_guard), txn.alive(self.old)):
            for when in ([old], [own, old], [old, own]):
                then = [txn.put(self.name, "then", session=self.old)]
                or_else = [txn.put(self.name, "else"), txn.get(self.name)]
                result = self.kv.txn(when=iter(when), then=iter(then), or_else=iter(or_else))
                assert not result and result.values[self.name].text == "else"

    def test_no_key_is_attached_to_the_session_of_another_client(self):
        put = txn.put(self.name, "a", session=self.old)
        for call in (
            lambda: self.kv.put(self.name, "a", session=self.old),
            lambda: self.kv.txn(then=[put]),
            lambda: self.kv.txn(when=[txn.held(self.guard)], then=[put]),
            lambda: self.kv.txn(when=[txn.alive(self.old)], or_else=[put]),
        ):
            with self.assertRaises(tenure.Lost) as raised:
                call()
            assert raised.exception.code == "no-session" and self.kv.get(self.name) is None
        assert self.kv.txn(when=[txn.held(self.guard)], or_else=[put])

    def test_an_ended_session_of_this_cluster_makes_no_other_condition_false(self):
        with self.client.session(LONG) as ended:
            pass
        with self.assertRaises(tenure.Lost):
            self.kv.txn(when=[txn.held(self.guard)], then=[txn.put(self.name, "a", session=ended)])

    def test_a_transaction_in_doubt_is_not_reported_as_false(self):
        refusal = tenure.Lost("another cluster", code="no-session", maybe_applied=True)
        with mock.patch.object(Transport, "send", side_effect=refusal), self.assertRaises(tenure.Lost) as raised:
            self.kv.txn(when=[txn.alive(self.old)])
        assert raised.exception.maybe_applied

    def test_no_task_is_attached_to_the_session_of_another_client(self):
        with self.assertRaises(tenure.Lost):
            self.client.submit("job", attached_to=self.old)
        for session in (self.guard.session, self.guard.session.id):
            self.client.submit("job", attached_to=session)

    def test_a_stale_pass_does_not_leave_a_barrier(self):
        passed = self.client.barrier(self.name, 1).wait(ttl=LONG)
        passed._http = stale(passed.session)._http
        self.assertRaises(tenure.Lost, passed.leave)

    def test_a_member_does_not_use_the_session_of_another_client(self):
        member = _Member(self.client.group(self.name)._primitive, {"value": "a"}, LONG)
        member.reconcile()
        first, member._cluster = member.session, EARLIER
        member.reconcile()
        assert member.session != first

    @with_client
    async def test_with_asyncio(self, client):
        guard = tenure.AsyncGuard(self.old_guard)
        for condition in (txn.held(guard), txn.alive(guard.session)):
            assert not await client.kv.txn(when=[condition])
        with self.assertRaises(tenure.Lost):
            await client.kv.put(self.name, "a", session=guard.session)
        with self.assertRaises(tenure.Lost):
            await client.submit("job", attached_to=guard.session)

    def test_a_snapshot_does_not_continue_in_another_cluster(self):
        self.kv.put(f"{self.name}/a", "1")
        send = self.client._http.send

        def paged(method, path, *args, **options):
            """Return the first page as one of the earlier cluster that has a higher revision and further keys."""
            reply = send(method, path, *args, **options)
            if not path.endswith("&after="):
                return reply
            body = json.dumps({**reply.json(), "next": f"{self.name}/a", "revision": 10**9}).encode()
            return reply._replace(headers=EARLIER, body=body)

        with mock.patch.object(self.client._http, "send", paged):
            marked = self.kv.watch(self.name, snapshot=True, markers=True, timeout=LONG)
            plain = self.kv.watch(self.name, snapshot=True, timeout=LONG)
        assert [type(next(marked)) for _ in range(4)] == [Change, Resync, Change, SnapshotEnd]
        next(plain)
        self.assertRaisesRegex(tenure.TenureError, "during the snapshot", next, plain)
