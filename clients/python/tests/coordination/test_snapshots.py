"""Snapshots of several pages, and the ends of transactions in a watch."""

from __future__ import annotations

import asyncio
import pickle
from itertools import islice

from waiting import LONG

import tenure
from tenure import Change, Resync, SnapshotEnd, txn

from .shared import SharedCluster
from .test_watches import before_requests

#: The number of large values that fill more than one page.
FILLERS = 24


class Snapshots(SharedCluster):
    def open(self, **options):
        """Return a watch that has read its first page, which has the keys `a` and `b`, but not `z`."""
        self.fill()
        return self.client.kv.watch(f"{self.name}/", snapshot=True, **{"markers": True, "timeout": LONG, **options})

    def fill(self):
        for number in range(FILLERS):
            self.client.kv.put(f"{self.name}/m{number}", b"x" * 60_000)
        self.write("0", "abz")

    def write(self, value, names):
        self.client.kv.txn(then=[txn.put(f"{self.name}/{name}", value) for name in names])
        return self.client.kv.get(f"{self.name}/{names[0]}").revision

    def brief(self, events, count):
        """Return the first events, except for the large values, with each change as its name, value and `more`."""
        small = (event for event in events if "/m" not in getattr(event, "key", ""))
        return [(it.key[-1], it.value, it.more) if isinstance(it, Change) else it for it in islice(small, count)]

    def test_a_snapshot_ends_at_the_revision_of_its_last_page(self):
        events = self.open()
        self.client.kv.delete(f"{self.name}/b")
        self.write("1", "az")
        end = self.write("2", "az")
        assert self.brief(events, 3) == [("a", b"0", True), ("b", b"0", True), ("z", b"2", True)]
        self.write("3", "az")
        *lacking, marker = self.brief(events, 4)
        assert lacking == [("b", None, True), ("a", b"1", True), ("a", b"2", True)]
        assert isinstance(marker, SnapshotEnd) and marker.revision >= end
        assert self.brief(events, 2) == [("a", b"3", True), ("z", b"3", False)]

    def test_an_async_snapshot_catches_up_too(self):
        async def main():
            kv = tenure.AsyncClient(self.client).kv
            events = await kv.watch(f"{self.name}/", snapshot=True, markers=True, timeout=0)
            self.write("1", "az")
            return [event async for event in events]

        self.fill()
        *_, last, marker = self.brief(asyncio.run(main()), 9)
        assert last == ("a", b"1", True) and isinstance(marker, SnapshotEnd)

    def test_a_snapshot_ends_if_only_other_keys_have_changed(self):
        events = self.open(timeout=0)
        revision = self.client.kv.put(f"other/{self.name}", "new")
        assert self.brief(events, 9)[3].revision >= revision

    def test_a_gap_before_the_marker_starts_a_new_snapshot(self):
        events, gaps = self.open(), [tenure.TenureError("too old", code="compacted")]
        self.write("1", "az")

        def fail(path, _):
            if "&from=" in path and gaps:
                raise gaps.pop()

        with before_requests(self.client, fail):
            assert self.brief(events, 5)[3:] == [Resync(), ("a", b"1", True)]

    def test_only_the_last_change_of_a_transaction_has_no_more(self):
        events = self.client.kv.watch(f"{self.name}/", timeout=LONG)
        self.write("1", "abc")
        self.write("2", "a")
        assert [change.more for change in islice(events, 4)] == [True, True, False, False]

    def test_more_is_not_part_of_the_value_of_a_change(self):
        change, old = Change("a", 1, b"", more=True), Change("a", 1, b"")
        del vars(old)["more"]
        loaded = pickle.loads(pickle.dumps(old))
        assert (loaded, hash(loaded), repr(loaded)) == (change, hash(change), repr(change)) and not loaded.more
