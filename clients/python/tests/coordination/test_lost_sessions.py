"""A lost session ends in the background, and delays neither its owner nor the next holder."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any
from unittest import mock

from waiting import until

import tenure
from tenure import txn
from tenure.sessions import Session

from .shared import SharedCluster

#: Longer than any test waits, so that the cluster ends no session because of its TTL.
TTL = 3600


@contextmanager
def outage(session: Session) -> Iterator[list[tuple[str, float | None]]]:
    """Let all requests for a session fail. Yields the name of the thread and the timeout of each."""
    requests: list[tuple[str, float | None]] = []

    def fail(*_: object, timeout: float | None = None, **__: object) -> None:
        requests.append((threading.current_thread().name, timeout))
        raise tenure.Unavailable("no quorum", code="no-quorum")

    with mock.patch.object(session._http, "send", fail):
        yield requests


def lose(session: Session) -> None:
    session._until = 0.0


def are_in_background(requests: list[tuple[str, Any]], session: Session) -> bool:
    return all(thread in (f"tenure-{session.id}", f"tenure-{session.id}-end") for thread, _ in requests)


class LostSessions(SharedCluster):
    def test_lost_leaves_a_block_without_a_request_and_the_session_ends_after_the_outage(self) -> None:
        election = self.client.election(self.name)
        leadership = election.campaign("a", ttl=TTL)
        with outage(leadership.session) as requests:
            with self.assertRaises(tenure.Lost), leadership:
                lose(leadership.session)
            until(lambda: len(requests) > 3)
        assert are_in_background(requests, leadership.session)
        until(lambda: election.leader() is None)

    def test_lost_leaves_an_async_block_without_a_request(self) -> None:
        async def lead() -> None:
            async with tenure.AsyncClient() as client:
                leadership = await client.election(self.name).campaign("a", ttl=TTL)
                with outage(leadership.session._session) as requests, self.assertRaises(tenure.Lost):
                    async with leadership:
                        lose(leadership.session._session)
                assert are_in_background(requests, leadership.session._session)
                until(lambda: self.client.election(self.name).leader() is None)

        asyncio.run(lead())

    def test_a_lost_session_ends_although_it_is_never_closed(self) -> None:
        granted = threading.Event()
        with mock.patch.object(Session, "_sleep_and_start_calls", lambda session, _: granted.wait() and lose(session)):
            self.client.election(self.name).campaign("a", ttl=TTL)
            granted.set()
            until(lambda: self.client.election(self.name).leader() is None)

    def test_a_guard_of_a_lost_shared_session_is_released_without_a_request(self) -> None:
        session = self.client.session(TTL)
        guard = self.client.lock(self.name, session=session)
        with outage(session) as requests:
            lose(session)
            guard.release()
        assert are_in_background(requests, session)

    def test_closing_waits_no_longer_than_the_lease(self) -> None:
        self.client._http.timeout = 10 * TTL
        session = self.client.session(TTL)
        with outage(session) as requests:
            session.close()
        timeout = requests[0][1]
        assert timeout is not None and 0 < timeout <= TTL

    def test_the_tries_end_with_the_client(self) -> None:
        session = self.client.session(TTL)
        with outage(session) as requests:
            session.close()
            until(lambda: len(requests) > 3)
            self.client.close()
            until(lambda: all(thread.name != f"tenure-{session.id}-end" for thread in threading.enumerate()))

    def test_a_transaction_can_depend_on_the_session_of_a_member(self) -> None:
        group = self.client.group(self.name)
        with group.join("a", ttl=TTL):
            (member,) = group.members()
            assert self.client.kv.txn(when=[txn.alive(member.session)], then=[txn.put(self.name, "a")])
        assert not self.client.kv.txn(when=[txn.alive(member.session)], then=[txn.put(self.name, "b")])
