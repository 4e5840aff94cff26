"""The estimate of a job's size, which copies a part of the cluster's accounting."""

from __future__ import annotations

import json
from typing import Any

from real_cluster import RealCluster

from tenure.batch._uploads import PACKED_MAX, SUMMARY_MAX

TASKS = 100

#: Bytes by which the estimate is more generous for a task that is large or has limits.
MARGIN = 192

#: Bytes per task that depend on the encoding of numbers and names.
TOLERANCE = 20


class Estimate(RealCluster):
    def test_the_reserve_of_a_job_grows_as_its_tasks_do(self) -> None:
        for limit in "abcd":
            self.tenure("limit", "set", limit, "--at-once", "1")
        usual = self.surplus(10)
        assert usual > 0
        for size, limits, margin in (
            (SUMMARY_MAX, [], 0),
            (PACKED_MAX, [], 0),
            (PACKED_MAX + 1, [], MARGIN),
            (10, ["a"], MARGIN),
            (10, ["a", "b", "c", "d"], MARGIN),
        ):
            with self.subTest(size=size, limits=limits):
                self.assertAlmostEqual(self.surplus(size, limits=limits) - usual, margin, delta=TOLERANCE)

    def surplus(self, size: int, **options: Any) -> float:
        """Return the bytes per task that a job reserves but does not use. Each payload has ``size`` bytes."""
        job = self.client.job(f"job {len(list(self.client.jobs()))}")
        job.add("idle", ["x" * (size - len('""'))] * TASKS, total=TASKS, **options)
        reserved = self.taken()
        job.close()
        return (reserved - self.taken()) / TASKS

    def taken(self) -> int:
        return int(json.loads(self.tenure("quota", "-o", "json"))["taken_bytes"])
