"""Callers, workers and stored work of the previous release, together with this release."""

from __future__ import annotations

import os
import subprocess

from real_cluster import TESTS, RealCluster

from tenure._forms.names import find_class, name_of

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
            assert ex.submit("math.two", left=value, right=2).result() == [value, 2]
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


DEFAULTS = """
import tenure

@tenure.task
def connect(host, password="hunter2", port=1):
    return [host, port]

@tenure.task
def greet(name="ann", word="hi"):
    return name

@tenure.task
def export(table, form="csv", *, shop):
    return shop

def calls():
    yield from (connect.with_args(host) for host in ("ä", None, [1, 2]))
    yield connect.with_args("db", port=2)
    yield greet.with_args()
    yield greet.with_args({"word": 1})
    yield export.with_args(shop="north", table="orders")

RESULTS = [["ä", 1], [None, 1], [[1, 2], 1], ["db", 2], "ann", {"word": 1}, "north"]

@tenure.task
def parent():
    results = tenure.current().map("children", calls())
    tenure.current().signal("go")
    return results

client = tenure.Client()
"""


STORED_CLASSES = """
import dataclasses, tenure

for cls in [getattr(tenure, name) for name in tenure.__all__] + [*vars(tenure.errors).values()]:
    if isinstance(cls, type) and (issubclass(cls, (BaseException, tuple)) or dataclasses.is_dataclass(cls)):
        print(f"{cls.__module__}:{cls.__qualname__}")
"""


class Release(RealCluster):
    def setUp(self) -> None:
        super().setUp()
        archive = subprocess.run(
            ["git", "archive", "eb54a07:clients/python/src"], cwd=TESTS.parents[2], capture_output=True
        )
        if archive.returncode != 0:
            self.skipTest("this clone lacks the commit of release 0.11.0")
        (self.folder / "old").mkdir()
        subprocess.run(["tar", "-x"], input=archive.stdout, cwd=self.folder / "old", check=True)
        (self.folder / "calls.py").write_text(JOBS + DECORATED)
        (self.folder / "defaults.py").write_text(DEFAULTS)
        self.old = {**os.environ, "PYTHONPATH": str(self.folder / "old")}

    def test_an_old_worker_serves_a_new_caller(self) -> None:
        self.python("-m", "tenure", "worker", "calls", env=self.old)
        assert self.python("calls.py").wait(60) == 0, self.said()

    def test_a_new_worker_serves_an_old_caller(self) -> None:
        self.python("-m", "tenure", "worker", "calls", "--processes", "2")
        assert self.python("calls.py", env=self.old).wait(60) == 0, self.said()

    def test_the_classes_that_stored_values_and_errors_may_name_have_not_moved(self) -> None:
        assert self.python("-c", STORED_CLASSES, env=self.old).wait(60) == 0, self.said()
        names = self.said().split()
        assert "tenure.attempts:Fatal" in names and [name_of(find_class(name)) for name in names] == names

    def check(self, code: str, **options: object) -> None:
        assert self.python("-c", f"from defaults import *; {code}", **options).wait(120) == 0, self.said()

    def stored_inputs(self, job: str) -> list[str]:
        return [it["input"] for it in self.client._http.send("GET", f"/v1/jobs/{job}/tasks?inputs").json()["tasks"]]

    def test_an_old_worker_supplies_the_defaults_that_are_not_stored(self) -> None:
        self.python("-m", "tenure", "worker", "defaults", env=self.old)
        self.check("assert [client.submit(call).result(60) for call in calls()] == RESULTS")
        self.check("job = client.job('new'); job.add(calls(), close=True); assert [*job.results(60)] == RESULTS")
        assert "hunter2" not in str(self.stored_inputs("new"))

    def test_an_old_job_is_resumed_and_its_new_tasks_have_no_defaults(self) -> None:
        self.check("client.job('begun').add(calls())", env=self.old)
        for _ in range(2):
            self.check("client.job('begun').add([*calls(), connect.with_args('new')], close=True)")
        self.python("-m", "tenure", "worker", "defaults")
        self.check("assert [*client.job('begun').results(60)] == [*RESULTS, ['new', 1]]")
        first, *_, last = self.stored_inputs("begun")
        assert "hunter2" in first and last == '{"$tenure": "call", "kwargs": {"host": "new"}}'

    def test_an_old_job_refuses_other_arguments(self) -> None:
        self.check("client.job('begun').add(connect, [1])", env=self.old)
        for arguments in ("2", "True", "1, 'hunter2'"):
            add = f"client.job('begun').add, [connect.with_args({arguments})]"
            self.check(f"import unittest; unittest.TestCase().assertRaises(tenure.Conflict, {add})")

    def test_a_new_worker_finds_the_children_of_an_old_one(self) -> None:
        old_worker = self.python("-m", "tenure", "worker", "defaults", env=self.old)
        task = self.client.submit("parent")
        self.until(lambda: "go" in [step.name for step in task.steps()])
        old_worker.terminate()
        old_worker.wait(60)
        self.python("-m", "tenure", "worker", "defaults")
        task.signal("go")
        self.check(f"assert client.result('{task.id}', 60) == RESULTS")
