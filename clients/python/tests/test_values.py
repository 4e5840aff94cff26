"""The JSON form of values and of the arguments of a call."""

from __future__ import annotations

import enum
import functools
import json
import pickle
import random
import sys
import unittest
from collections import Counter, OrderedDict, defaultdict
from dataclasses import InitVar, dataclass, field, make_dataclass
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from fractions import Fraction
from pathlib import Path, PurePosixPath, PureWindowsPath
from typing import Any, NamedTuple
from unittest import mock
from uuid import UUID
from zoneinfo import ZoneInfo

import tenure.testing
from tenure._forms.arguments import Parameters
from tenure._forms.decoding import from_json
from tenure._forms.values import dumps


class Color(enum.IntEnum):
    RED = 1


class Access(enum.IntFlag):
    READ, WRITE, ALL = 1, 2, 3


@dataclass(frozen=True)
class Box:
    content: Any
    tags: list[str] = field(default_factory=list)


@dataclass
class Price:
    euros: InitVar[int]

    def __post_init__(self, euros: int) -> None:
        self.cents = 100 * euros


class Point(NamedTuple):
    x: int


@tenure.task
def nothing() -> None:
    pass


def loads(text: str) -> Any:
    return from_json(json.loads(text), text.encode())


SIMPLE = [
    *(None, True, 0, 2**70, -1.5, "", "$tenure", "ä\ud800", b"\xff\0", Color.RED, Decimal("1.10"), UUID(int=7)),
    *(date(2026, 1, 2), time(3, 4, 5, 6), timedelta(-1, 2, 3), datetime(2026, 1, 2, 3, 4, 5, 6)),
    Point(5),
    *(Path("/a/б"), PurePosixPath("c"), PureWindowsPath("C:/d")),
    datetime(2026, 1, 2, tzinfo=timezone.utc),
    datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")),
]


def drawn(dice: random.Random, depth: int) -> Any:
    if depth == 0:
        return dice.choice(SIMPLE)
    items = [drawn(dice, dice.randrange(depth)) for _ in range(dice.randrange(4))]
    keys = dice.sample(SIMPLE, len(items))
    return dice.choice([items, tuple(items), dict(zip(keys, items)), set(keys[:1]), frozenset(keys[:1]), Box(items)])


