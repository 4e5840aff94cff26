"""The primitives of the asynchronous client."""

from __future__ import annotations

import asyncio
import functools
import threading
from unittest import mock

from waiting import LONG, until

import tenure
from tenure import txn

from .shared import SharedCluster


def with_client(test):
    async def run(self):
        async with tenure.AsyncClient() as client:
            await asyncio.wait_for(test(self, client), LONG)

    return functools.wraps(test)(lambda self: asyncio.run(run(self)))


class Primitives(SharedCluster):
    @with_client
    async def test_a_revision_of_none_does_not_lift_the_condition(self, client):
        await client.kv.put(self.name, "first", revision=None, absent=True)
        with self.assertRaisesRegex(TypeError, "would check nothing"):
            await client.kv.put(self.name, "second", revision=None)
        with self.assertRaisesRegex(TypeError, "would check nothing"):
            await client.kv.delete(self.name, revision=None)
        with self.assertRaises(tenure.Conflict):
            await client.kv.put(self.name, "second", revision=0)
        assert (await client.kv.get(self.name)).text == "first"
        assert await client.kv.delete(self.name)
        await client.kv.put(self.name, "third", revision=0)

    @with_client
    async def test_a_group_an_election_and_keys_share_a_session(self, client):
        group, election = client.group(self.name), client.election(self.name)
        changes, leaders = group.watch(), election.watch()
        async with client.session(LONG) as session:
            member = await group.join("a", session=session)
            leadership = await election.campaign("a", session=session)
            await member.set("b")
            await leadership.proclaim("c")
            await client.kv.put(self.name, "d", session=session)
            assert (await changes.__anext__()).joined == await group.members()
            assert (await leaders.__anext__()).text == await client.leader(self.name) == "c"
            assert await client.kv.txn(when=[txn.held(leadership), txn.equals(self.name, "d")])
            keys = client.kv.watch(self.name, snapshot=True)
            assert (await keys.__anext__()).value == b"d"
        assert [one.text for one in (await changes.__anext__()).left] == ["b"]
        assert await leaders.__anext__() is None and (await keys.__anext__()).value is None
        assert await member.wait_lost() and await session.wait_lost() and not await client.kv.list(self.name)

    @with_client
    async def test_more_parties_than_threads_of_a_pool_pass_a_barrier(self, client):
        async def party(session):
            passed = await client.barrier(self.name, 70).wait(session=session)
            await passed.release()
            return passed.is_leader

        async with client.session(LONG) as session:
            assert sum(await asyncio.gather(*(party(session) for _ in range(70)))) == 1
        await (await client.barrier(self.name, 1).wait()).leave()

    @with_client
    async def test_a_semaphore_limits_coroutines(self, client):
        inside, counts = set(), []

        async def work(number):
            async with client.semaphore(self.name, 2).acquire(ttl=LONG):
                inside.add(number)
                await client.counter(self.name).add()
                counts.append(len(inside))
                inside.remove(number)

        await asyncio.gather(*map(work, range(8)))
        assert max(counts) <= 2 and await client.counter(self.name).value() == 8

    @with_client
    async def test_a_cancelled_wait_withdraws_its_claim(self, client):
        queue = client.queue(self.name)
        for session in (None, await client.session(LONG)):
            waiting = asyncio.ensure_future(queue.pop(ttl=LONG, session=session))
            await asyncio.to_thread(self.until_waiting, "queues", 1)
            waiting.cancel()
            await asyncio.to_thread(self.until_waiting, "queues", 0)
        await queue.push("a")
        async with queue.pop(session=session) as item:
            assert item.text == "a"
        assert await queue.waiting_items() == 0

    @with_client
    async def test_a_grant_for_a_cancelled_wait_is_released(self, client):
        lock, granted, cancelled = client._client.lock, threading.Event(), threading.Event()

        def slow(*args, **options):
            guard = lock(*args, **options)
            granted.set()
            cancelled.wait(LONG)
            return guard

        with mock.patch.object(client._client, "lock", slow):
            waiting = asyncio.ensure_future(client.lock(self.name, ttl=600))
        await asyncio.to_thread(granted.wait, LONG)
        waiting.cancel()
        await asyncio.wait([waiting])
        cancelled.set()
        await client.lock(self.name, wait=None)

    @with_client
    async def test_a_cancelled_watch_ends_its_thread(self, client):
        changes = client.group(self.name).watch()
        await changes.__anext__()
        with self.assertRaises(asyncio.TimeoutError):
            await asyncio.wait_for(changes.__anext__(), 0.05)
        await asyncio.to_thread(until, lambda: all(one.name != "tenure-wait" for one in threading.enumerate()))

    @with_client
    async def test_work_is_cancelled_when_its_claim_ends(self, client):
        async with client.elect(self.name, ttl=600) as leadership:
            assert await leadership.run(asyncio.sleep(0, "done")) == "done"
            work = asyncio.ensure_future(asyncio.Event().wait())
            running = asyncio.ensure_future(leadership.run(work))
            await asyncio.to_thread(self.kill, leadership.session)
            with self.assertRaises(tenure.Lost):
                await running
            assert work.cancelled()
            never = mock.AsyncMock()
            with self.assertRaises(tenure.Lost):
                await leadership.run(never())
            never.assert_not_awaited()

    @with_client
    async def test_work_is_cancelled_when_its_session_is_not_renewed(self, client):
        session = await client.session(600)
        session._session._until = tenure.sessions.now() + 0.1
        with self.assertRaises(tenure.Lost):
            await session.run(asyncio.Event().wait())

    @with_client
    async def test_work_that_ends_its_own_guard_runs_to_its_end(self, client):
        async def work(held, end):
            await end()
            # A second run notices the end no earlier than the run of this work.
            with self.assertRaises(tenure.Lost):
                await held.run(asyncio.Event().wait())
            await client.kv.get(self.name)
            return "finished"

        queue = client.queue(self.name)
        for session in (None, await client.session(LONG)):
            options = {"ttl": LONG, "session": session}
            for start in (lambda work: work, asyncio.ensure_future, lambda work: asyncio.wait_for(work, LONG)):
                await queue.push("a")
                async with queue.pop(**options) as item:
                    assert await item.run(start(work(item, item.done))) == "finished"
            async with client.lock(self.name, **options) as lock:
                assert await lock.run(work(lock, lock.release)) == "finished"
            passed = await client.barrier(self.name, 1).wait(**options)
            assert await passed.run(work(passed, passed.leave)) == "finished"
        assert await session.run(work(session, session.close)) == "finished"
        assert await queue.waiting_items() == 0

    @with_client
    async def test_work_is_cancelled_when_other_code_releases_its_guard(self, client):
        lock, inner = await client.lock(self.name, ttl=LONG), await client.lock(f"{self.name}-inner", ttl=LONG)

        async def work():
            await inner.release()
            await asyncio.Event().wait()

        running = asyncio.ensure_future(lock.run(work()))
        await inner.wait_lost()
        await lock.release()
        with self.assertRaises(tenure.Lost):
            await running

    @with_client
    async def test_work_that_releases_its_own_shard_runs_to_its_end(self, client):
        finished = []

        async def work(shard):
            shard.release()
            await member.leave(0)
            finished.append(shard.number)

        async with client.shards(self.name, 1).join(ttl=LONG) as member:
            await member.run(work)
        assert 0 in finished

    @with_client
    async def test_a_once_runs_once(self, client):
        once, work = client.once(self.name), mock.AsyncMock(return_value=7)
        assert await asyncio.gather(*(once.run(work, ttl=LONG) for _ in range(3))) == [7, 7, 7]
        assert work.await_count == 1 and await once.outcome() == 7 and await once.forget()

    @with_client
    async def test_shards_move_when_their_work_has_returned(self, client):
        shards, held = client.shards(self.name, 4), set()

        async def work(shard):
            assert shard.number not in held
            held.add(shard.number)
            await shard.wait_revoked()
            held.remove(shard.number)

        async def until_held_by(values):
            async for holders in shards.watch():
                if sorted(holder.value for holder in holders.values()) == list(values):
                    return await asyncio.to_thread(until, lambda: len(held) == 4)
            return None

        async with shards.join("a", ttl=LONG) as first, shards.join("b", ttl=LONG) as second:
            runs = [asyncio.ensure_future(member.run(work)) for member in (first, second)]
            await until_held_by("aabb")
            await first.leave()
            await runs[0]
            await until_held_by("bbbb")
            runs[1].cancel()
            await asyncio.wait(runs)
        assert await shards.holders() == {}

    @with_client
    async def test_an_error_ends_the_work_of_all_shards(self, client):
        async def work(shard):
            if shard.number == 1:
                raise KeyError
            await shard.wait_revoked()

        async with client.shards(self.name, 2).join(ttl=LONG) as member:
            with self.assertRaises(KeyError):
                await member.run(work)
