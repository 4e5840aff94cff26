"""The use of annotations for arguments and results, without a cluster."""

from __future__ import annotations

import enum
import functools
import json
import sys
import typing
import unittest
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple, Optional, TypedDict, Union

import numpy
import pandas
from pydantic import BaseModel

import tenure.testing
from tenure._calls.results import read_result
from tenure._forms.arguments import Parameters
from tenure._forms.values import dumps
from tenure._submission.describe import describe_hook


class Size(enum.IntEnum):
    SMALL = 1


class Point(NamedTuple):
    x: int
    size: Size = Size.SMALL


@dataclass
class Folder:
    opened: date
    sizes: dict[int, Size] = field(default_factory=dict)
    folders: list[Folder] = field(default_factory=list)
    words: Counter[str] | None = None


class User(BaseModel):
    age: int
    name: str = ""


class Move(TypedDict):
    kind: Literal["move"]
    to: tuple[int, int]


class Say(TypedDict):
    kind: Literal["say"]
    to: list[int]


class Name(str):
    pass


Tree = Union[int, dict[int, "Tree"]]


def taking(annotation):
    def function(value):
        return value

    function.__annotations__ = {"value": annotation, "return": annotation}
    return function


def called(function, *args, **kwargs):
    """Return the result of a function for the arguments as they arrive from Python."""
    parameters = Parameters(function)
    args, kwargs = parameters.decode(parameters.write(args, kwargs).encode())
    return function(*args, **kwargs)


def posted(function, data):
    """Return the result of a function for an input from another language."""
    args, kwargs = Parameters(function).decode(json.dumps(data).encode())
    return function(*args, **kwargs)


def returned(function, value):
    task = tenure.task(name="returned")(function)
    return read_result(task, {"id": "t1", "state": "done", "output": dumps(value)})


def logged(function):
    """A decorator that might change the arguments."""
    return functools.wraps(function)(lambda *args, **kwargs: function(*list(args), **kwargs))


