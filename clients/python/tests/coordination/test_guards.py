"""Guards that are entered again, shared or dropped."""

from __future__ import annotations

import asyncio
import os
import threading
from datetime import timedelta
from unittest import mock

from waiting import LONG, until

import tenure

from .shared import SharedCluster
from .test_async import with_client


class Guards(SharedCluster):
    def holders(self, kinds="locks"):
        return [holder["fence"] for holder in self.send("GET", f"/v1/{kinds}/{self.name}")["holders"]]

    def test_every_block_of_a_reused_lock_holds_it(self):
        for session in (None, self.client.session(timedelta(seconds=LONG))):
            lock, fences = self.client.lock(self.name, ttl=LONG, session=session), []
            for _ in range(3):
                with lock:
                    assert self.holders() == [lock.fence] and not lock.wait_lost(0)
                    fences.append(lock.fence)
                assert self.holders() == []
            assert fences == sorted(set(fences))
            with self.client.lock(self.name, ttl=LONG), self.assertRaises(tenure.Held), lock:
                self.fail("the block ran without the lock")

    def test_threads_that_share_a_lock_take_turns(self):
        lock, inside = self.client.lock(self.name, wait=timedelta(seconds=LONG), ttl=LONG), threading.Lock()

        def work(_):
            with lock:
                assert inside.acquire(blocking=False)
                assert self.holders() == [lock.fence]
                inside.release()
                return lock.fence

        assert len(set(self.threads.map(work, range(20)))) == 20

    def test_a_guard_in_use_is_not_entered_a_second_time(self):
        with self.client.lock(self.name, ttl=LONG) as lock:
            self.assertRaises(RuntimeError, lock.__enter__)
            self.assertRaises(tenure.Held, self.threads.submit(lock.__enter__).result)
            assert self.holders() == [lock.fence]
        with self.client.semaphore(self.name, 2).acquire(ttl=LONG) as permit:
            self.assertRaises(RuntimeError, self.threads.submit(permit.__enter__).result)

    def test_closing_the_client_ends_the_wait_for_a_turn(self):
        lock = self.client.lock(self.name, wait=2 * LONG, ttl=LONG).__enter__()
        waiter = self.threads.submit(lock.__enter__)
        until(lambda: self.client._http._connections.get().watches)
        self.client.close()
        self.assertRaises(tenure.Lost, waiter.result, LONG)

    def test_a_membership_is_entered_again_with_its_latest_value(self):
        group = self.client.group(self.name)
        with group.join("first", ttl=LONG) as member:
            member.set(b"\xff")
        for _ in range(2):
            with member:
                assert [holder.value for holder in group.members()] == [b"\xff"]

    def test_a_release_is_repeated_after_an_outage(self):
        lock = self.client.lock(self.name, ttl=2 * LONG)
        send, failures = lock._http.send, [tenure.Unavailable("no master", code="no-quorum")] * 2

        def failing(method, *args, **options):
            if method == "DELETE" and failures:
                raise failures.pop()
            return send(method, *args, **options)

        with mock.patch.object(lock._http, "send", failing):
            lock.release()
            until(lambda: not self.holders())
        assert not failures

    def test_an_item_and_a_pass_are_used_once(self):
        self.client.queue(self.name).push("a")
        for guard in (self.client.queue(self.name).pop(ttl=LONG), self.client.barrier(self.name, 1).wait(ttl=LONG)):
            with guard:
                pass
            self.assertRaises(RuntimeError, guard.__enter__)

    def test_a_guard_that_is_known_to_be_lost_runs_no_block(self):
        lock = self.client.lock(self.name, ttl=LONG)
        self.kill(lock.session)
        assert lock.wait_lost(LONG)
        self.assertRaises(tenure.Lost, lock.__enter__)
        with lock:
            assert self.holders() == [lock.fence]

    def test_a_forked_child_acquires_the_lock_for_itself(self):
        with self.client.lock(self.name, ttl=LONG) as lock:
            if (child := os.fork()) == 0:
                try:
                    lock.__enter__()
                except tenure.Held:
                    os._exit(0)
                finally:
                    os._exit(1)
            assert os.waitpid(child, 0)[1] == 0

    def test_a_dropped_pass_is_released(self):
        barrier, session = self.client.barrier(self.name, 1), self.client.session(LONG)
        own = barrier.wait(ttl=LONG).session.id
        barrier.wait(session=session)
        until(lambda: not self.holders("barriers") and all(own not in one.name for one in threading.enumerate()))
        assert session.valid_for > 0

    @with_client
    async def test_tasks_that_share_a_request_for_a_lock_take_turns(self, client):
        lock = client.lock(self.name, wait=LONG, ttl=LONG)

        async def work():
            async with lock as own:
                await asyncio.sleep(0)
                assert self.holders() == [own.fence]

        await asyncio.gather(*(work() for _ in range(4)))
        assert self.holders() == []

    @with_client
    async def test_a_second_block_of_a_request_is_rejected_and_holds_nothing(self, client):
        queue, permit = client.queue(self.name), client.semaphore(self.name, 4).acquire(ttl=LONG)
        async with permit as own:
            with self.assertRaises(RuntimeError):
                await permit.__aenter__()
            assert self.holders("semaphores") == [own.fence]
        await queue.push("first")
        await queue.push("second")
        item = queue.pop(ttl=LONG)
        async with item:
            with self.assertRaises(RuntimeError):
                await item.__aenter__()
        async with item as unfinished:
            assert unfinished.text == "second"

    @with_client
    async def test_an_awaited_guard_is_acquired_again(self, client):
        lock = await client.lock(self.name, ttl=LONG)
        for _ in range(2):
            async with lock:
                with self.assertRaises(RuntimeError):
                    await lock.__aenter__()
                assert self.holders() == [lock.fence] and lock.session.valid_for
        assert self.holders() == []

    @with_client
    async def test_a_nested_block_of_a_lock_does_not_wait_for_itself(self, client):
        lock = client.lock(self.name, wait=None, ttl=LONG)
        async with lock as own:
            with self.assertRaises(RuntimeError):
                await lock.__aenter__()
            assert self.holders() == [own.fence]

    @with_client
    async def test_work_under_a_guard_does_not_wait_for_its_own_lock(self, client):
        lock = client.lock(self.name, wait=None, ttl=LONG)

        async def enter():
            async with lock as own:
                return own.fence

        async def start():
            return asyncio.ensure_future(enter())

        async with lock as own:
            for run in (own.run, lambda work: asyncio.ensure_future(own.run(work)), own.session.run):
                with self.assertRaises(RuntimeError):
                    await run(enter())
            independent = await own.run(start())
        assert await independent > own.fence
