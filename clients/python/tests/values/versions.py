"""Two random versions of an application, and a model of what the receiver must do with a call of the other one."""

from __future__ import annotations

import dataclasses
import random
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date
from decimal import Decimal
from enum import Enum, Flag
from types import ModuleType
from typing import Any
from unittest import mock

from pydantic import BaseModel

#: The annotations of values, each with the source of a sample. ``{}`` stands for a member of the enum.
LEAVES = {
    "int": "7",
    "float": "1.5",
    "str": "'{}'",
    "Status": "Status('{}')",
    "Decimal": "Decimal('1.5')",
    "date": "date(2026, 1, 2)",
    "Text": "'2026-01-02'",
    "Line": "Line(count=1)",
    "Entries": "dict(count=1)",
    "Level": "Level['{}']",
    "Access": "Access['{}'] | Access.paid",
    "Span": "Span(*Span._fields)",
    "Index": "{{(1, Level['{}']): 2}}",
}
CONTAINERS = {"%s": "%s", "list[%s]": "[%s]", "tuple[%s, ...]": "(%s,)", "dict[str, %s]": "dict(key=%s)"}

#: The pairs of annotations for which the receiver can build its own type from the sender's value.
CONVERSIONS = {("int", "float"), ("int", "Decimal"), ("float", "Decimal"), ("str", "Status"), ("Text", "date")}
CONVERSIONS |= {("Entries", "Line"), ("str", "Text"), ("Text", "str")}

MODULE = "drawn_shop"

#: A container and a leaf.
Type = tuple[str, str]


@dataclasses.dataclass(frozen=True)
class Version:
    enum_base: str
    members: tuple[str, ...]
    #: ``None`` for a dataclass, or else the setting ``extra`` of a model.
    extra: str | None
    #: The fields of ``Order``, and the parameters of the function. All have the default ``None``.
    fields: dict[str, Type]
    parameters: dict[str, Type]
    #: True if a dataclass adds an attribute to its instances.
    has_attribute: bool = False
    #: The base of ``Level``, whose members are ``members`` with the values of ``auto()``.
    level_base: str = "Enum"
    #: The fields of the named tuple ``Span``. In a sample, each has its name as its value.
    span: tuple[str, ...] = ("start", "end")

    def source(self) -> str:
        def declared(types: dict[str, Type]) -> list[str]:
            return [f"{name}: {container % leaf} = None" for name, (container, leaf) in types.items()]

        head = f"class Order(BaseModel, extra={self.extra!r}):" if self.extra else "@dataclass\nclass Order:"
        lines = ["from dataclasses import dataclass", "from enum import IntEnum, IntFlag, auto"]
        lines += ["from typing import Literal, NamedTuple", "Text, Entries = str, dict[str, int]"]
        lines += [f"class Status({self.enum_base}):", *(f" {name.upper()} = {name!r}" for name in self.members)]
        lines += [f"class Level({self.level_base}):", *(f" {name} = auto()" for name in self.members)]
        lines += ["class Access(IntFlag):", *(f" {name} = auto()" for name in self.members)]
        lines += ["Index = dict[tuple[int, Level], int]"]
        lines += [
            "class Span(NamedTuple):",
            *(f" {name}: Literal['start', 'step', 'end', None] = None" for name in self.span),
        ]
        lines += [
            "@dataclass",
            "class Line:",
            " count: int",
            head,
            " pass",
            *(f" {it}" for it in declared(self.fields)),
        ]
        if self.has_attribute and not self.extra:
            lines += [" def __post_init__(self): self.memo = None"]
        return "\n".join([*lines, f"def ship({', '.join(declared(self.parameters))}): return locals()"])

    def value(self, type: Type, member: str) -> str:
        """Return the source of a value."""
        fields = (f"{name}={self.value(it, member)}" for name, it in self.fields.items())
        return CONTAINERS[type[0]] % (
            f"Order({', '.join(fields)})" if type[1] == "Order" else LEAVES[type[1]].format(member)
        )

    @contextmanager
    def imported(self) -> Iterator[dict[str, Any]]:
        """Make this the only version in the process, and yield its names."""
        module = ModuleType(MODULE)
        vars(module).update(BaseModel=BaseModel, Enum=Enum, Decimal=Decimal, date=date)
        with mock.patch.dict("tenure._forms.names._SENT", clear=True):
            sys.modules[MODULE] = module
            try:
                exec(compile(self.source(), MODULE, "exec", dont_inherit=True), vars(module))
                yield vars(module)
            finally:
                del sys.modules[MODULE]