class FromPython(unittest.TestCase):
    def assert_arrives(self, annotation, value):
        function = taking(annotation)
        copies = called(function, value), called(function, value=value), returned(function, value)
        assert [*map(repr, copies)] == [repr(value)] * 3, annotation

    def test_a_value_arrives_with_or_without_its_annotation(self):
        pairs = [
            ("dict[int, Point] | None", {1: Point(2)}),
            ("list[Move | Say]", [{"kind": "move", "to": (1, 2)}, {"kind": "say", "to": [1, 2]}]),
            ("Tree", {1: {2: {3: 4}}}),
            ("Counter[Size]", Counter([Size.SMALL])),
            ("tuple[OnlyForTypeCheckers, Literal[Size.SMALL], tuple[()]]", (1, Size.SMALL, ())),
            ("defaultdict[float, tuple]", defaultdict(None, {0.5: (1,)})),
        ]
        for annotation, value in pairs:
            self.assert_arrives(annotation, value)
            self.assert_arrives(Any, value)

    def test_a_union_keeps_the_member_that_was_sent(self):
        self.assert_arrives("dict[int | str, int]", {1: 1, "2": 2})
        self.assert_arrives("list[int | Size]", [1, Size.SMALL])
        self.assert_arrives("Sequence[int] | tuple[int, int] | Point", Point(1))
        self.assert_arrives("list[int] | tuple[int, ...]", (1, 2))

    def test_an_annotated_subclass_comes_back(self):
        self.assert_arrives(numpy.float32, numpy.float32(0.1))
        assert type(called(taking(Name), Name("a"))) is Name
        day = type("Day", (date,), {})
        self.assertRaisesRegex(TypeError, "register_type", called, taking(day), day(2026, 1, 2))
        self.assert_arrives(Folder, Folder(date.min, words=Counter("ab")))
        self.assert_arrives(pandas.Timestamp, pandas.Timestamp("2026-01-02"))

    def test_an_annotated_subclass_with_attributes_is_refused(self):
        def result(function, value):
            return tenure.task(name="result")(function).delay(value).result()

        subclasses = [(type("Page", (base,), {}), base()) for base in (list, dict, set, frozenset, tuple, str)]
        for cls, content in (*subclasses, (type("Page", (list,), {"__slots__": ("number",)}), [1])):
            page = cls(content)
            assert type(called(taking(cls), page)) is cls
            page.number = 2
            self.assertRaisesRegex(TypeError, "lose its attributes", called, taking(cls), page)
            self.assertRaisesRegex(TypeError, "lose its attributes", called, taking(list[Optional[cls]]), [page])
            assert called(taking(Any), page) == content

            def read(_, page=page):
                return page

            def in_step(_):
                return tenure.current().step("read", read, 0)

            read.__annotations__["return"] = cls
            with tenure.testing.immediate():
                for function in (read, in_step):
                    self.assertRaisesRegex(tenure.TenureError, "lose its attributes", result, function, 0)
        labelled = type("Labelled", (Point,), {})(1)
        labelled.label = "a"
        self.assertRaisesRegex(TypeError, "lose its attributes", dumps, labelled)

    @unittest.skipIf(sys.version_info < (3, 12), "needs the `type` statement")
    def test_an_alias_may_be_generic_and_recursive(self):
        names = {"__name__": __name__}
        exec("type Nest[T] = dict[int, Nest[T]] | tuple[T, ...]", names)
        self.assert_arrives(names["Nest"][Size], {1: {2: (Size.SMALL,)}})

    def test_all_kinds_of_parameters_count(self):
        def function(a: Size, /, b: Point, *rest: Size, c: tuple[int] = (0,), **more: Size):
            return a, b, rest, c, more

        arguments = (Size.SMALL, Point(1), Size.SMALL), {"c": (1,), "a": Size.SMALL}
        assert repr(called(function, *arguments[0], **arguments[1])) == repr(function(*arguments[0], **arguments[1]))

    def test_a_value_arrives_equal_or_as_annotated(self):
        for value in ({"a": [1, None]}, {(1, 2): (3,)}, {(1, 2)}, Folder(date.min, {1: Size.SMALL}), numpy.int8(1)):
            assert called(lambda value: value, value) == value
        assert called(taking(Sequence[int]), (1, 2)) == (1, 2) and called(taking(list[int]), (1, 2)) == [1, 2]
        assert called(taking(date), datetime.min) == datetime.min and called(taking(float), 1) == 1

        def older(name: str = None):
            return name

        assert called(older, None) is None

    def test_a_value_of_another_type_is_refused(self):
        cases = [(int, "5"), (Optional[str], {"a": 1}), (list[int], [None]), (User, 5), (dict[str, int], {7: 30})]
        cases += [(Size, enum.IntEnum("Other", "SMALL").SMALL), (Point, typing.NamedTuple("Other", [("y", int)])(1))]
        for annotation, value in cases:
            for error, send in ((TypeError, called), (tenure.Invalid, returned)):
                self.assertRaisesRegex(error, "does not fit its annotation: found", send, taking(annotation), value)

    def test_a_field_that_would_arrive_with_another_type_is_refused(self):
        for value in (
            Folder(None),
            Folder("2026-01-02"),
            Folder(date.min, {1: 1}),
            Point("1"),
            User.model_construct(age=""),
        ):
            self.assertRaisesRegex(TypeError, "the field `.*` does not fit its annotation", dumps, value)

    def test_invalid_json_for_a_class_is_refused_without_quoting_it(self):
        cases = [(Size, 777, "not a valid `Size`"), (User, {"age": "777x"}, "`age`: Input should be a valid integer")]
        cases += [(list[Folder], [{"opened": "777"}], "field `opened` of `Folder`"), (Folder, {"x": 777}, "no field")]
        for annotation, value, text in cases:
            function = taking(annotation)
            for error, send in ((TypeError, called), (ValueError, posted), (tenure.Invalid, returned)):
                with self.assertRaisesRegex(error, text) as raised:
                    send(function, value)
                assert "777" not in str(raised.exception)

    def test_a_decorator_gets_the_types_that_json_loses_and_no_other_conversion(self):
        assert called(logged(taking(dict[int, Point])), {1: Point(2)}) == {1: Point(2)}
        assert called(logged(taking(User)), {"age": 1}) == returned(logged(taking(User)), {"age": 1}) == {"age": 1}

        def price(session: Size, item: int):
            return item

        supplied = functools.wraps(price)(lambda *args: price(Size.SMALL, *args))
        assert type(called(supplied, 1)) is int and called(supplied, {1: (2,)}) == {1: (2,)}

    def test_a_value_that_contains_itself_is_refused(self):
        loop = {}
        loop[1] = loop
        for annotation in (Any, "Tree"):
            self.assertRaisesRegex(TypeError, "contains itself", called, taking(annotation), loop)


