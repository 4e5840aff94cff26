"""Watches of keys: their beginning, markers, gaps, outages and end."""

from __future__ import annotations

import asyncio
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from waiting import LONG, until

import tenure
from tenure import Change, Resync, SnapshotEnd

from .shared import SharedCluster


def before_requests(client, hook):
    """Call ``hook`` with the path and the options of each request of a client, which it may change."""
    send = client._http.send

    def hooked(method, path, *args, **options):
        hook(path, options)
        return send(method, path, *args, **options)

    return mock.patch.object(client._http, "send", hooked)


class Watches(SharedCluster):
    def own_client(self):
        client = tenure.Client(self.client.nodes, timeout=LONG)
        self.addCleanup(client.close)
        return client

    def test_a_watch_begins_when_it_is_opened(self):
        changes = self.client.kv.watch(self.name, timeout=LONG)
        revision = self.client.kv.put(self.name, "new")
        assert next(changes) == Change(self.name, revision, b"new")

    def test_a_snapshot_has_an_end_even_if_it_is_empty(self):
        changes = self.client.kv.watch(self.name, snapshot=True, markers=True, timeout=LONG)
        revision = self.client.kv.put(self.name, "new")
        end = next(changes)
        assert isinstance(end, SnapshotEnd) and end.revision < revision
        assert next(changes).revision == revision

    def test_a_revision_that_the_cluster_has_not_reached_is_a_gap(self):
        kv = self.client.kv
        revision = kv.put(self.name, "kept")
        with self.assertRaises(tenure.TenureError) as raised:
            next(kv.watch(self.name, after=2**50, timeout=LONG))
        assert raised.exception.code == "compacted" and "markers=True" in raised.exception.hint
        changes = kv.watch(self.name, after=2**50, snapshot=True, markers=True, timeout=LONG)
        assert [next(changes), next(changes)] == [Resync(), Change(self.name, revision, b"kept")]
        assert isinstance(next(changes), SnapshotEnd)
        kv.delete(self.name)
        assert next(changes).value is None

    def test_a_revision_of_another_cluster_is_a_gap(self):
        client, ids = self.own_client(), ["another"]

        def replace_id(_, options):
            if ids and options.get("headers"):
                options["headers"] = dict.fromkeys(options["headers"], ids.pop())

        changes = client.kv.watch(self.name, markers=True, timeout=LONG)
        with before_requests(client, replace_id):
            assert next(changes) == Resync()
            self.client.kv.put(self.name, "later")
            assert next(changes).value == b"later"

    def test_watches_wait_through_an_outage_and_raise_at_their_timeout(self):
        client, failures = self.own_client(), []

        def fail(*_):
            if failures:
                raise failures.pop()

        keys, members = client.kv.watch(self.name), client.group(self.name).watch()
        hasty = client.kv.watch(self.name, timeout=0)
        next(members)
        self.client.kv.put(self.name, "new")
        outage = [tenure.Unavailable("no master", code="no-quorum")] * 3
        with self.client.group(self.name).join(ttl=LONG), before_requests(client, fail), self.assertLogs("tenure"):
            failures += outage
            assert next(keys).value == b"new"
            failures += outage
            assert len(next(members).joined) == 1
            failures += outage
            self.assertRaises(tenure.Unavailable, next, hasty)

    def test_closing_the_client_ends_its_watches(self):
        client, polls = self.own_client(), set()
        watches = [client.kv.watch(self.name), client.group(self.name).watch(), client.election(self.name).watch()]
        watches.append(client.shards(self.name, 4).watch())

        def note(path, _):
            if "wait=" in path:
                polls.add(path.partition("?")[0])

        with before_requests(client, note), ThreadPoolExecutor(4) as threads:
            results = [threads.submit(list, watch) for watch in watches]
            until(lambda: len(polls) == 4)
            client.close()
            assert [len(result.result(LONG)) for result in results] == [0, 1, 1, 1]

    def test_an_exception_of_a_signal_handler_is_raised_and_does_not_end_a_watch(self):
        client, errors, signals = self.own_client(), [], []
        keys, members = client.kv.watch(self.name), client.group(self.name).watch()
        next(members)

        def fail(*_):
            raise errors.pop()

        def interrupt(path, _):
            if "wait=" in path and signals:
                signal.pthread_kill(threading.main_thread().ident, signals.pop())

        self.addCleanup(signal.signal, signal.SIGUSR1, signal.signal(signal.SIGUSR1, fail))
        with before_requests(client, interrupt):
            for watch, error in ((keys, KeyboardInterrupt), (members, TimeoutError)):
                errors.append(error)
                signals.append(signal.SIGUSR1)
                self.assertRaises(error, next, watch)
        self.client.kv.put(self.name, "new")
        with self.client.group(self.name).join(ttl=LONG):
            assert next(keys).value == b"new" and len(next(members).joined) == 1

    def test_another_thread_closes_a_watch(self):
        client, is_polling = self.own_client(), threading.Event()
        watch = client.kv.watch(self.name, timeout=2 * LONG)
        with before_requests(client, lambda *_: is_polling.set()):
            result = self.threads.submit(list, watch)
            assert is_polling.wait(LONG)
            watch.close()
            assert result.result(LONG) == []

    def test_a_failed_watch_does_not_look_like_one_that_has_ended(self):
        client = self.own_client()
        watch = client.kv.watch(self.name)

        def fail(*_):
            raise tenure.TenureError("refused", code="forbidden")

        async def main():
            unopened = tenure.AsyncClient(client).kv.watch(self.name)
            for _ in range(2):
                self.assertRaises(tenure.TenureError, next, watch)
                with self.assertRaises(tenure.TenureError):
                    await unopened.__anext__()

        with before_requests(client, fail):
            asyncio.run(main())

    def test_an_async_watch_begins_before_later_requests_of_its_client(self):
        client, may_open, order = self.own_client(), threading.Event(), []

        def delay_opening(path, _):
            if "wait=0ms" in path:
                assert may_open.wait(LONG)
            order.append(path)

        async def main():
            kv = tenure.AsyncClient(client).kv
            changes = kv.watch(self.name, timeout=LONG)
            put = asyncio.ensure_future(kv.put(self.name, "new"))
            await asyncio.wait([put], timeout=0.1)
            may_open.set()
            assert await put == (await changes.__anext__()).revision

        with before_requests(client, delay_opening):
            asyncio.run(main())
        assert "wait=0ms" in order[0]

    def test_an_async_watch_begins_before_its_client_closes_a_session(self):
        client, may_open = self.own_client(), threading.Event()

        async def main():
            own = tenure.AsyncClient(client)
            session = await own.session(LONG)
            await own.kv.put(self.name, "ephemeral", session=session)
            changes = own.kv.watch(self.name, timeout=LONG)
            close = asyncio.ensure_future(session.close())
            await asyncio.wait([close], timeout=0.3)
            may_open.set()
            await close
            assert (await changes.__anext__()).value is None

        with before_requests(client, lambda path, _: "wait=0ms" in path and may_open.wait(LONG)):
            asyncio.run(main())

    def test_a_watch_of_a_group_notices_other_members_at_the_same_revision(self):
        client = self.own_client()
        group = client.group(self.name)
        with group.join("new"):
            # This is what the client has read from the cluster before it was rebuilt.
            known = group._primitive.read()
            known["holders"][0]["value"] = "old"
            with mock.patch.object(type(group._primitive), "read", return_value=known):
                lists = group.watch(timeout=LONG)
                assert [member.text for member in next(lists).members] == ["old"]
            assert [member.text for member in next(lists).members] == ["new"]

    def test_an_async_watch_outlasts_cancelled_waits(self):
        async def main():
            client = tenure.AsyncClient(self.client)
            keys, members = await client.kv.watch(self.name), client.group(self.name).watch()
            await members.__anext__()
            for watch in (keys, members, keys):
                with self.assertRaises(asyncio.TimeoutError):
                    await asyncio.wait_for(watch.__anext__(), 0.01)
            self.client.kv.put(self.name, "new")
            with self.client.group(self.name).join(ttl=LONG):
                assert (await keys.__anext__()).value == b"new"
                assert len((await members.__anext__()).joined) == 1
            await keys.aclose()
            assert [change async for change in keys] == []

        asyncio.run(main())

    def test_a_value_is_a_string_or_bytes(self):
        kv = self.client.kv
        for value in (0, 5, False, None, []):
            self.assertRaisesRegex(TypeError, "string or bytes", kv.put, self.name, value)
        assert kv.get(self.name) is None
        for value, stored in ((bytearray(b"a"), b"a"), (memoryview(b"b"), b"b"), ({}, b"{}")):
            kv.put(self.name, value)
            assert kv.get(self.name).value == stored