class Values(unittest.TestCase):
    def test_any_value_arrives_as_it_was_sent(self) -> None:
        for seed in range(500):
            value = drawn(random.Random(seed), 4)
            assert repr(loads(dumps(value))) == repr(value), seed

    def test_plain_json_stays_plain(self) -> None:
        value = {"a": [1, 2.5, None, [True, "x"]], "7": {}}
        assert dumps(value) == json.dumps(value)

    def test_the_dictionaries_of_the_standard_library_keep_their_classes(self) -> None:
        moved = OrderedDict(a=1, b=2)
        moved.move_to_end("a")
        for value in (Counter([1, 1, "a"]), moved, defaultdict(list, {(1, 2): [3]}), defaultdict(None)):
            assert repr(loads(dumps(value))) == repr(value)
        self.assertRaisesRegex(TypeError, "factory", dumps, defaultdict(lambda: 5))

    def test_a_subclass_that_its_base_cannot_hold_is_refused(self) -> None:
        from django.utils.datastructures import MultiValueDict

        self.assertRaisesRegex(TypeError, "MultiValueDict` would arrive as", dumps, MultiValueDict({"a": [1, 2]}))
        self.assertRaisesRegex(TypeError, "derives from", dumps, make_dataclass("Row", [], bases=(dict,))())

    def test_a_flag_travels_as_the_names_of_its_bits(self) -> None:
        for value in (Access(0), Access.READ, Access.ALL, Access(9)):
            assert repr(loads(dumps(value))) == repr(value)
        assert json.loads(dumps(Access.ALL))["value"][1] == ["READ", "WRITE"]

    def test_the_scalars_of_numpy_travel_as_plain_values(self) -> None:
        import numpy

        for scalar, plain in ((numpy.uint64(2**63), 2**63), (numpy.float32(0.5), 0.5), (numpy.bool_(1), True)):
            assert dumps([scalar, {scalar: 1}, {scalar}]) == dumps([plain, {plain: 1}, {plain}])
        for other in (numpy.timedelta64(1, "ns"), numpy.longdouble(1), numpy.complex64(1)):
            self.assertRaisesRegex(TypeError, "register_type", dumps, other)

    def test_a_registered_type_of_numpy_keeps_its_form(self) -> None:
        import numpy

        with mock.patch.dict("tenure._forms.codecs._BY_CLASS"):
            tenure.register_type(numpy.integer, int, numpy.int8)
            ((key, value),) = loads(dumps({numpy.int8(1): numpy.int8(2)})).items()
        assert type(key) is type(value) is numpy.int8

    def test_keys_with_the_same_text_all_arrive(self) -> None:
        for value in ({1: "a", "1": "b"}, {None: 1, "null": 2}, {True: 1, "true": 2}, {Color.RED: 1, "1": 2}):
            assert loads(dumps([value])) == [value]

    def test_a_set_of_texts_arrives_sorted_and_stays_so(self) -> None:
        letters = loads(dumps(set("hgfedcb")))
        letters.add("a")
        derived = [letters - {"z"}, {"a"} | letters, letters.copy(), pickle.loads(pickle.dumps(letters))]
        for value in (letters, *derived, loads(dumps(frozenset(letters)))):
            assert "".join(value) == "abcdefgh" and value == set("abcdefgh")
        assert "".join(letters.pop() for _ in range(8)) == "abcdefgh" and repr(letters) == "set()"
        self.assertRaises(KeyError, letters.pop)

    def test_a_set_of_numbers_keeps_the_order_on_which_stored_steps_rely(self) -> None:
        for value in ({8, 1, 100}, {(1, 2.5)}, {UUID(int=7)}):
            assert type(loads(dumps(value))) is set

    def test_a_value_that_only_looks_like_a_date_is_refused(self) -> None:
        for base in (datetime, timedelta):
            missing = type("Missing", (base,), {"__ne__": lambda *_: True})  # As `pandas.NaT`.
            self.assertRaisesRegex(TypeError, "Missing` would arrive as", dumps, missing(1, 1, 1))

    def test_a_text_takes_its_bytes_in_utf_8(self) -> None:
        assert dumps("я😀\ud800") == '"я😀\\ud800"'
        for args, kwargs in ((["я"], {}), (["я", 1], {}), ([], {"text": "я"})):
            assert "я" in Parameters(lambda *args, **kwargs: 0).write(args, kwargs)

    def test_a_dictionary_with_our_key_is_only_a_dictionary(self) -> None:
        value = {"$tenure": "uuid", "value": "x"}
        assert loads(dumps([value])) == [value]
        assert loads('{"$tenure": "x"}') == {"$tenure": "x"}

    def test_a_script_may_know_its_module_without_the_package(self) -> None:
        assert loads(dumps(Box(1)).replace("test_values", "shop.test_values")) == Box(1)

    def test_a_dataclass_keeps_what_its_constructor_made_and_gets_defaults_for_new_fields(self) -> None:
        assert loads(dumps(Price(2))).cents == 200
        assert loads(dumps(Box(1)).replace(', "tags": []', "")) == Box(1)

    def test_an_application_registers_its_own_type(self) -> None:
        with self.assertRaisesRegex(TypeError, "Fraction.*register_type"):
            dumps(Fraction(1, 3))
        tenure.register_type(Fraction, Fraction.as_integer_ratio, lambda parts: Fraction(*parts))
        assert loads(dumps({"part": Fraction(1, 3)})) == {"part": Fraction(1, 3)}
        with self.assertRaisesRegex(ValueError, "reserved or already registered"):
            tenure.register_type(complex, str, complex, name="uuid")

    def test_a_subclass_arrives_as_its_known_or_registered_base(self) -> None:
        tenure.register_type(complex, repr, complex)
        bases = {datetime: (2026, 1, 2, 3), timedelta: (-1, 2), Decimal: ("1.5",), UUID: ("7" * 32,), complex: (1, 2)}
        for base, args in bases.items():
            subclass = type("Own", (base,), {"__str__": lambda _: "for people", "seconds": 0})
            assert repr(loads(dumps(subclass(*args)))) == repr(base(*args))

    def test_a_text_imports_no_module_and_makes_no_other_object(self) -> None:
        forms = ("dataclass", "enum", "tenure:dataclass", "tenure:member", "tenure:model", "tenure:named-tuple")
        for name in ("this:Zen", "subprocess:Popen", "os:system"):
            for form in forms:
                with self.assertRaisesRegex(ValueError, "has not imported|another kind of class"):
                    loads(json.dumps({"$tenure": form, "value": [name, {}]}))
        assert "this" not in sys.modules

    def test_a_damaged_text_is_a_value_error(self) -> None:
        for seed in range(2000):
            dice = random.Random(seed)
            text = dumps(Box(drawn(dice, 3)))
            at = dice.randrange(len(text))
            try:
                loads(text[:at] + dice.choice(["", "1", "[]", '"', "null"]) + text[at + dice.randrange(6) :])
            except ValueError:
                continue

    def test_errors_and_functions_can_be_pickled(self) -> None:
        assert pickle.loads(pickle.dumps(nothing)) is nothing
        failed = tenure.TaskFailed("no", task="t1", state="failed", output=b"Traceback (most recent call last):\x1b")
        for error in (failed, tenure.Stopped(), tenure.Fatal("no"), tenure.Invalid("no", hint="yes")):
            copy = pickle.loads(pickle.dumps(error))
            assert (type(copy), str(copy), vars(copy)) == (type(error), str(error), vars(error))
        assert "last):\\x1b" in str(pickle.loads(pickle.dumps(failed)).__cause__)


