"""The annotated values in a job that release 0.9.0 has stored."""

import os
import subprocess

from real_cluster import TESTS, RealCluster

CALLS = """
import warnings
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

    def test_a_new_program_resumes_the_job_of_an_old_one(self):
        self.check("add()", env=self.old)
        self.python("-m", "tenure", "worker", "calls")
        self.check("assert [*add().results(60)][:3] == [{1: 2}, '[1, 2]', '[1, 2]']")
