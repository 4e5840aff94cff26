"""The use of annotations for arguments and results, without a cluster."""

from __future__ import annotations

import enum
import functools
import json
import sys
import typing
import unittest
import warnings
from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from datetime import date, datetime, timezone
from decimal import Decimal
from pathlib import Path
from typing import Any, Literal, NamedTuple, Optional, TypedDict, Union
from unittest import mock

import numpy
import pandas
from pydantic import BaseModel

import tenure.testing
from tenure._calls.results import dump_result, read_result
from tenure._forms import remarks
from tenure._forms.arguments import Parameters
from tenure._forms.header import header_in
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
    text, headers = parameters.write(args, kwargs).sent("f")
    args, kwargs = parameters.decode(text.encode(), header_in(headers, "f"))
    return function(*args, **kwargs)


def posted(function, data):
    """Return the result of a function for an input from another language."""
    args, kwargs = Parameters(function).decode(json.dumps(data).encode())
    return function(*args, **kwargs)


def returned(function, value):
    task = tenure.task(name="returned")(function)
    return read_result(task, {"id": "t1", "state": "done", "output": dump_result(task, value)})


def logged(function):
    """A decorator that might change the arguments."""
    return functools.wraps(function)(lambda *args, **kwargs: function(*list(args), **kwargs))


class Case(unittest.TestCase):
    def setUp(self):
        caught = warnings.catch_warnings()
        caught.__enter__()
        self.addCleanup(caught.__exit__, None, None, None)
        warnings.simplefilter("error", RuntimeWarning)
        remarks._LOGGED.clear()


class FromPython(Case):
    def assert_arrives(self, annotation, value):
        function = taking(annotation)
        copies = called(function, value), called(function, value=value), returned(function, value)
        assert [*map(repr, copies)] == [repr(value)] * 3 and not remarks._LOGGED, annotation

    def test_the_json_stays_plain_if_the_annotation_restores_it(self):
        pairs = [
            ("dict[int, Point] | None", {1: Point(2)}),
            ("list[Move | Say]", [{"kind": "move", "to": (1, 2)}, {"kind": "say", "to": [1, 2]}]),
            ("Tree", {1: {2: {3: 4}}}),
            ("Counter[Size]", Counter([Size.SMALL])),
            ("tuple[OnlyForTypeCheckers, Literal[Size.SMALL], tuple[()]]", (1, Size.SMALL, ())),
            ("defaultdict[float, tuple]", defaultdict(None, {0.5: (1,)})),
            ("numpy.float32", numpy.float32(0.1)),
        ]
        for annotation, value in pairs:
            self.assert_arrives(annotation, value)
            assert "$tenure" not in Parameters(taking(annotation)).write([value], {}).text

    def test_a_value_names_its_types_if_a_union_would_misread_its_json(self):
        self.assert_arrives("dict[int | str, int]", {1: 1, "2": 2})
        self.assert_arrives("list[int | Size]", [1, Size.SMALL])
        self.assert_arrives("Sequence[int] | tuple[int, int] | Point", Point(1))
        self.assert_arrives("list[int] | tuple[int, ...]", (1, 2))
        assert Parameters(taking("int | Size")).write([1], {}).text == "1"

    def test_a_subclass_comes_back_in_a_field_and_from_pandas(self):
        self.assert_arrives(Folder, Folder(date.min, words=Counter("ab")))
        self.assert_arrives(pandas.Timestamp, pandas.Timestamp("2026-01-02"))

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

    def test_a_change_without_an_annotation_gets_a_warning_at_the_call(self):
        cases = [(Any, {1: 2}, "key of the type `int`"), (dict, {"a": [(1,)]}, "`tuple` arrives as a list")]
        cases += [(list, [Size.SMALL], "`Size` arrives as its plain value"), (Name, Name("a"), "arrives as a `str`")]
        for annotation, value, text in cases:
            with self.assertWarnsRegex(RuntimeWarning, f"`value` of `function` changes.*{text}") as caught:
                called(taking(annotation), value)
            assert caught.filename == __file__
            with self.assertLogs("tenure") as logs:
                returned(taking(annotation), value)
                returned(taking(annotation), value)
            assert len(logs.output) == 1 and text in logs.output[0]

    def test_a_checkpoint_that_changes_gets_a_warning(self):
        save = tenure.task(name="save-counts")(lambda: tenure.current().checkpoint({1: 2}))
        with self.assertLogs("tenure") as logs:
            tenure.testing.run(save.with_args())
        assert "the checkpoint of `save-counts` changes" in logs.output[0]

    def test_no_warning_comes_for_a_value_that_arrives_equal_or_as_annotated(self):
        for value in ({"a": [1, None]}, {(1, 2): (3,)}, {(1, 2)}, Folder(date.min, {1: Size.SMALL}), numpy.int8(1)):
            assert called(lambda value: value, value) == value
        assert called(taking(Sequence[int]), (1, 2)) == [1, 2] and called(taking(float), 1) == 1

        def older(name: str = None):
            return name

        assert called(older, None) is None

    def test_an_imprecise_annotation_gets_a_warning_and_the_value_arrives(self):
        for annotation, value in ((int, "5"), (Optional[str], {"value": 1}), (list[int], [None]), (User, 5)):
            with self.assertWarnsRegex(RuntimeWarning, "does not fit its annotation: found"), self.assertLogs("tenure"):
                remarks._LOGGED.clear()
                assert called(taking(annotation), value) == called(taking(annotation), value=value) == value

    def test_invalid_json_for_a_class_is_refused_without_quoting_it(self):
        cases = [(Size, 777, "not a valid `Size`"), (User, {"age": "777x"}, "`age`: Input should be a valid integer")]
        cases += [(list[Folder], [{"opened": "777"}], "field `opened` of `Folder`"), (Folder, {"x": 777}, "no field")]
        for annotation, value, text in cases:
            function = taking(annotation)
            for error, send in ((TypeError, called), (ValueError, posted), (tenure.Invalid, returned)):
                with self.assertRaisesRegex(error, text) as raised, mock.patch("logging.Logger.warning"):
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


class FromOtherLanguages(Case):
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
        assert posted(lambda force=False: force, {"force": False}) is False
        assert posted(lambda a, b: a - b, {"b": 1, "a": 3}) == 2

    def test_any_other_object_is_refused_for_a_scalar(self):
        def purge(force: bool = False, depth: Literal[1, 2] | None = None):
            raise AssertionError

        for data in (
            {"froce": False},
            {"force": {}},
            [True, {"a": 1}],
            {"$tenure": "call", "args": [{"force": False}]},
        ):
            self.assertRaisesRegex(
                ValueError, "of `purge` is annotated as .* cannot be a JSON object", posted, purge, data
            )

    def test_a_parameter_that_may_be_a_dictionary_gets_the_whole_object(self):
        for function in (lambda value: value, lambda value=None, b=1: value, taking("int | dict"), taking("Unknown")):
            assert posted(function, {"value": 1}) == {"value": 1}
        assert called(lambda value=False: value, {"value": 1}) == {"value": 1}

    def test_a_hook_may_take_its_failure_as_a_model(self):
        class Report(BaseModel):
            text: str

        describe_hook(tenure.task(name="report")(taking(Report)), ())
        assert posted(taking(Report), dict.fromkeys(tenure.Failure.__required_keys__, "")) == Report(text="")

    def test_a_hook_gets_its_failure_whatever_its_annotation_says(self):
        failure = dict.fromkeys(tenure.Failure.__required_keys__, "")
        with self.assertLogs("tenure"):
            assert posted(taking(str), failure) == failure