class Arguments(unittest.TestCase):
    def arrives(self, at_caller: Any, at_worker: Any, *args: Any, **kwargs: Any) -> Any:
        args, kwargs = Parameters(at_worker).decode(Parameters(at_caller).write(args, kwargs).encode())
        return at_worker(*args, **kwargs)

    def test_after_any_change_of_the_signature_each_value_reaches_its_parameter_or_the_call_is_refused(self) -> None:
        def function(dice: random.Random) -> Any:
            parameters = [f"{name}=..." for name in dice.sample("abcd", dice.randrange(5))]
            mark = dice.choice(["*rest", "/", "", ""]) if parameters else ""
            parameters.insert(dice.randrange(1, 5), mark)
            plain = eval(f"lambda {', '.join(filter(None, parameters))}: locals()")
            decorated = functools.wraps(plain)(lambda *args, **kwargs: plain(*list(args), **kwargs))
            return dice.choice([plain, plain, decorated])

        def given(arguments: dict[str, Any]) -> dict[str, Any]:
            return {name: value for name, value in arguments.items() if value not in (..., ())}

        outcomes: Counter[bool] = Counter()
        for seed in range(4000):
            dice = random.Random(seed)
            old, new, args = function(dice), function(dice), range(7, dice.randrange(7, 11))
            kwargs = {name: dice.choice([name, [1, 2], None]) for name in dice.sample("abcd", dice.randrange(2))}
            try:
                meant = given(old(*args, **kwargs))
            except TypeError:
                continue
            try:
                assert given(self.arrives(old, new, *args, **kwargs)) == meant, seed
            except (ValueError, TypeError) as error:
                # Only a decorator's wrapper, which takes any arguments, lets a wrong call through to its function.
                assert isinstance(error, ValueError) or hasattr(new, "__wrapped__"), seed
                outcomes[False] += 1
            else:
                outcomes[True] += 1
        assert min(outcomes[True], outcomes[False]) > 300, outcomes

    def test_an_argument_follows_its_parameter(self) -> None:
        assert self.arrives(lambda doc, user: 0, lambda user, doc: (doc, user), 42, 7) == (42, 7)
        assert self.arrives(lambda doc, width=1: 0, lambda doc, page=1, width=1: (page, width), 7, 640) == (1, 640)

    def test_kwargs_do_not_swallow_a_renamed_parameter(self) -> None:
        old, new = (lambda user, force=False, **more: 0), (lambda user, hard=False, **more: (hard, more))
        self.assertRaisesRegex(ValueError, "has the parameter `force`", self.arrives, old, new, 1, True)
        assert self.arrives(old, new, 1, hard=True, force_all=2) == (True, {"force_all": 2})

    def test_equal_calls_have_equal_inputs(self) -> None:
        write, swapped = Parameters(lambda b, a=0: 0).write, Parameters(lambda a, b: 0).write
        inputs = {write([1, 2], {}), write([1], {"a": 2}), write([], {"b": 1, "a": 2}), swapped([2, 1], {})}
        assert inputs == {'{"$tenure": "call", "kwargs": {"a": 2, "b": 1}}'}
        assert write([{0, 8}], {}) == write([{8, 0}], {})

    def test_every_call_that_fits_arrives_as_it_was_made(self) -> None:
        nothing = object()
        functions = [
            lambda a=1: [a],
            lambda a, b=None: [a, b],
            lambda a=nothing, b=2: [a, b],
            lambda *rest: rest,
            lambda a, /, b=2, *rest, c=3, **more: [a, b, rest, c, more],
        ]
        for seed in range(2000):
            dice = random.Random(seed)
            values = [None, 1, [], [1], [1, 2], [[1, 2], 3], {"$tenure": "call", "args": []}, b"x"]
            function, args = dice.choice(functions), dice.choices(values, k=dice.randrange(4))
            kwargs = {name: dice.choice(values) for name in dice.sample("abcd", dice.randrange(2))}
            try:
                Parameters(function)._signature.bind(*args, **kwargs)
            except TypeError:
                continue
            assert self.arrives(function, function, *args, **kwargs) == function(*args, **kwargs), seed

    def test_a_task_from_before_a_new_parameter_runs_with_the_default(self) -> None:
        assert self.arrives(lambda to: 0, lambda to, cc=None: (to, cc), ["ann", "bob"]) == (["ann", "bob"], None)
        assert self.arrives(lambda a, b: 0, lambda a, b, c=80: (a, b, c), 1, 2) == (1, 2, 80)
        assert self.arrives(lambda: 0, lambda a=5: a) == 5

    def test_the_defaults_are_those_of_the_worker(self) -> None:
        assert self.arrives(lambda rates={1: 2}: 0, lambda rates={1: 3}: rates) == {1: 3}  # noqa: B006
        assert self.arrives(lambda a, b=(1,), c=2: 0, lambda a, b=(3,), c=4: (a, b, c), 0, c=5) == (0, (3,), 5)
        assert self.arrives(lambda a, new=1: 0, lambda a: a, [1, 2]) == [1, 2]

    def test_a_decorator_may_supply_an_argument(self) -> None:
        def price(session: str, item: int, *, tax: int = 0) -> Any:
            return session, item, tax

        supplied = functools.wraps(price)(lambda *args, **kwargs: price("session", *args, **kwargs))
        assert self.arrives(supplied, supplied, [1, 2]) == ("session", [1, 2], 0)
        assert self.arrives(supplied, supplied, item=1, tax=2) == ("session", 1, 2)
        bound = functools.update_wrapper(functools.partial(price, "session"), price)
        assert self.arrives(bound, bound, 1) == ("session", 1, 0)
