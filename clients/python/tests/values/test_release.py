"""Inputs and stored values of earlier releases, and the workers of release 0.11.0 beside new callers."""

import json
import os
import subprocess
import zlib
from collections import namedtuple
from dataclasses import dataclass
from enum import IntEnum
from unittest import TestCase

from real_cluster import TESTS, RealCluster

from tenure._forms.arguments import Parameters
from tenure._forms.fields import value_of
from tenure._forms.identity import same_call
from tenure._forms.released.inputs import header_in
from tenure._forms.values import dumps

RELEASES = {"0.9.0": "2772a31", "0.11.0": "eb54a07"}

CALLS = """
import dataclasses, enum, time, typing, warnings
from typing import Optional, Union

import pydantic, tenure

class Site(pydantic.BaseModel):
    url: pydantic.HttpUrl
    title: str = ""

Level = enum.IntEnum("Level", "LOW HIGH")

class Span(typing.NamedTuple):
    start: int
    end: int

@dataclasses.dataclass
class Order:
    level: Level
    def __post_init__(self):
        self.note = "derived"

@tenure.task
def counts(value: dict[int, int], factor=1) -> dict[int, int]:
    return value

@tenure.task
def either(value: Union[list[int], tuple[int, int]], other: Optional[int] = None):
    return [*value]

@tenure.task
def bare(value):
    return len(value)

@tenure.task
def title(site: Site):
    return site.title

@tenure.task
def ship(level: Level, span: Span, order: Order, *, fast=False):
    return [level.name, span.end, order.level.name, order.note]

def calls():
    yield counts.with_args({1: 2})
    yield counts.with_args(value={3: 4}, factor=2)
    yield either.with_args((1, 2))
    yield bare.with_args({"key": "ä"})
    yield bare.with_args((1, 2))
    yield title.with_args(Site(url="https://example.com"))
    yield ship.with_args(Level.HIGH, Span(1, 2), order=Order(Level.LOW), fast=True)

RESULTS = [{1: 2}, {3: 4}, [1, 2], 1, 2, "", ["HIGH", 2, "LOW", "derived"]]

def add():
    job = tenure.Client().job("begun")
    job.add(calls(), close=True)
    return job

@tenure.task
def parent():
    run = tenure.current()
    order = run.step("order", Order, Level.HIGH)
    results = run.map("children", [*calls()])
    run.signal("go")
    return results == RESULTS and order.level is Level.HIGH and order.note == "derived"

def until(holds):
    while not holds():
        time.sleep(0.05)

warnings.simplefilter("ignore")
"""

#: Two versions of an application. Each function returns what its arguments mean.
SHOP = """
import dataclasses, enum, typing, pydantic, tenure

Level = enum.IntEnum("Level", "{levels}")
Span = typing.NamedTuple("Span", [(name, int) for name in "{fields}".split()])

@dataclasses.dataclass
class Purge:
    {option}

class Request(pydantic.BaseModel):
    {option}

@tenure.task
def share({parameters}):
    return repr([doc, user])

@tenure.task
def cleanup(days=30):
    return days

@tenure.task
def purge({customer}):
    return "ran"

@tenure.task
def take(value):
    return "ran"
"""

NEW_CALLER = """
import datetime, time, tenure
from shop import *

client = tenure.Client()
for doc in (42, None, [1, 2], (1, 2), {7: 30}, {"doc": 1}, {3}, datetime.date.min):
    assert share.delay(doc, 7).result(60) == repr([doc, 7]), doc
assert cleanup.delay().result(60) == client.submit("cleanup").result(60) == 30

values = [Level.HIGH, Span(start=1, end=2), Purge(dry_run=True), [Request(dry_run=True)]]
for task in [purge.delay(42), *map(take.delay, values)]:
    while not (status := task.status()).pause:
        assert not status.is_final, status
        time.sleep(0.05)
"""