def draw(dice: random.Random) -> tuple[Version, Version]:
    """Return a version, and one with up to four changes."""
    parameters = [("order", (dice.choice([*CONTAINERS]), "Order")), ("a", _type(dice)), ("b", _type(dice))]
    new = old = Version(
        enum_base=dice.choice(["Enum", "str, Enum"]),
        members=("paid", "sent"),
        extra=dice.choice([None, None, "forbid", "ignore"]),
        fields={"x": _type(dice), "y": _type(dice)},
        parameters=dict(dice.sample(parameters, dice.randrange(4))),
        has_attribute=dice.random() < 0.5,
        level_base=dice.choice(["Enum", "IntEnum"]),
    )
    for _ in range(dice.randrange(5)):
        changes: list[dict[str, Any]] = [{"has_attribute": not new.has_attribute}]
        changes += [{"members": _reordered(dice, ["paid", *dice.sample(["sent", "lost"], dice.randrange(3))])}] * 2
        changes += [{"span": _reordered(dice, dice.sample(["start", "step", "end"], dice.randint(2, 3)))}] * 2
        changes += [{part: _changed(dice, getattr(new, part))} for part in ("fields", "parameters") * 3]
        new = dataclasses.replace(new, **dice.choice(changes))
    return old, new


def _reordered(dice: random.Random, items: list[Any]) -> tuple[Any, ...]:
    return tuple(dice.sample(items, len(items)))


def _type(dice: random.Random) -> Type:
    return dice.choice(["%s", *CONTAINERS]), dice.choice([*LEAVES, "Level", "Span"])


def _changed(dice: random.Random, types: dict[str, Type]) -> dict[str, Type]:
    """Insert an entry, remove one, reorder them, or give one another type."""
    names, change = [name for name in types if name != "order"], dice.randrange(5)
    if change == 0 or not names:
        entries = [(name, it) for name, it in types.items() if name != "added"]
        entries.insert(dice.randint(0, len(entries)), ("added", _type(dice)))
        return dict(entries)
    if change == 1:
        return dict(dice.sample([*types.items()], len(types) - 1))
    if change == 4:
        return dict(_reordered(dice, [*types.items()]))
    name = dice.choice(names)
    container, leaf = types[name]
    convertible = [(container, new) for old, new in sorted(CONVERSIONS) if old == leaf]
    return {**types, name: dice.choice(convertible or [_type(dice)]) if change == 2 else _type(dice)}


def must_arrive(sender: Version, receiver: Version, sent: Type, wanted: Type | None, member: str) -> bool:
    """Return true if the receiver has no reason to pause a task for this value."""
    if wanted is None or sent[0] != wanted[0] or (sent[1] != wanted[1] and (sent[1], wanted[1]) not in CONVERSIONS):
        return False
    if sent[1] == "Order":
        return all(
            must_arrive(sender, receiver, it, receiver.fields.get(name), member) for name, it in sender.fields.items()
        )
    if sent[1] == "Span":
        return {*sender.span} <= {*receiver.span}
    return member in receiver.members or not {sent[1], wanted[1]} & {"Status", "Level", "Access", "Index"}


def has_type(value: Any, type: Type, version: Version, names: dict[str, Any]) -> bool:
    """Return true if a value is exactly as annotated."""
    container, leaf = type
    if container != "%s":
        items = value.values() if isinstance(value, dict) else value
        is_container = value.__class__.__name__ == container.partition("[")[0]
        return is_container and all(has_type(item, ("%s", leaf), version, names) for item in items)
    if leaf == "Entries":
        return has_type(value, ("dict[str, %s]", "int"), version, names)
    if leaf == "Index":
        return all(isinstance(level, names["Level"]) for _, level in value)
    if not isinstance(value, (int, float) if leaf == "float" else eval(leaf, names)):
        return False
    fields = [(getattr(value, name), it) for name, it in version.fields.items()] if leaf == "Order" else []
    return all(item is None or has_type(item, it, version, names) for item, it in fields)


def meaning(value: Any) -> Any:
    """Return the content of a value by its names, without its types and without the defaults."""
    if isinstance(value, BaseModel) or dataclasses.is_dataclass(value):
        value = vars(value)
    if hasattr(value, "_asdict"):
        value = value._asdict()
    if isinstance(value, dict):
        return {str(meaning(key)): meaning(item) for key, item in value.items() if item is not None}
    if isinstance(value, (list, tuple)):
        return [meaning(item) for item in value]
    if isinstance(value, Flag):
        return {it.name for it in type(value) if it in value}
    return str(value.name.lower() if isinstance(value, Enum) else value)
