"""Results that come with a warning."""

from __future__ import annotations

import asyncio

from test_cluster import Cluster

import tenure


class Warnings(Cluster):
    def test_each_way_to_take_a_result_logs_its_warning_as_text(self) -> None:
        cluster, client = self.start()

        async def awaited() -> object:
            return await client.task("t1")

        with self.assertLogs("tenure") as logs, tenure.Executor(client=client) as executor:
            futures = [executor.submit("command") for _ in range(2)]
            self.until(lambda: len(cluster.tasks) == 2)
            with cluster.changed:
                cluster.tasks["t1"].update(state="done", warning="cut %s\n\x1b[2J")
                cluster.tasks["t2"].update(state="done", output="2")
                cluster.changed.notify_all()
            assert [future.result(20) for future in futures] == [None, 2]
            assert client.result("t1") is None and asyncio.run(awaited()) is None
        assert logs.output == [r"WARNING:tenure:t1: cut %s\n\x1b[2J"] * 3
