"""Random values with their annotations, and a comparison that includes all types."""

import dataclasses
import enum
import random
from collections import Counter, OrderedDict
from collections.abc import Mapping
from datetime import date, datetime, timedelta
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple, NewType, Optional, TypedDict, Union
from uuid import UUID
from zoneinfo import ZoneInfo

import numpy
import pandas
from numpy.typing import NDArray
from pydantic import BaseModel, HttpUrl


class Size(enum.IntEnum):
    SMALL = 1


class Colour(str, enum.Enum):
    RED = "1"


class Mode(enum.Enum):
    FAST = "fast"


class Shelf(NamedTuple):
    size: Size
    stock: dict[int, int]


class Order(TypedDict):
    place: tuple[int, Colour]


@dataclasses.dataclass
class Parcel:
    content: Any


class Patch(BaseModel):
    url: Optional[HttpUrl] = None
    title: str = ""
    stock: dict[int, Size] = {}


#: The keys that JSON turns into texts.
KEYS = [(17, int), ("17", str), (0.5, float), (True, bool), (None, Optional[int]), (Size.SMALL, Size)]
KEYS += [(Colour.RED, Colour), (3, NewType("Id", int)), (2, Literal[2]), ("2", Union[int, str])]

#: The values that Django allows, too.
PLAIN = [*KEYS, (Shelf(Size.SMALL, {1: 2}), Shelf), ({"place": (1, Colour.RED)}, Order), (b"ab", bytes)]
PLAIN += [(Counter({1: 2}), Counter[int]), (OrderedDict(b=1, a=2), OrderedDict[str, int]), ([], list[Size])]

#: The values whose plain JSON fits another member of their union.
AMBIGUOUS = [(Size.SMALL, Union[int, Size]), ({1: 1, "2": 2}, dict[Union[int, str], int])]
AMBIGUOUS += [((1, 2), Union[list[int], tuple[int, int]]), ({Colour.RED: 1}, dict[Union[str, Colour], int])]

TAGGED = [
    (Mode.FAST, Mode),
    (Decimal("1.10"), Decimal),
    ({UUID(int=7): timedelta(1)}, dict[UUID, timedelta]),
    ({(1, Size.SMALL): date(2026, 1, 2)}, dict[tuple[int, Size], date]),
    (datetime(2026, 10, 25, 2, 30, fold=1, tzinfo=ZoneInfo("Europe/Berlin")), datetime),
    (frozenset({(1, 2)}), frozenset[tuple[int, int]]),
    (Parcel({1: (Colour.RED,)}), Parcel),
    (Patch(stock={1: 1}), Patch),
    (Patch(url="https://example.com"), Patch),
    (numpy.array([[1.5, numpy.nan]], "f4"), NDArray[numpy.float32]),
    (pandas.Series(["a", None], dtype="category"), pandas.Series),
    (pandas.DataFrame({1: [0.5, None]}, pandas.date_range("2026", periods=2, tz="Asia/Tokyo")), pandas.DataFrame),
]


def draw(seed, leaves):
    """Return a value and its annotation. The first seeds give each leaf alone."""
    return leaves[seed] if seed < len(leaves) else _draw(random.Random(seed), leaves, 1 + seed % 3)


def _draw(dice, leaves, depth):
    if not depth:
        return dice.choice(leaves)
    (value, wanted), (other, others), (key, keys) = (*(_draw(dice, leaves, depth - 1) for _ in "ab"), dice.choice(KEYS))
    return dice.choice(
        [
            ([value, value], list[wanted]),
            ((value,), tuple[wanted, ...]),
            ((value, other), tuple[wanted, others]),
            ({key: value}, dice.choice([dict, Mapping])[keys, wanted]),
            (value, Optional[wanted]),
            (value, Annotated[wanted, "note"]),
            *([([value, other], list[Union[wanted, others]])] if leaves[-1] is AMBIGUOUS[-1] else []),
        ]
    )


def described(value):
    """Return a string that differs if two values or any of their types differ."""
    if isinstance(value, (pandas.DataFrame, pandas.Series)):
        return f"{value!r} {value.dtypes!r} {value.index!r}"
    if isinstance(value, BaseModel):
        return f"{value!r} {sorted(value.model_fields_set)}"
    if isinstance(value, (list, tuple, dict)):
        items = [part for item in value.items() for part in item] if isinstance(value, dict) else value
        return f"{type(value).__name__}({', '.join(map(described, items))})"
    return repr(value)


def echo_of(wanted, name):
    """Return a function that returns its argument, together with the description of what it has received."""

    def echo(value):
        return value, described(value)

    echo.__name__ = echo.__qualname__ = name
    echo.__annotations__ = {"value": wanted, "return": tuple[wanted, str]}
    return echo
