"""Two random versions of an application, and a model of what the receiver must do with a call of the other one."""

from __future__ import annotations

import dataclasses
import random
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import date
from decimal import Decimal
from enum import Enum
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
    "Span": "Span(*Span._fields)",
}
CONTAINERS = {"%s": "%s", "list[%s]": "[%s]", "tuple[%s, ...]": "(%s,)", "dict[str, %s]": "dict(key=%s)"}

#: The pairs of annotations for which the receiver can build its own type from the sender's value.
CONVERSIONS = {("int", "float"), ("int", "Decimal"), ("float", "Decimal"), ("str", "Status"), ("Text", "date")}
CONVERSIONS |= {("Entries", "Line"), ("str", "Text"), ("Text", "str")}

#: A container and a leaf.
Type = tuple[str, str]


@dataclasses.dataclass(frozen=True)
class Version:
    module: str
    enum_base: str
    members: tuple[str, ...]
    #: ``None`` for a dataclass, or else the setting ``extra`` of a model.
    extra: str | None
    #: The fields of ``Order``, and the parameters of the function. All have the default ``None``.
    fields: dict[str, Type]
    parameters: dict[str, Type]
    #: True if a dataclass adds an attribute to its instances, and assigns the names of fields on other objects.
    has_methods: bool = False
    #: The base of ``Level``, whose members are ``members`` with the values of ``auto()``.
    level_base: str = "Enum"
    #: The fields of the named tuple ``Span``. In a sample, each has its name as its value.
    span: tuple[str, ...] = ("start", "end")

    def source(self) -> str:
        def declared(types: dict[str, Type]) -> list[str]:
            return [f"{name}: {container % leaf} = None" for name, (container, leaf) in types.items()]

        head = f"class Order(BaseModel, extra={self.extra!r}):" if self.extra else "@dataclass\nclass Order:"
        lines = ["from dataclasses import dataclass", "from enum import IntEnum, auto"]
        lines += ["from typing import NamedTuple, Optional", "Text, Entries = str, dict[str, int]"]
        lines += [f"class Status({self.enum_base}):", *(f" {name.upper()} = {name!r}" for name in self.members)]
        lines += [f"class Level({self.level_base}):", *(f" {name} = auto()" for name in self.members)]
        lines += ["class Span(NamedTuple):", *(f" {name}: Optional[str] = None" for name in self.span)]
        lines += [
            "@dataclass",
            "class Line:",
            " count: int",
            head,
            " pass",
            *(f" {it}" for it in declared(self.fields)),
        ]
        if self.has_methods and not self.extra:
            lines += [" def __post_init__(self): self.memo = None", " def save(self, row): row.y = row.added = 1"]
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
        module = ModuleType(self.module)
        vars(module).update(BaseModel=BaseModel, Enum=Enum, Decimal=Decimal, date=date)
        with mock.patch.dict("tenure._forms.values._SENT", clear=True):
            sys.modules[self.module] = module
            try:
                exec(compile(self.source(), self.module, "exec", dont_inherit=True), vars(module))
                yield vars(module)
            finally:
                del sys.modules[self.module]


def draw(dice: random.Random) -> tuple[Version, Version]:
    """Return a version, and one with up to three changes."""
    parameters = [("order", (dice.choice([*CONTAINERS]), "Order")), ("a", _type(dice)), ("b", _type(dice))]
    new = old = Version(
        module="drawn_shop",
        enum_base=dice.choice(["Enum", "str, Enum"]),
        members=("paid", "sent"),
        extra=dice.choice([None, None, "forbid", "ignore"]),
        fields={"x": _type(dice), "y": _type(dice)},
        parameters=dict(dice.sample(parameters, dice.randrange(4))),
        has_methods=dice.random() < 0.5,
        level_base=dice.choice(["Enum", "IntEnum"]),
    )
    for _ in range(dice.randrange(4)):
        changes = [{"module": "drawn_models"}, {"members": ("paid",)}, {"members": ("paid", "sent", "lost")}]
        changes += [{"has_methods": not new.has_methods}, {"members": ("paid", "lost", "sent")}]
        changes += [{"span": dice.choice([("start", "step", "end"), ("start", "end", "step"), ("end", "start")])}]
        changes += [{part: _changed(dice, getattr(new, part))} for part in ("fields", "parameters") * 3]
        new = dataclasses.replace(new, **dice.choice(changes))
    return old, new


