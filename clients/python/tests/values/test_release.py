"""Annotated values between this package and release 0.9.0."""

import os
import subprocess

from real_cluster import TESTS, RealCluster

CALLS = """
import enum, warnings
from typing import Optional, Union

import pydantic, tenure

class Site(pydantic.BaseModel):
    url: pydantic.HttpUrl
    title: str = ""

@tenure.task
def counts(value: dict[int, int]) -> dict[int, int]:
    return value

@tenure.task
def either(value: Union[list[int], tuple[int, int]], other: Optional[int] = None):
    return repr(value)

@tenure.task
def only(value: Union[list[int], tuple[int, int]]):
    return repr(value)

@tenure.task
def imprecise(value: str):
    return value

@tenure.task
def title(site: Site):
    return site.title

class Level(enum.IntEnum):
    HIGH = enum.auto()

@tenure.task
def level(first, value: Level, last=None):
    return [first, int(value), last, dict(tenure.current().headers)]

@tenure.task
def purge(customer=None):
    return customer

def calls():
    yield counts.with_args({1: 2})
    yield either.with_args((1, 2))
    yield only.with_args((1, 2))
    yield imprecise.with_args({"value": "ä"})
    yield title.with_args(Site(url="https://example.com"))

def add():
    job = tenure.Client().job("begun")
    job.add(calls(), close=True)
    return job

def submit():
    return [tenure.Client().submit(call).result(60) for call in calls()]

warnings.simplefilter("ignore")
"""


class Release(RealCluster):
    def setUp(self):
        super().setUp()
        command = ["git", "archive", "2772a31:clients/python/src"]
        archive = subprocess.run(command, cwd=TESTS.parents[2], capture_output=True)
        if archive.returncode != 0:
            self.skipTest("this clone lacks the commit of release 0.9.0")
        (self.folder / "old").mkdir()
        subprocess.run(["tar", "-x"], input=archive.stdout, cwd=self.folder / "old", check=True)
        (self.folder / "calls.py").write_text(CALLS)
        self.old = {**os.environ, "PYTHONPATH": str(self.folder / "old")}

    def check(self, code, **options):
        assert self.python("-c", f"from calls import *; {code}", **options).wait(120) == 0, self.said()

    def test_an_old_worker_reads_the_inputs_of_a_new_caller(self):
        self.python("-m", "tenure", "worker", "calls", env=self.old)
        self.check("assert submit() == [{1: 2}, '(1, 2)', '(1, 2)', {'value': 'ä'}, '']")
        self.check("assert level.delay(1, value=Level.HIGH).result(60) == [1, 1, None, {}]")

    def test_an_old_worker_refuses_an_argument_that_its_function_lacks(self):
        (self.folder / "earlier.py").write_text("import tenure\n@tenure.task\ndef purge(): return 'all'")
        self.python("-m", "tenure", "worker", "earlier", env=self.old)
        self.check("purge.delay(42); tenure.Client().job('some').add(purge, [42], close=True)")
        self.until(lambda: sum("pause" in task or task["is_final"] for task in self.client.tasks(kind="purge")) == 2)
        assert not any(task["is_final"] for task in self.client.tasks(kind="purge"))

    def test_an_old_program_resumes_the_job_of_a_new_one(self):
        self.check("tenure.Client().job('begun').add(purge, [1, 'a', {'b': 2}])")
        self.check("tenure.Client().job('begun').add(purge, [1, 'a', {'b': 2}], close=True)", env=self.old)

    def test_a_new_program_resumes_the_job_of_an_old_one(self):
        self.check("add()", env=self.old)
        self.python("-m", "tenure", "worker", "calls")
        self.check("assert [*add().results(60)][:3] == [{1: 2}, '[1, 2]', '[1, 2]']")
