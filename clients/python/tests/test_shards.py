"""Sets of shards, with a real cluster."""

from __future__ import annotations

import asyncio
import multiprocessing
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import islice
from unittest import mock

from real_cluster import RealCluster

import tenure


class Shards(RealCluster):
    def test_a_shard_moves_only_when_its_work_has_stopped(self) -> None:
        shards = self.client.shards("eu/ü %2F?", 2)
        watch = shards.watch(timeout=60)
        assert next(watch) == {}
        first = shards.join("first", ttl=60)
        held = list(islice(first, 2))
        assert [holder.fence for holder in next(watch).values()] == [shard.fence for shard in held]
        for refused in (tenure.Shards.join, tenure.Shards.holders):
            self.assertRaises(tenure.Invalid, refused, self.client.shards(shards.name, 3))

        second = shards.join("second", ttl=60)
        self.until(lambda: any(shard.is_revoked for shard in held))
        kept, moving = sorted(held, key=lambda shard: shard.is_revoked)
        with moving:
            assert list(self.client.shard_sets()) == [tenure.ShardSetRow(shards.name, 2, 2, 2, 1)]
            assert not (second.next(0) or moving.wait_lost(0) or kept.wait_revoked(0))
        moved = second.next(60)
        assert moved.number == moving.number and moved.fence > moving.fence

        assert not first.leave(0) and kept.is_revoked and list(first) == []
        assert next(now for now in watch if now[kept.number].is_revoked)[kept.number].value == "first"
        kept.release()
        assert second.next(60).number == kept.number
        self.until(lambda: first.session.valid_for == 0)

        self.client.close()
        assert moved.wait_lost(0) and len(shards.holders()) == 2
        assert len(list(shards.watch(timeout=0.01))) == 1

    def test_a_shard_fences_a_transaction(self) -> None:
        with self.client.shards("fenced", 1).join(ttl=60) as member:
            with member.next(60) as first:
                for shard in (first, tenure.AsyncShard(first)):
                    assert self.client.kv.txn(when=[tenure.txn.held(shard)])
            with member.next(60) as second:
                assert self.client.kv.txn(when=[tenure.txn.held(second)])
                assert not self.client.kv.txn(when=[tenure.txn.held(first)])
            self.assertRaises(TypeError, tenure.txn.held, member)

    def test_work_that_returns_immediately_starts_again_after_a_pause(self) -> None:
        starts = []

        def work(_: tenure.Shard) -> None:
            starts.append(time.monotonic())
            if len(starts) == 3:
                member.leave(0)

        # Every return counts as quick, even on a slow machine.
        patient = mock.patch("tenure.shards._membership.BACKOFF_FIRST", 600)
        with patient, self.client.shards("idle", 1).join(ttl=60) as member:
            member.run(work)
        assert starts[1] - starts[0] >= 1 and starts[2] - starts[1] >= 1

    def test_an_error_of_one_thread_stops_the_others_before_their_shards_move(self) -> None:
        shards, fences, saved = self.client.shards("regions", 4), [], []

        def work(shard: tenure.Shard) -> None:
            if shard.number > 0:
                saved.append(shard.wait_revoked(60) and shards.holders()[shard.number].fence == shard.fence)
                return
            fences.append(shard.fence)
            if len(fences) == 2:
                raise ZeroDivisionError

        with self.assertRaises(ZeroDivisionError), shards.join(ttl=60) as member:
            member.run(work)
        assert fences[0] < fences[1] and saved == [True] * 3 and shards.holders() == {}

        # Shards that the application has not taken move immediately.
        large = self.client.shards("large", 4096)
        with large.join("a", ttl=60), large.join("b", ttl=60):
            assert any(sum(holder.value == "b" for holder in now.values()) == 2048 for now in large.watch(timeout=60))
        # The check value of CRC-32C.
        assert self.client.shards("a", 4093).shard_of("123456789") == 0xE3069283 % 4093

    def test_an_exception_gives_up_a_forgotten_shard_and_waits_for_one_in_its_block(self) -> None:
        shards = self.client.shards("forgotten", 2)
        member = shards.join(ttl=60)
        member.session._ttl = 0.01  # This shortens the wait, but not the session.
        forgotten, saving = islice(member, 2)

        def fail() -> None:
            with member:
                raise ZeroDivisionError

        with ThreadPoolExecutor() as pool, self.assertLogs("tenure") as logs:
            with saving:
                failed = pool.submit(fail)
                self.until(lambda: logs.output)
                assert self.client.kv.txn(when=[tenure.txn.held(saving)]) and not failed.done()
            assert isinstance(failed.exception(60), ZeroDivisionError)
        assert "[0, 1]" in logs.output[0] and "ZeroDivisionError" in logs.output[0]
        # Other code may still use the shard, so it moves only when the session has expired.
        assert forgotten.wait_lost(0) and member.session.valid_for == 0 and forgotten.number in shards.holders()

    def test_an_exception_ends_an_async_block_with_a_forgotten_shard(self) -> None:
        member = self.client.shards("forgotten-async", 1).join(ttl=60)
        member.session._ttl = 0.01

        async def fail() -> None:
            async with tenure.AsyncShardMembership(member) as wrapped:
                async for _ in wrapped:
                    raise ZeroDivisionError

        with self.assertLogs("tenure"), self.assertRaises(ZeroDivisionError):
            asyncio.run(asyncio.wait_for(fail(), 60))

    def test_a_long_leave_warns_and_keeps_waiting(self) -> None:
        member = self.client.shards("slow", 1).join(ttl=60)
        member.session._ttl = 0.01
        with ThreadPoolExecutor() as pool, self.assertLogs("tenure") as logs, member.next(60) as shard:
            left = pool.submit(member.leave)
            self.until(lambda: logs.output)
            assert shard.valid_for > 0 and not left.done()
        assert left.result()

    def test_the_blocking_run_refuses_a_coroutine(self) -> None:
        async def work(_: tenure.Shard) -> None:
            pass

        with self.client.shards("coroutine", 1).join(ttl=60) as member:
            self.assertRaisesRegex(TypeError, "AsyncClient", member.run, work)

    def test_a_loss_is_final_and_a_child_neither_ends_nor_trusts_a_shard(self) -> None:
        shards = self.client.shards("regions", 2)
        member = shards.join(ttl=60)
        told, untold = islice(member, 2)

        def in_the_child() -> None:
            with self.client, member, untold:
                assert told.wait_revoked()
                self.assertRaises(tenure.Lost, member.next)

        child = multiprocessing.get_context("fork").Process(target=in_the_child, daemon=True)
        child.start()
        child.join(60)
        assert child.exitcode == 0 and shards.holders()[untold.number].fence == untold.fence

        with told:
            self.client._http.send("DELETE", f"/v1/sessions/{member.session.id}")
            assert told.wait_revoked(30) and told.wait_lost(0)
        for block in (untold, member):
            with self.assertRaises(tenure.Lost), block:
                pass

        with shards.join(ttl=60) as member, member.next(60) as shard:
            with mock.patch("tenure.sessions.now", lambda: tenure._base.clock.now() + 3600):
                assert shard.is_revoked
            self.assertRaises(tenure.Lost, shard.check)
            self.assertRaises(tenure.Lost, member.run, print)
