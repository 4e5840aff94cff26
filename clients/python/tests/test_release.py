"""Callers and workers of earlier releases, together with this release."""

from __future__ import annotations

import os
import pkgutil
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


DECORATED = """
import functools

def in_shop(function):
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))

@tenure.task
@in_shop
def export(table, form="csv", shop="main"):
    return [table, form, shop]

if __name__ == "__main__":
    assert tenure.Client().submit(export, "заказы", shop="north").result() == ["заказы", "csv", "north"]
"""


NAMES = """
import importlib, inspect, pkgutil, tenure

for found in pkgutil.iter_modules(tenure.__path__, "tenure."):
    if not found.ispkg and "._" not in found.name:
        for name, value in vars(importlib.import_module(found.name)).items():
            if getattr(value, "__module__", None) == found.name:
                paths = [name, *(f"{name}.{member}" for member in dir(value) if inspect.isclass(value))]
                print(*(f"{found.name}.{path}" for path in paths if "._" not in f".{path}"))
print(*(f"tenure.{name}" for name in tenure.__all__))
"""


class Release(RealCluster):
    release, commit, program = "0.3.0", "7727d68", JOBS

    def setUp(self) -> None:
        super().setUp()
        archive = subprocess.run(
            ["git", "archive", f"{self.commit}:clients/python/src"], cwd=TESTS.parents[2], capture_output=True
        )
        if archive.returncode != 0:
            self.skipTest(f"this clone lacks the commit of release {self.release}")
        (self.folder / "old").mkdir()
        subprocess.run(["tar", "-x"], input=archive.stdout, cwd=self.folder / "old", check=True)
        (self.folder / "calls.py").write_text(self.program)
        self.old = {**os.environ, "PYTHONPATH": str(self.folder / "old")}

    def test_an_old_worker_serves_a_new_caller(self) -> None:
        self.python("-m", "tenure", "worker", "calls", env=self.old)
        assert self.python("calls.py").wait(60) == 0, self.said()

    def test_a_new_worker_serves_an_old_caller(self) -> None:
        self.python("-m", "tenure", "worker", "calls", "--processes", "2")
        assert self.python("calls.py", env=self.old).wait(60) == 0, self.said()


class LastRelease(Release):
    release, commit, program = "0.7.0", "73080524", JOBS + DECORATED

    def test_the_public_modules_keep_the_names_that_they_defined(self) -> None:
        assert self.python("-c", NAMES, env=self.old).wait(60) == 0, self.said()
        for name in self.said().split():
            pkgutil.resolve_name(name)