class FromOtherLanguages(unittest.TestCase):
    def test_plain_json_becomes_the_annotated_class(self):
        inner = {"opened": "2026-01-02", "sizes": {"7": 1}}
        folder = Folder(date(2026, 1, 2), {7: Size.SMALL})
        cases = [
            (Folder, {**inner, "folders": [inner]}, Folder(folder.opened, folder.sizes, [folder])),
            (typing.Optional[User], {"age": 3}, User(age=3)),
            (datetime, "2026-01-02T03:04:05.5Z", datetime(2026, 1, 2, 3, 4, 5, 500_000, timezone.utc)),
            (dict[date, Decimal], {"2026-01-02": 1.1}, {date(2026, 1, 2): Decimal("1.1")}),
            (tuple[Path, set[int], Point], ["a", [1], [2]], (Path("a"), {1}, Point(2))),
            (Union[date, str], "2026-01-02", "2026-01-02"),
        ]
        for annotation, data, value in cases:
            assert repr(posted(taking(annotation), data)) == repr(value)
        assert posted(taking(User), {"age": 3}).model_fields_set == {"age"}

    def test_an_object_that_cannot_be_the_first_argument_has_the_arguments_by_name(self):
        def purge(force: bool = False, *, size: Size | None = None):
            return force, size

        assert posted(purge, {"force": False}) == posted(logged(purge), {"force": False}) == (False, None)
        assert posted(purge, {}) == (False, None) and posted(purge, {"size": 1})[1] is Size.SMALL
        assert posted(lambda a, b: a - b, {"b": 1, "a": 3}) == 2

    def test_an_input_without_a_reading_is_refused(self):
        def purge(force: bool = False, depth: Literal[1, 2] | None = None):
            raise AssertionError

        for data in (
            {"froce": False},
            {"force": {}},
            [True, {"a": 1}],
            {"$tenure": "call", "args": [{"force": False}]},
        ):
            self.assertRaisesRegex(ValueError, "of `purge` does not fit", posted, purge, data)
        for data in (42, {"dry_run": True}, [1, 2]):
            self.assertRaises(ValueError, posted, lambda: 0, data)

    def test_an_input_with_two_readings_is_refused(self):
        cases = [(lambda users, subject="": 0, ["ann", "bob"]), (lambda *rest: 0, [1, 2]), (lambda days=30: 0, None)]
        cases += [(lambda force=False: 0, {"force": False}), (taking("int | dict"), {"value": 1})]
        for function, data in cases:
            for one in (function, logged(function)):
                self.assertRaisesRegex(ValueError, "could mean one argument or", posted, one, data)
        self.assertRaisesRegex(ValueError, "several types", posted, taking(Union[Path, date]), "2026-01-02")

    def test_an_input_with_one_reading_runs(self):
        def notify(users: list[str], subject: str = ""):
            return users, subject

        def cleanup(days: int = 30):
            return days

        assert posted(notify, ["ann", "bob"]) == (["ann", "bob"], "") and posted(cleanup, None) == 30
        assert posted(notify, [["ann"], "Hi"]) == posted(notify, {"users": ["ann"], "subject": "Hi"}) == (["ann"], "Hi")
        assert posted(lambda a, b: a - b, [3, 1]) == 2 and posted(lambda a, b=0: a, [1, 2, 3]) == [1, 2, 3]
        assert posted(lambda order: order, {"id": 1}) == {"id": 1}
        assert posted(lambda a: a, None) is posted(lambda a=None: a, None) is None
        assert [posted(lambda: 0, data) for data in (None, [], {})] == [0] * 3
        assert Parameters(lambda days=30: 0).decode(b"") == ([], {})

    def test_a_decorator_may_supply_an_argument(self):
        def save(db, order):
            return db, order

        supplied = functools.wraps(save)(lambda *args, **kwargs: save("db", *args, **kwargs))
        assert posted(supplied, {"id": 1}) == ("db", {"id": 1}) and posted(supplied, 5) == ("db", 5)

    def test_a_hook_may_take_its_failure_as_a_model(self):
        class Report(BaseModel):
            text: str

        describe_hook(tenure.task(name="report")(taking(Report)))
        assert posted(taking(Report), dict.fromkeys(tenure.Failure.__required_keys__, "")) == Report(text="")

    def test_a_failure_is_never_taken_for_named_arguments(self):
        failure = dict.fromkeys(tenure.Failure.__required_keys__, "")
        assert posted(lambda text, **more: text, failure) == failure and posted(lambda: 0, failure) == 0
