"""The primitives of the blocking client."""

from __future__ import annotations

import os
import socket
import threading
from unittest import mock

from waiting import LONG, until

import tenure
from tenure import txn

from .shared import SharedCluster, losing_response


def texts(holders):
    return [holder.text for holder in holders]


class Primitives(SharedCluster):
    def test_a_holder_is_shown_with_its_process_whatever_its_value_is(self) -> None:
        with self.client.election(self.name).campaign("mine"):
            [leader] = self.send("GET", f"/v1/elections/{self.name}")["holders"]
        assert leader["process"] == {"host": socket.gethostname(), "pid": os.getpid()}

    def test_a_watch_reports_who_joins_changes_and_leaves(self):
        group = self.client.group(self.name)
        changes = group.watch(timeout=LONG)
        assert next(changes).members == []
        ann = group.join("ann", ttl=LONG)
        assert texts(next(changes).joined) == ["ann"]
        bob = group.join(b"\xff", ttl=LONG)
        assert next(changes).joined == [tenure.Holder(bob.session.id, bob.fence, b"\xff")]
        bob.set("bob")
        change = next(changes)
        assert (texts(change.members), texts(change.updated), change.joined) == (["ann", "bob"], ["bob"], [])
        self.kill(ann.session)
        assert texts(next(changes).left) == ["ann"]
        self.assertRaises(tenure.Lost, ann.set, "late")
        bob.leave()
        assert next(changes) == tenure.GroupChange([], [], change.updated, [])
        assert len(list(group.watch(timeout=0.05))) == 1

    def test_a_group_is_read_in_pages(self):
        group, session = self.client.group(self.name), self.client.session(LONG)
        fences = [group.join("x" * 4096, session=session).fence for _ in range(270)]
        assert self.send("GET", f"/v1/groups/{self.name}")["next"]
        assert [member.fence for member in group.members()] == fences

    def test_candidates_lead_in_turn(self):
        election = self.client.election(self.name)
        leaders = election.watch(timeout=LONG)
        assert next(leaders) is None
        first = election.campaign("a", ttl=LONG)
        assert next(leaders).fence == first.fence
        second = self.threads.submit(election.campaign, "b", ttl=LONG)
        self.until_waiting("elections", 1)
        first.proclaim("a, ready")
        assert next(leaders).text == self.client.leader(self.name) == "a, ready"
        first.release()
        assert next(leaders).fence == second.result(LONG).fence > first.fence

    def test_a_semaphore_serves_claims_in_order(self):
        semaphore = self.client.semaphore(self.name, 3)
        with semaphore.acquire(2, ttl=LONG):
            self.assertRaisesRegex(tenure.Held, "too few free permits", semaphore.acquire, 2, wait=0.05)
            large = self.threads.submit(semaphore.acquire, 3, ttl=LONG)
            self.until_waiting("semaphores", 1)
            self.assertRaises(tenure.Held, semaphore.acquire, 1, wait=0)
        assert large.result(LONG).valid_for > 0
        self.assertRaises(tenure.Invalid, self.client.semaphore(self.name, 4).acquire)

    def test_a_barrier_opens_and_closes_for_all_parties(self):
        barrier = self.client.barrier(self.name, 3)
        self.assertRaises(tenure.Held, barrier.wait, 0.05)
        for _ in range(2):
            passes = list(self.threads.map(lambda _: barrier.wait(ttl=LONG), range(3)))
            assert sorted(one.is_leader for one in passes) == [False, False, True]
            self.assertRaises(TimeoutError, passes[0].leave, 0.05)
            leaving = self.threads.submit(passes[1].leave)
            until(lambda: len(self.send("GET", f"/v1/barriers/{self.name}")["holders"]) == 1)
            assert not leaving.done()
            with passes[2]:
                passes[2].leave()
            leaving.result(LONG)

    def test_an_item_stays_until_it_is_done(self):
        queue = self.client.queue(self.name)
        self.assertRaises(tenure.Held, queue.pop, wait=0)
        ordinary, urgent = queue.push("a"), queue.push(b"\xff", priority=1)
        with self.assertRaises(KeyError), queue.pop(ttl=LONG) as item:
            assert (item.id, item.value, queue.waiting_items()) == (urgent, b"\xff", 1)
            raise KeyError
        with self.assertRaises(tenure.Lost), queue.pop(ttl=LONG) as item:
            self.kill(item.session)
        for id in (urgent, ordinary):
            with queue.pop(ttl=LONG) as item:
                assert item.id == id
        assert queue.waiting_items() == 0
        self.assertRaisesRegex(TypeError, "string or bytes", queue.push, {"a": 1})

    def test_one_caller_runs_a_once_and_all_get_its_outcome(self):
        once, gate, runs = self.client.once(self.name), threading.Event(), []

        def work() -> dict[int, tuple[int, int]]:
            runs.append(gate.wait(LONG))
            return {1: (2, 3)}

        self.assertRaises(ZeroDivisionError, once.run, lambda: 1 / 0)
        self.assertRaisesRegex(tenure.Invalid, "reference", once.run, lambda: "x" * 70_000)
        self.assertRaises(tenure.NotFound, once.outcome)
        callers = [self.threads.submit(once.run, work, ttl=LONG) for _ in range(3)]
        self.until_waiting("once", 2)
        gate.set()
        assert [caller.result(LONG) for caller in callers] + [once.run(work)] == [{1: (2, 3)}] * 4
        assert runs == [True]
        assert once.forget() and not once.forget() and not once.is_done()
        assert once.run(lambda: None) is None and once.is_done()

    def test_a_counter_is_removed(self):
        counter = self.client.counter(self.name)
        assert (counter.add(2), counter.remove(), counter.value, counter.remove()) == (2, True, 0, False)

    def test_a_transaction_is_fenced(self):
        kv, key = self.client.kv, self.name
        with self.client.lock(self.name, ttl=LONG) as guard:
            when = [txn.held(guard), txn.alive(guard.session), txn.absent(key)]
            first = kv.txn(when=when, then=[txn.put(key, b"\xff"), txn.get("missing")])
        assert first and first.values == {"missing": None}
        late = kv.txn(when=[txn.held(guard)], then=[txn.delete(key)], or_else=[txn.get(key)])
        assert not late and late.values == {key: tenure.Value(key, b"\xff", first.revision)}
        when = [txn.present(key), txn.equals(key, b"\xff"), txn.at_revision(key, first.revision)]
        assert kv.txn(when=when, then=[txn.delete(key)]) and kv.get(key) is None

    def test_a_snapshot_in_pages_reports_each_change_once(self):
        kv, (a, z) = self.client.kv, (f"{self.name}/{key}" for key in "az")
        for first in range(0, 1100, 50):
            kv.txn(then=[txn.put(f"{a}{number:04}", "") for number in range(first, first + 50)])
        changes = kv.watch(self.name, snapshot=True, timeout=LONG)
        next(changes)
        kv.put(z, "in the second page")
        kv.put(a, "before the first page")
        assert [next(changes).key for _ in range(1101)][-2:] == [z, a]
        kv.delete(z)
        assert next(changes).value is None

    def test_guards_share_a_session(self):
        with self.client.session(LONG) as session:
            member = self.client.group(self.name).join(session=session)
            with self.client.lock(self.name, session=session):
                self.assertRaises(tenure.Held, self.client.lock, self.name, wait=0.05, session=session)
            with self.assertRaises(tenure.Lost), self.client.lock(self.name, session=session):
                assert member.valid_for > 0
                session.close()
        assert member.wait_lost(0) and session.wait_lost(0) and self.client.group(self.name).members() == []
        self.assertRaises(tenure.Lost, self.client.lock, self.name, session=session)

    def test_a_guard_learns_that_another_client_has_released_its_claim(self):
        with self.client.group(self.name).join(ttl=LONG) as member:
            assert not member.wait_lost(0.01)
            self.send("DELETE", f"{member._path}?session={member.session.id}")
            assert member.wait_lost(LONG) and member.session.valid_for > 0

    def test_a_child_process_leaves_an_item_to_its_parent(self):
        queue = self.client.queue(self.name)
        queue.push("a")
        item = queue.pop(session=self.client.session(LONG))
        if (child := os.fork()) == 0:
            try:
                item.__exit__(None, None, None)
            finally:
                os._exit(int(item.valid_for > 0))
        assert os.waitpid(child, 0)[1] == 0
        item.done()

    def test_an_unanswered_join_is_repeated_without_a_second_member(self):
        with losing_response("POST", "/groups/"):
            self.client.group(self.name).join("ann", ttl=LONG)
        assert texts(self.client.group(self.name).members()) == ["ann"]

    def test_an_unanswered_settlement_counts(self):
        queue, work = self.client.queue(self.name), mock.Mock(return_value=7)
        queue.push("a")
        with losing_response("POST", "/settle"):
            queue.pop(ttl=LONG).done()
        with losing_response("POST", "/settle"):
            assert self.client.once(self.name).run(work, ttl=LONG) == 7
        assert queue.waiting_items() == 0 and work.call_count == 1

    def test_an_unanswered_release_keeps_the_session(self):
        session = self.client.session(LONG)
        with losing_response("DELETE", "/claims/"):
            self.client.lock(self.name, session=session).release()
        assert self.client.lock(self.name, session=session).valid_for > 0
