"""Objects that are dropped without being closed."""

from __future__ import annotations

import asyncio
import gc
import threading
import warnings

from test_cluster import Cluster, double

import tenure


class Dropped(Cluster):
    def test_threads_and_sockets_end_without_the_garbage_collector_and_no_task_is_lost(self) -> None:
        cluster, _ = self.start()
        gc.disable()
        self.addCleanup(gc.enable)

        def finish() -> None:
            self.until(lambda: len(cluster.tasks) == 3)
            with cluster.changed:
                for task in cluster.tasks.values():
                    task.update(state="done", output="2", output_encoding="utf-8")
                cluster.changed.notify_all()

        async def use() -> None:
            future = tenure.Executor(client=tenure.Client(cluster.nodes)).submit(double, 1)
            task = tenure.Client(cluster.nodes).submit(double, 1)
            awaited = await tenure.AsyncClient(tenure.Client(cluster.nodes)).submit(double, 1)
            finish()
            assert future.result(20) == task.result(20) == await awaited == 2

        before = set(threading.enumerate())
        with warnings.catch_warnings(record=True) as warned:
            warnings.simplefilter("always", ResourceWarning)
            asyncio.run(use())
            # The imitation has a thread for each open connection.
            self.until(lambda: set(threading.enumerate()) <= before)
        assert not warned, [f"{it.filename}:{it.lineno}: {it.message!r}" for it in warned]
