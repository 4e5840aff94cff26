"""The history of ended tasks."""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta, timezone

from real_cluster import RealCluster, shell
from test_cluster import Cluster

import tenure


class History(RealCluster):
    def test_the_failure_of_a_schedule_is_found(self) -> None:
        self.client.submit(shell("true")).result(60)
        self.client.schedule("a/b", shell("echo no disk >&2; exit 3"), every=3600, retries=0)
        task = self.client.schedules.run("a/b")
        self.until(lambda: len(self.client.history().tasks) == 2)
        [run] = self.client.history(schedule="a/b", state=["failed", "lost"], since=timedelta(hours=1)).tasks
        assert (run.id, run.state, run.exit_code) == (task.id, "failed", 3)
        assert "no disk" in run.error and run.duration is not None
        assert self.client.history(command="no disk", roots=True).tasks == (run,) and run.has_children is False
        assert not self.client.history(until=run.ended - timedelta(hours=1)).tasks

        async def main() -> tenure.History:
            async with tenure.AsyncClient(self.client) as client:
                return await client.history(limit=1)

        last = asyncio.run(main())
        assert last.tasks == (run,) and last.has_more

    def test_a_key_finds_its_work(self) -> None:
        task = self.client.submit(shell("true"), key="order 17")
        task.result(60)
        assert self.client.find_work("order 17").id == task.id and self.client.find_work("order") is None
        self.until(lambda: [past.key for past in self.client.history(key="order 17").tasks] == ["order 17"])


class Pages(Cluster):
    def test_the_search_for_a_key_goes_on_until_the_node_has_finished(self) -> None:
        cluster, client = self.start()
        answers = [{"id": None, "next": 7}, {"id": "t1", "next": None}]
        cluster.fault = lambda method, path: (200, answers["after=7" in path])
        assert client.find_work("order").id == "t1"

    def test_a_search_goes_on_after_an_empty_page_and_names_each_gap_once(self) -> None:
        cluster, client = self.start()
        gap = {"cause": "removed", "text": "removed", "until": "2026-01-02T03:04:05.6Z"}
        pages = [{"tasks": [], "gaps": [gap], "next": "7"}, {"tasks": [{"id": "t1"}], "gaps": [gap]}]
        cluster.fault = lambda method, path: (200, pages["after=7" in path])
        found = client.history(job="a b")
        until = datetime(2026, 1, 2, 3, 4, 5, 600_000, timezone.utc)
        assert found.gaps == (tenure.HistoryGap("removed", "removed", None, until),)
        assert [task.id for task in found.tasks] == ["t1"] and not found.has_more
        self.assertRaisesRegex(TypeError, "`jop` is not an option", client.history, jop="a")
