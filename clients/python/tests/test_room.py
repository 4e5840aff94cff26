"""The executor in a real cluster that is short of room."""

from __future__ import annotations

from typing import Any
from unittest import mock

from real_cluster import RealCluster

import tenure


class Room(RealCluster):
    def test_an_executor_waits_for_room_and_its_results_give_way(self) -> None:
        def send(method: str, path: str, *args: Any, **kwargs: Any) -> Any:
            if path.endswith(":acknowledge") and not is_reachable:
                refused.append(path)
                raise tenure.Unavailable("no node was reached", code="unreachable")
            return real(method, path, *args, **kwargs)

        real, is_reachable, refused = self.client._http.send, False, []
        patch = mock.patch.object(self.client._http, "send", send)
        patch.start()
        self.addCleanup(patch.stop)
        self.tenure("quota", "64MiB")
        for key in range(67):
            self.client.kv.put(str(key), bytes(1_000_000))
        texts = [f"{number:200000}" for number in range(20)]
        executor = tenure.Executor(client=self.client)
        self.addCleanup(executor.shutdown, wait=False, cancel_futures=True)
        with self.assertLogs("tenure") as logs:
            results = executor.map("tenure.echo", texts, timeout=120)
            self.until(lambda: logs.output)
        self.assertIn("waiting for free space", logs.output[0])
        self.client.kv.delete("0")
        self.until(lambda: refused)
        is_reachable = True
        self.assertTrue(list(results) == texts)
