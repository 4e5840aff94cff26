"""Durable actors, with a real cluster that hosts the demo's actors."""

from __future__ import annotations

import asyncio
import os
import pickle
import signal
import unittest
from contextlib import ExitStack
from typing import Any
from unittest import mock

from failover import started_nodes
from waiting import until

import tenure
from tenure._http.exchange import exchange


class Actors(unittest.TestCase):
    @classmethod
    def setUpClass(cls) -> None:
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        stack.enter_context(mock.patch.dict(os.environ))
        cls.nodes = stack.enter_context(started_nodes(os.environ["TENURE_BINARY"], "--demo-actors"))
        cls.client = stack.enter_context(tenure.Client([node["http"] for node in cls.nodes], timeout=60))

    def test_a_rejection_has_the_reason_of_the_handler(self) -> None:
        http, failure = mock.Mock(timeout=1), {"reason": "rejected", "detail": "no", "rejection": {"left": 2}}
        http.send().json.return_value = {"outcome": "failed", "failure": failure}
        with self.assertRaises(tenure.ActorFailed) as caught:
            tenure.Actor(http, "stock", "tea").call("take")
        assert pickle.loads(pickle.dumps(caught.exception)).rejection == {"left": 2}

    def test_an_actor_is_called_listed_and_removed(self) -> None:
        for key in ("eu/ü %2F?", ".."):
            actor, large = self.client.actor("demo.counter", key), 2**53 + 1
            assert actor.state("none") == "none"
            assert actor.call(large, once="ü") == actor.call(large, once="ü", keep=7200) == large
            assert actor.send(1, once="b") == actor.send(1, once="b")
            with self.assertRaises(tenure.ActorFailed) as caught:
                actor.call(2**63 - 1)
            assert pickle.loads(pickle.dumps(caught.exception)).reason == "failed"
            view = actor.inspect()
            assert view.state == actor.state() == actor.state(version=1) == large + 1
            self.assertRaises(tenure.ActorFailed, actor.state, version=0)
            assert view.shard == self.client.shards("as in Rust", 64).shard_of(key)
            assert tenure.ActorRow(key, 16, view.revision, 0) in self.client.actors.list(actor.kind)
            assert (actor.remove(), actor.remove(), actor.state()) == (True, False, None)
        assert "demo.counter" in [row.kind for row in self.client.actors.kinds()]
        assert list(self.client.actors.singletons()) == []
        self.assertRaises(tenure.Invalid, actor.call, 1, keep=5)
        self.assertRaises(tenure.Invalid, self.client.actor, "demo.counter", "")
        self.assertRaises(ValueError, actor.call, float("nan"))

    def test_a_failure_frees_its_once_key(self) -> None:
        carol = self.client.actor("demo.account", "carol")
        self.assertRaises(tenure.ActorFailed, carol.call, {"withdraw": 5}, once="k")
        carol.call({"deposit": 12})
        assert carol.call({"withdraw": 5}, once="k") == carol.call({"withdraw": 5}, once="k") == 7

    def test_dead_letters_are_retried_and_removed(self) -> None:
        actors, kind = self.client.actors, "demo.account"
        alice, bob = self.client.actor(kind, "alice"), self.client.actor(kind, "bob")
        ids = [alice.send({"withdraw": 5}), bob.send(None)]
        until(lambda: [letter.id for letter in actors.dead_letters(kind)] == ids)
        letters = [(letter.key, letter.message, letter.reason) for letter in actors.dead_letters(kind)]
        assert letters == [("alice", {"withdraw": 5}, "failed"), ("bob", None, "unreadable-message")]
        alice.call({"deposit": 7})
        assert (actors.retry_dead(kind, ids[0]), actors.remove_dead(kind, ids), alice.call("balance")) == (1, 1, 2)

    def test_a_refusal_does_not_hide_that_an_earlier_try_may_have_worked(self) -> None:
        answers = [tenure._http.proxies.Unreached("reset", sent=True), tenure.Invalid("no", code="invalid")]
        with mock.patch.object(self.client._http, "_ask", side_effect=answers):
            with self.assertRaises(tenure.Invalid) as caught:
                self.client.actor("demo.counter", "refused").call(1)
            assert caught.exception.maybe_applied

    def test_each_call_counts_once_if_the_master_dies_before_its_answer_arrives(self) -> None:
        victims = [self.nodes[0]["pid"]]

        def lose_an_answer(*request: Any) -> Any:
            answer = exchange(*request)
            if b'"reply":20}' in answer.body and victims:
                os.kill(victims.pop(), signal.SIGKILL)
                raise ConnectionResetError
            return answer

        async def count(client: tenure.Client) -> None:
            async with tenure.AsyncClient(client) as calls:
                actor = calls.actor("demo.counter", "failover")
                assert sorted(await asyncio.gather(*(actor.call(1) for _ in range(100)))) == list(range(1, 101))
                assert await actor.state() == 100 and not victims

        with (
            tenure.Client(self.client.nodes, timeout=60) as client,
            mock.patch("tenure._http.transport.exchange", lose_an_answer),
        ):
            asyncio.run(count(client))
