"""The comparison of the inputs of children, and the types of their results."""

from __future__ import annotations

import enum
import json
import random
import unittest
from collections import Counter
from contextvars import Context
from typing import Annotated, Any, Literal, NamedTuple, NewType, Optional, TypedDict, Union

import tenure
from tenure._forms.annotations import fitted
from tenure._workflows.inputs import call_indexes_of


class Size(enum.IntEnum):
    SMALL = 1


class Colour(str, enum.Enum):
    RED = "1"


class Shelf(NamedTuple):
    size: Size
    stock: dict[int, int]


class Order(TypedDict):
    place: tuple[int, Colour]


KEYS = [(17, int), ("17", str), (0.5, float), (True, bool), (None, Optional[int]), (Size.SMALL, Size)]
KEYS += [(Colour.RED, Colour), (3, NewType("Id", int)), (2, Literal[2]), ("2", Union[int, str])]
LEAVES = [
    *KEYS,
    (Shelf(Size.SMALL, {1: 2}), Shelf),
    ({"place": (1, Colour.RED)}, Order),
    (Counter({1: 2}), Counter[int]),
]


def draw(dice: random.Random, depth: int) -> tuple[Any, Any]:
    """Return a value with its type."""
    if not depth:
        return dice.choice(LEAVES)
    (value, wanted), (key, keys) = draw(dice, depth - 1), dice.choice(KEYS)
    containers = [([value], list[wanted]), ((value, value), tuple[wanted, ...]), ((key, value), tuple[keys, wanted])]
    others = [({key: value}, dict[keys, wanted]), (value, Optional[wanted]), (value, Annotated[wanted, "note"])]
    return dice.choice(containers + others)


@tenure.task
def move(source: Any, target: Any = None) -> None:
    pass


def places(stored: list[str], *calls: tenure.Call[Any]) -> list[int | None]:
    return call_indexes_of([{"kind": "move", "input": text} for text in stored], calls)


class Results(unittest.TestCase):
    def test_an_annotation_brings_back_the_types_of_plain_json(self) -> None:
        for seed in range(500):
            value, wanted = draw(random.Random(seed), seed % 4)
            assert repr(fitted(json.loads(json.dumps(value)), wanted)) == repr(value), (seed, wanted)

    def test_a_key_that_does_not_fit_is_refused(self) -> None:
        for value in ({"all": 1, "007": 2}, {"1": 1, "1.0": 2}):
            self.assertRaises(ValueError, fitted, value, dict[int, int])


class Inputs(unittest.TestCase):
    def test_a_set_is_submitted_in_a_fixed_order_and_answered_in_its_own(self) -> None:
        ran: list[str] = []
        child, items = tenure.task(name="echo-member")(lambda item: ran.append(item) or item), set("abcdefghijkl")
        assert Context().run(lambda: tenure.current().map("all", child, items)) == list(items)
        assert ran == sorted(items)

    def test_the_way_in_which_arguments_are_given_does_not_count(self) -> None:
        stored = ["[1, 2]    ", '{"$tenure": "call", "args": [2], "kwargs": {"target": 1}}', "[3, null]   \t"]
        calls = move.with_args(source=3), move.with_args(2, 1), move.with_args(target=2, source=1)
        assert places(stored, *calls) == [2, 1, 0]

    def test_the_listed_headers_name_the_arguments_of_an_earlier_signature(self) -> None:
        child = {"kind": "move", "input": "[1, 2]    ", "headers": {"tenure-names": "move(target, source)"}}
        assert call_indexes_of([child], [move.with_args(source=2, target=1)]) == [0]

    def test_the_order_counts_in_a_list_and_not_in_a_set(self) -> None:
        stored = ['{"a": {"$tenure": "set", "value": [2, 1]}}', '{"a": [2, 1]}']
        assert places(stored, move.with_args({"a": [1, 2]}), move.with_args({"a": {1, 2}})) == [1, None]

    def test_a_child_needs_a_call_of_its_own_with_its_kind(self) -> None:
        assert places(["1", "1"], tenure.Call("copy", [1]), tenure.Call("move", [1])) == [1, None]
