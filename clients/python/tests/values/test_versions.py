"""Calls and stored values between two versions of an application."""

from __future__ import annotations

import enum
import json
import random
import sys
import unittest
from collections import Counter, namedtuple
from dataclasses import dataclass, make_dataclass
from decimal import Decimal
from typing import Annotated, Any, Optional
from unittest import mock

import pydantic
from django.utils.functional import lazystr
from pydantic import AliasChoices, AwareDatetime, Field, HttpUrl, create_model

from tenure._calls.results import read_result
from tenure._forms.annotations import fitted
from tenure._forms.arguments import Parameters, is_from_code
from tenure._forms.fields import value_of
from tenure._forms.names import name_of
from tenure._forms.values import dumps
from values.test_annotations import called, taking
from values.versions import Version, draw, has_type, meaning, must_arrive


class Drawn(unittest.TestCase):
    def test_each_value_arrives_with_its_meaning_or_pauses_for_a_reason(self) -> None:
        outcomes: Counter[bool] = Counter()
        for seed in range(400):
            old, new = draw(dice := random.Random(seed))
            for sender, receiver in ((old, new), (new, old)):
                with self.subTest(seed=seed, sender=sender, receiver=receiver):
                    outcomes[self.check(dice, sender, receiver)] += 1
        assert min(outcomes[True], outcomes[False]) > 100, outcomes

    def check(self, dice: random.Random, sender: Version, receiver: Version) -> bool:
        """Send the same values as a call and as stored values. Returns true if the call has arrived."""
        member, count = dice.choice(sender.members), dice.randint(0, len(sender.parameters))
        with sender.imported() as names:
            values = {name: eval(sender.value(type, member), names) for name, type in sender.parameters.items()}
            input = (
                Parameters(names["ship"]).write([*values.values()][:count], dict([*values.items()][count:])).encode()
            )
            stored = {name: dumps(value).encode() for name, value in values.items()}
        fits = {
            name: must_arrive(sender, receiver, type, receiver.parameters.get(name), member)
            for name, type in sender.parameters.items()
        }

        def check_value(name: str, value: Any) -> None:
            assert has_type(value, receiver.parameters[name], receiver, names)
            self.assertEqual(meaning(value), meaning(values[name]))

        with receiver.imported() as names:
            for name in stored.keys() & receiver.parameters.keys():
                try:
                    check_value(name, fitted(value_of(stored[name]), names["ship"].__annotations__[name]))
                except ValueError:
                    assert not fits[name]
            try:
                args, kwargs = Parameters(names["ship"]).decode(input)
            except ValueError:
                assert is_from_code(input, None) and not all(fits.values())
                return False
            got = {name: value for name, value in names["ship"](*args, **kwargs).items() if value is not None}
            assert got.keys() == values.keys()
            for name, value in got.items():
                check_value(name, value)
        return True


class Status(enum.Enum):
    PAID = "paid"


def received(value: Any, *classes: type) -> Any:
    """Return a value as it arrives in a call, if the receiver has these classes in place of the sender's."""
    text = Parameters(taking(Any)).write([value], {})
    for cls in classes:
        cls.__module__ = type(value).__module__
    with mock.patch.dict("tenure._forms.names._SENT", {name_of(cls): cls for cls in classes}, clear=True):
        return Parameters(taking(classes[0] if classes else Any)).decode(text.encode())[0][0]


