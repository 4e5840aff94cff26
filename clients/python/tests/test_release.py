"""Callers and workers of release 0.3.0 beside those of this one."""

from __future__ import annotations

import os
import subprocess

from real_cluster import TESTS, RealCluster

JOBS = """
import tenure

@tenure.task
def none():
    return 1

@tenure.task
def one(value=5):
    return value

@tenure.task(name="math.two")
async def two(left, right=None):
    return [left, right]

if __name__ == "__main__":
    with tenure.Executor() as ex:
        assert ex.submit(none).result() == 1
        assert ex.submit(one).result() == 5
        for value in (None, [], [1], [1, 2], {"a": [None]}, "text"):
            assert ex.submit(one, value).result() == value
            assert ex.submit(two, value).result() == [value, None]
            assert ex.submit(two, right=value, left=1).result() == [1, value]
            assert ex.submit("math.two", value, 2).result() == [value, 2]
"""


class Release(RealCluster):
    def setUp(self) -> None:
        super().setUp()
        archive = subprocess.run(
            ["git", "archive", "7727d68:clients/python/src"], cwd=TESTS.parents[2], capture_output=True
        )
        if archive.returncode != 0:
            self.skipTest("this clone lacks the commit of release 0.3.0")
        (self.folder / "old").mkdir()
        subprocess.run(["tar", "-x"], input=archive.stdout, cwd=self.folder / "old", check=True)
        (self.folder / "calls.py").write_text(JOBS)
        self.old = {**os.environ, "PYTHONPATH": str(self.folder / "old")}

    def test_an_old_worker_serves_a_new_caller(self) -> None:
        self.python("-m", "tenure", "worker", "calls", env=self.old)
        assert self.python("calls.py").wait(60) == 0, self.said()

    def test_a_new_worker_serves_an_old_caller(self) -> None:
        self.python("-m", "tenure", "worker", "calls", "--processes", "2")
        assert self.python("calls.py", env=self.old).wait(60) == 0, self.said()