class Releases(RealCluster):
    def setUp(self):
        super().setUp()
        (self.folder / "calls.py").write_text(CALLS)

    def release(self, version):
        """Unpack the package of a release, and return the environment that uses it."""
        command = ["git", "archive", f"{RELEASES[version]}:clients/python/src"]
        archive = subprocess.run(command, cwd=TESTS.parents[2], capture_output=True)
        if archive.returncode != 0:
            self.skipTest(f"this clone lacks the commit of release {version}")
        (self.folder / "old").mkdir()
        subprocess.run(["tar", "-x"], input=archive.stdout, cwd=self.folder / "old", check=True)
        return {**os.environ, "PYTHONPATH": str(self.folder / "old")}

    def check(self, code, **options):
        assert self.python("-c", code, **options).wait(180) == 0, self.said()

    def resume_job(self, version):
        self.check("from calls import *; add()", env=self.release(version))
        self.check("from calls import *; add()")
        self.python("-m", "tenure", "worker", "calls")
        self.check("from calls import *; assert [*tenure.Client().job('begun').results(60)] == RESULTS")

    def test_a_new_program_resumes_the_job_of_release_0_9(self):
        self.resume_job("0.9.0")

    def test_a_new_program_resumes_the_job_of_release_0_11(self):
        self.resume_job("0.11.0")

    def test_a_new_worker_resumes_the_steps_and_children_of_release_0_11(self):
        old = self.release("0.11.0")
        worker = self.python("-m", "tenure", "worker", "calls", env=old)
        task = "from calls import *; task = tenure.Client().submit('parent', key='parent')"
        self.check(f"{task}; until(lambda: (task.status().get('waits_for') or {{}}).get('name') == 'go')")
        worker.terminate()
        worker.wait(60)
        self.python("-m", "tenure", "worker", "calls")
        self.check(f"{task}; task.signal('go'); assert task.result(60) is True")

    def test_a_worker_of_release_0_11_reads_a_call_correctly_or_pauses_it(self):
        old = self.release("0.11.0")
        before = SHOP.format(levels="LOW HIGH", fields="end start", option="pass", parameters="user, doc", customer="")
        (self.folder / "old/shop.py").write_text(before)
        self.python("-m", "tenure", "worker", "old/shop.py", env=old)
        (self.folder / "new").mkdir()
        changes = {"option": "dry_run: bool = False", "parameters": "doc, user", "customer": "customer=None"}
        (self.folder / "new/shop.py").write_text(SHOP.format(levels="HIGH LOW", fields="start end", **changes))
        self.check(f"import sys; sys.path.insert(0, 'new')\n{NEW_CALLER}")


Level = IntEnum("Level", "LOW HIGH")
Span = namedtuple("Span", "start end")


@dataclass
class Plain:
    count: int


def decoded(function, payload, names="", **declarations):
    seal = json.dumps({"input": f"{zlib.crc32(payload):x}", **declarations}) if declarations else ""
    header = header_in({"tenure-names": f"f({', '.join(filter(None, [names, seal]))})"}, "f")
    return Parameters(function).decode(payload, header)


class StoredInputs(TestCase):
    def test_the_marks_give_the_number_of_arguments(self):
        for payload, args in ((b" [1, 2]    ", [1, 2]), (b" [1, 2]   ", [[1, 2]]), (b" [1, 2]   \t", [1])):
            assert decoded(lambda a, b=0: 0, payload) == (args, {})
        assert decoded(lambda a=5: 0, b"null  ") == ([], {}) and decoded(lambda a=5: 0, b"null   ") == ([None], {})

    def test_the_header_gives_names_unless_the_input_was_replaced(self):
        assert decoded(lambda a, b=0, c=0: 0, b"[1, 2]    ", "-, c") == ([1], {"c": 2})
        assert decoded(lambda a, b=0: 0, b"[1, 2]", "-", by_name=True) == ([[1, 2]], {})
        assert decoded(lambda a, b: 0, b"[1, 2]", "a", input="0") == ([1, 2], {})

    def test_a_number_or_a_position_that_has_changed_its_meaning_is_refused(self):
        def function(level: Level, span: Span): ...

        def read(high, fields):
            enums = {f"{__name__}:Level": {"members": {"HIGH": high}, "is_annotated": True}}
            tuples = {f"{__name__}:Span": {"fields": fields, "is_annotated": True}}
            return decoded(function, b"[%d, [3, 4]]    " % high, enums=enums, tuples=tuples)

        assert repr(read(2, ["start", "end"])) == repr(([Level.HIGH, Span(3, 4)], {}))
        self.assertRaisesRegex(ValueError, "`Level` differ", read, 1, ["start", "end"])
        self.assertRaisesRegex(ValueError, "`Span` differ", read, 2, ["end", "start"])

    def test_the_declarations_tell_an_added_attribute_from_a_removed_field(self):
        form = {"$tenure": "dataclass", "value": [f"{__name__}:Plain", {"note": 2, "count": 1}]}
        payload = b" %s   " % json.dumps(form).encode()
        assert decoded(lambda a: 0, payload, attributes=["Plain.note"])[0][0].note == 2
        self.assertRaisesRegex(ValueError, "no field `note`", decoded, lambda a: 0, payload)

    def test_only_an_earlier_release_may_have_lost_a_type_of_the_same_call(self):
        parameters = Parameters(lambda a: 0)
        text = parameters.write([{7: 30}], {})
        assert same_call(b'{"7": 30}', None, text, parameters) and not same_call(b'{"7": 31}', None, text, parameters)
        assert not same_call(parameters.write([{"7": 30}], {}).encode(), None, text, parameters)

    def test_a_set_of_members_keeps_the_order_of_their_values(self):
        assert [*value_of(dumps({Level.HIGH, Level.LOW, "a"}).encode())] == ["a", Level.LOW, Level.HIGH]