class Examples(unittest.TestCase):
    def test_a_call_without_arguments_or_with_only_one_may_pause(self) -> None:
        for old, args, new in ((lambda a: a, [42], lambda: 0), (lambda: 0, [], lambda a: a)):
            input = Parameters(old).write(args, {}).encode()
            self.assertRaises(ValueError, Parameters(new).decode, input)
            assert is_from_code(input, None)

    def test_the_members_of_a_set_get_their_annotated_type(self) -> None:
        assert called(taking(set[Status]), {"paid"}) == {Status.PAID}

    def test_a_class_that_is_missing_or_of_another_kind_is_named(self) -> None:
        cart = make_dataclass("Cart", [])()
        self.assertRaisesRegex(ValueError, "has not imported the class `Cart`", received, cart)
        self.assertRaisesRegex(ValueError, "another kind of class", received, cart, create_model("Cart"))

    def test_a_renamed_member_needs_its_old_name_as_an_alias(self) -> None:
        old, renamed = enum.IntEnum("Level", "LOW HIGH"), enum.IntEnum("Level", "LOW URGENT")
        aliased = enum.IntEnum("Level", {"URGENT": 7, "HIGH": 7})
        self.assertRaisesRegex(ValueError, "lacks a member", received, old.HIGH, renamed)
        assert received(old.HIGH, aliased) is aliased.URGENT

    def test_a_bit_without_a_name_does_not_become_a_new_member(self) -> None:
        old, new = enum.IntFlag("Mode", "READ"), enum.IntFlag("Mode", "READ DELETE")
        self.assertRaisesRegex(ValueError, "has no name", received, old(3), new)
        self.assertRaisesRegex(ValueError, "has no name", received, old(7), enum.IntFlag("Mode", {"READ": 1, "ALL": 6}))

    def test_a_flag_with_several_bits_keeps_its_name(self) -> None:
        old = enum.IntFlag("Mode", {"READ": 3, "DELETE": 12, "ALL": 15})
        new = enum.IntFlag("Mode", {"DELETE": 3, "READ": 12, "GRANT": 16, "ALL": 31})
        assert received(old.READ, new) is new.READ
        assert received(old.ALL, new) == new.READ | new.DELETE
        overlapping = enum.IntFlag("Mode", {"ONE": 1, "LOW": 3, "MIDDLE": 6})
        assert [received(overlapping(bits), overlapping) for bits in range(16)] == [*range(16)]

    def test_a_renamed_or_removed_field_is_not_ignored(self) -> None:
        old = make_dataclass("Bill", [("total", int)], namespace={"__post_init__": lambda _: None})
        new = make_dataclass("Bill", [("sum", int, 0)], namespace={"__post_init__": lambda _: None})
        empty = make_dataclass("Bill", [], namespace={"__post_init__": lambda _: None})
        before, after = namedtuple("Row", "total"), namedtuple("Row", "sum", defaults=[0])
        for value, cls in ((old(5), new), (old(5), empty), (before(5), after)):
            self.assertRaisesRegex(ValueError, "no field `total`", received, value, cls)
            text = dumps(value).encode()
            with mock.patch.dict("tenure._forms.names._SENT", {name_of(cls): cls}):
                self.assertRaisesRegex(ValueError, "no field `total`", value_of, text)

    def test_a_renamed_field_gets_the_value_of_its_alias(self) -> None:
        old, choices = (create_model("Cart", discount=(int, 0))), AliasChoices("rebate", "discount")
        for field in (Field(0, alias="discount"), Field(validation_alias="discount"), Field(validation_alias=choices)):
            cart = received(old(discount=5), create_model("Cart", rebate=(int, field)))
            assert (vars(cart), cart.model_fields_set) == ({"rebate": 5}, {"rebate"})

    def test_a_new_field_gets_its_validated_default(self) -> None:
        old, new = (create_model("Cart")), create_model("Cart", fee=(Decimal, Field("1.5", validate_default=True)))
        assert received(old(), new).fee == Decimal("1.5")

    def test_a_new_field_of_a_pydantic_dataclass_gets_the_default_in_its_declaration(self) -> None:
        def version(annotation: Any, *default: Any, decorate: Any = pydantic.dataclasses.dataclass) -> Any:
            body = {"__annotations__": {"added": annotation}, **dict(zip(["added"], default))}
            return decorate(type("Mail", (), body))

        old = make_dataclass("Mail", [])
        for new, default in (
            (version(bool, Field(default=False)), False),
            (version(bool, Field(default=False), decorate=dataclass), False),
            (version(list, Field(default_factory=list)), []),
            (version(Annotated[int, Field(default=3)]), 3),
            (version(int, Field(default="3", validate_default=True)), 3),
            (version(int, 3), 3),
        ):
            assert received(old(), new).added == default
        self.assertRaisesRegex(ValueError, "`added`.*missing", received, old(), version(int, Field(gt=0)))
        old = make_dataclass("Mail", [("before", int)])
        assert received(old(7), version(int, Field(default=0, alias="before"))).added == 7

    def test_pydantic_converts_to_the_types_that_only_it_knows(self) -> None:
        old = create_model("Site", url=(str, ...))
        new, other = create_model("Site", url=(HttpUrl, ...)), create_model("Site", url=(AwareDatetime, ...))
        assert received(old(url="https://a.example"), new) == new(url="https://a.example")
        self.assertRaisesRegex(ValueError, "field `url`", received, old(url="https://a.example"), other)

    def test_a_model_keeps_its_names_in_every_form(self) -> None:
        old, new = enum.IntEnum("Level", "LOW HIGH"), enum.IntEnum("Level", "LOW MIDDLE HIGH")
        for more in ({"url": (HttpUrl, HttpUrl("https://a.example"))}, {"__config__": {"use_enum_values": True}}):
            before, after = (create_model("Alarm", level=(Optional[cls], ...), **more) for cls in (old, new))
            assert repr(received(before(level=old.HIGH), after, new)) == repr(after(level=new.HIGH))
            self.assertRaisesRegex(
                ValueError, "no field `level`", received, before(level=None), create_model("Alarm", **more)
            )
        mixed = create_model("Alarm", pair=(tuple[HttpUrl, old], ...))
        self.assertRaisesRegex(TypeError, "would lose its names", dumps, mixed(pair=("https://a.example", old.HIGH)))

    def test_a_model_that_stores_enum_values_gets_a_member_only_where_it_had_one(self) -> None:
        fields: Any = {"status": (Status, Status.PAID), "all": (list[Status], [Status.PAID]), "other": (Any, None)}
        order: Any = create_model("Order", __config__={"use_enum_values": True}, **fields)
        assigned = order(status="paid")
        assigned.status = Status.PAID
        for value in (order(), order(status="paid", all=["paid"]), order(other=Status.PAID), assigned):
            assert repr(received(value, order, Status)) == repr(value)

    def test_a_class_is_found_although_other_modules_have_the_last_name_of_its_own(self) -> None:
        output = dumps(Status.PAID).replace(__name__, "tasks")
        with mock.patch.dict(sys.modules, {"app.tasks": sys.modules[__name__], "other.tasks": json}):
            assert read_result(None, {"id": "t1", "state": "done", "output": output}) is Status.PAID

    def test_a_lazy_string_of_django_arrives_as_a_string(self) -> None:
        assert type(called(taking(str), lazystr("a"))) is str
        assert called(taking(Any), {lazystr("a"): [lazystr("b")]}) == {"a": ["b"]}