def _type(dice: random.Random) -> Type:
    return dice.choice(["%s", *CONTAINERS]), dice.choice([*LEAVES, "Level", "Span"])


def _changed(dice: random.Random, types: dict[str, Type]) -> dict[str, Type]:
    """Add an entry, remove the last one, or give one another type."""
    names, change = [name for name in types if name != "order"], dice.randrange(4)
    if change == 0 or not names:
        return {**types, "added": _type(dice)}
    if change == 1:
        return dict([*types.items()][:-1])
    name = dice.choice(names)
    container, leaf = types[name]
    convertible = [(container, new) for old, new in sorted(CONVERSIONS) if old == leaf]
    return {**types, name: dice.choice(convertible or [_type(dice)]) if change == 2 else _type(dice)}


def must_arrive(sender: Version, receiver: Version, sent: Type, wanted: Type | None, member: str) -> bool:
    """Return true if the receiver has no reason to pause a task for this value."""
    if wanted is None or sent[0] != wanted[0] or (sent[1] != wanted[1] and (sent[1], wanted[1]) not in CONVERSIONS):
        return False
    if sent[1] != "Order":
        return keeps_place(sender, receiver, sent[1], member) and (wanted[1] != "Status" or member in receiver.members)
    if not all(keeps_place(sender, receiver, leaf, member) for _, leaf in sender.fields.values()):
        return False  # This also holds for a field that the receiver would drop.
    fields = [name for name in sender.fields if name in receiver.fields or receiver.extra != "ignore"]
    return all(must_arrive(sender, receiver, sender.fields[it], receiver.fields.get(it), member) for it in fields)


def keeps_place(sender: Version, receiver: Version, leaf: str, member: str) -> bool:
    """Return false for a member or a named tuple whose positions differ at the receiver."""
    if leaf == "Span":
        return sender.span == receiver.span[: len(sender.span)]
    return leaf != "Level" or (member in receiver.members and _same_place(member, sender.members, receiver.members))


def _same_place(name: str, first: tuple[str, ...], second: tuple[str, ...]) -> bool:
    return first.index(name) == second.index(name)


def has_type(value: Any, type: Type, version: Version, names: dict[str, Any]) -> bool:
    """Return true if a value is exactly as annotated."""
    container, leaf = type
    if container != "%s":
        items = value.values() if isinstance(value, dict) else value
        is_container = value.__class__.__name__ == container.partition("[")[0]
        return is_container and all(has_type(item, ("%s", leaf), version, names) for item in items)
    if leaf == "Entries":
        return has_type(value, ("dict[str, %s]", "int"), version, names)
    if not isinstance(value, (int, float) if leaf == "float" else eval(leaf, names)):
        return False
    fields = [(getattr(value, name), it) for name, it in version.fields.items()] if leaf == "Order" else []
    return all(item is None or has_type(item, it, version, names) for item, it in fields)


def meaning(value: Any, without: frozenset[str] = frozenset()) -> Any:
    """Return the content of a value without its types, and without the given fields."""
    if isinstance(value, BaseModel) or dataclasses.is_dataclass(value):
        value = {name: item for name, item in vars(value).items() if name not in without}
    if hasattr(value, "_asdict"):
        value = value._asdict()
    if isinstance(value, dict):
        return {key: meaning(item, without) for key, item in value.items() if item is not None}
    if isinstance(value, (list, tuple)):
        return [meaning(item, without) for item in value]
    return str(value.name.lower() if isinstance(value, Enum) else value)
