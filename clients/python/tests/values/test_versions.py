"""Calls and results between two versions of an application."""

from __future__ import annotations

import enum
import itertools
import json
import random
import sys
import tempfile
import unittest
import warnings
from collections import Counter, namedtuple
from dataclasses import dataclass, make_dataclass
from datetime import date, datetime, timezone
from decimal import Decimal
from pathlib import Path
from typing import Annotated, Any, Literal, NamedTuple, Union
from unittest import mock

import pydantic
from django.utils.functional import lazystr
from pydantic import AfterValidator, AliasChoices, AwareDatetime, BaseModel, Field, HttpUrl, create_model
from waiting import LONG

import tenure.testing
from tenure._calls.results import read_result
from tenure._forms import remarks
from tenure._forms.arguments import Parameters, is_from_code
from tenure._forms.decoding import from_json
from tenure._forms.header import HEADER, header_in
from tenure._forms.values import dumps
from tenure._submission.describe import call_of, describe, resolve
from values.test_annotations import Case, called, taking
from values.versions import Version, draw, has_type, meaning, must_arrive

NUMBERS = itertools.count()


def sent(function: Any, way: Any, /, *args: Any, **kwargs: Any) -> tuple[bytes, Any]:
    """Return the input and the header that a worker gets for a call."""
    kind = f"ship-{next(NUMBERS)}"
    new, _ = resolve(tenure.Call(tenure.task(name=kind)(function), args, kwargs), (), way)
    return new["payload_text"].encode(), header_in(new.get("headers", {}), kind)


class Drawn(Case):
    def test_each_call_arrives_as_the_receiver_annotates_it_or_pauses(self) -> None:
        outcomes: Counter[str] = Counter()
        for seed in range(400):
            old, new = draw(dice := random.Random(seed))
            for sender, receiver in ((old, new), (new, old)):
                with self.subTest(seed=seed, sender=sender, receiver=receiver):
                    outcomes[self.check(dice, sender, receiver)] += 1
        assert min(outcomes["paused"], outcomes["arrived"]) > 100 and outcomes["dropped"], outcomes

    def check(self, dice: random.Random, sender: Version, receiver: Version) -> str:
        member, given = dice.choice(sender.members), [*sender.parameters]
        # A positional argument has no name, so only the parameters that have kept their places get one.
        common = next((n for n, pair in enumerate(zip(given, receiver.parameters)) if pair[0] != pair[1]), len(given))
        count = dice.randint(0, common)
        with sender.imported() as names:
            values = {name: eval(sender.value(sender.parameters[name], member), names) for name in given}
            args, kwargs = [values[name] for name in given[:count]], {name: values[name] for name in given[count:]}
            input = sent(names["ship"], dice.choice(["task", "job"]), *args, **kwargs)
        with receiver.imported() as names, mock.patch("logging.Logger.warning") as warning:
            remarks._LOGGED.clear()
            try:
                args, kwargs = Parameters(names["ship"]).decode(*input)
            except ValueError:
                types = [(sender.parameters[name], receiver.parameters.get(name)) for name in given]
                assert is_from_code(*input) and not all(must_arrive(sender, receiver, *it, member) for it in types)
                return "paused"
            got = {name: value for name, value in names["ship"](*args, **kwargs).items() if value is not None}
            assert all(has_type(value, receiver.parameters[name], receiver, names) for name, value in got.items())
        dropped = frozenset(sender.fields.keys() - receiver.fields.keys() if "order" in values else ())
        assert meaning(got) == meaning(values, dropped)
        texts = [call.args[1] for call in warning.call_args_list if "is not in `" not in call.args[1]]
        assert len(texts) == len(dropped) and (not dropped or receiver.extra == "ignore")
        return "dropped" if dropped else "arrived"


class Status(enum.Enum):
    PAID = "paid"


@dataclass
class Derived:
    path: str

    def __post_init__(self) -> None:
        self.path = Path(self.path)  # type: ignore[assignment]
        self.name = "derived"


class Validated(BaseModel, use_enum_values=True):
    status: Status
    day: Annotated[date, AfterValidator(date.isoformat)]


def moved(cls: type, module: str = "elsewhere") -> type:
    """Give a class the name of a module that does not exist."""
    cls.__module__ = module
    return cls


class Examples(Case):
    def received(self, old: Any, value: Any, new: Any) -> Any:
        input = sent(taking(old), "task", value)
        with mock.patch.dict("tenure._forms.values._SENT", clear=True):
            return Parameters(taking(new)).decode(*input)[0][0]

    def test_a_call_without_arguments_or_with_only_one_may_pause(self) -> None:
        for way in ("task", "job"):
            for input, function in ((sent(lambda a: a, way, 42), lambda: 0), (sent(lambda: 0, way), lambda a: a)):
                self.assertRaises(ValueError, Parameters(function).decode, *input)
                assert is_from_code(*input)

    def test_the_input_of_a_child_or_in_a_job_keeps_its_released_bytes(self) -> None:
        assert [sent(lambda a: a, "job", it)[0] for it in (42, {"a": 1}, [1])] == [b"42", b'{"a": 1}', b"[1]   "]

    def test_the_names_do_not_apply_to_an_input_that_has_replaced_theirs(self) -> None:
        _, names = sent(lambda a: a, "job", a=42)
        assert Parameters(lambda a, b: a).decode(b"[1, 2]", names) == ([1, 2], {})

    def test_an_ignored_input_of_another_language_gets_a_warning(self) -> None:
        with self.assertLogs("tenure"):
            assert Parameters(lambda: 0).decode(b"42") == ([], {})

    def test_a_datetime_for_a_date_pauses_only_if_the_annotation_has_changed(self) -> None:
        noon = datetime(2030, 1, 31, 12, tzinfo=timezone.utc)
        for new in (date, Union[date, None]):
            self.assertRaisesRegex(ValueError, "found `datetime`", self.received, datetime, noon, new)
            assert self.received(new, noon, new) == noon
        assert self.received(datetime, noon, Union[date, datetime]) == noon and not remarks._LOGGED

    def test_the_members_of_a_set_get_their_annotated_type(self) -> None:
        assert self.received(set[str], {"paid"}, set[Status]) == {Status.PAID}

    def test_within_one_version_a_class_keeps_the_types_that_its_code_has_chosen(self) -> None:
        tagged = make_dataclass("Tagged", [("count", int)])("many")
        tagged.note = "added"
        for value in (Derived("a"), Validated(status="paid", day="2026-01-02"), tagged):
            with mock.patch("logging.Logger.warning"):
                assert vars(called(taking(type(value)), value)) == vars(value)

    def test_another_class_of_the_sender_does_not_replace_its_namesake(self) -> None:
        kept = moved(make_dataclass("Event", [("order", int)]), "charges")
        gone = moved(make_dataclass("Event", [("order", int)]), "refunds")
        derived = moved(make_dataclass("Event", [], bases=(kept,)))
        inner = moved(make_dataclass("Event", [("order", int)]))
        inner.__qualname__ = "Refund.Event"
        for old, cls in ((Union[kept, gone], gone), (Any, derived), (inner, inner)):
            self.assertRaisesRegex(ValueError, "has not imported", self.received, old, cls(1), kept)

    def test_an_input_of_a_released_caller_keeps_its_class(self) -> None:
        text, new = dumps(moved(make_dataclass("Event", []))()), make_dataclass("Event", [])
        with mock.patch.dict("tenure._forms.values._SENT", clear=True):
            self.assertRaisesRegex(ValueError, "has not imported", Parameters(taking(new)).decode, text.encode())

    def test_a_class_in_a_module_that_is_only_not_imported_has_not_moved(self) -> None:
        old, new = moved(make_dataclass("Price", []), "lazy_shop.de.prices"), make_dataclass("Price", [])
        with tempfile.TemporaryDirectory() as root, mock.patch.object(sys, "path", [root, *sys.path]):
            Path(root, "lazy_shop/de").mkdir(parents=True)
            Path(root, "lazy_shop/de/prices.py").touch()
            self.assertRaisesRegex(ValueError, "has not imported", self.received, old, old(), new)
        assert "lazy_shop" not in sys.modules

    def test_a_class_of_another_kind_is_named_as_such(self) -> None:
        old = moved(make_dataclass("Cart", []))
        self.assertRaisesRegex(ValueError, "another kind of class", self.received, old, old(), create_model("Cart"))

    def test_a_renamed_field_gets_the_value_of_its_alias(self) -> None:
        old, choices = moved(create_model("Cart", discount=(int, 0))), AliasChoices("rebate", "discount")
        for field in (Field(0, alias="discount"), Field(validation_alias="discount"), Field(validation_alias=choices)):
            cart = self.received(old, old(discount=5), create_model("Cart", rebate=(int, field)))
            assert (vars(cart), cart.model_fields_set) == ({"rebate": 5}, {"rebate"})

    def test_a_new_field_gets_its_validated_default(self) -> None:
        old, new = moved(create_model("Cart")), create_model("Cart", fee=(Decimal, Field("1.5", validate_default=True)))
        assert self.received(old, old(), new).fee == Decimal("1.5")

    def test_a_new_field_of_a_pydantic_dataclass_gets_the_default_in_its_declaration(self) -> None:
        def version(annotation: Any, *default: Any, decorate: Any = pydantic.dataclasses.dataclass) -> Any:
            body = {"__annotations__": {"added": annotation}, **dict(zip(["added"], default))}
            return decorate(type("Mail", (), body))

        old = moved(make_dataclass("Mail", []))
        for new, default in (
            (version(bool, Field(default=False)), False),
            (version(bool, Field(default=False), decorate=dataclass), False),
            (version(list, Field(default_factory=list)), []),
            (version(Annotated[int, Field(default=3)]), 3),
            (version(int, Field(default="3", validate_default=True)), 3),
            (version(int, 3), 3),
        ):
            assert self.received(old, old(), new).added == default
        self.assertRaisesRegex(ValueError, "`added`.*missing", self.received, old, old(), version(int, Field(gt=0)))
        old = moved(make_dataclass("Mail", [("before", int)]))
        assert self.received(old, old(7), version(int, Field(default=0, alias="before"))).added == 7

    def test_an_added_attribute_is_kept_if_its_header_is_lost(self) -> None:
        payload, names = sent(taking(Derived), "task", Derived("a"))
        with mock.patch("logging.Logger.warning"):
            assert names and Parameters(taking(Derived)).decode(payload)[0][0].name == "derived"

    def test_pydantic_converts_to_the_types_that_only_it_knows(self) -> None:
        old = moved(create_model("Site", url=(str, ...)))
        new, other = create_model("Site", url=(HttpUrl, ...)), create_model("Site", url=(AwareDatetime, ...))
        assert self.received(old, old(url="https://a.example"), new) == new(url="https://a.example")
        self.assertRaisesRegex(ValueError, "field `url`", self.received, old, old(url="https://a.example"), other)

    def test_a_model_that_travels_as_json_warns_of_a_dropped_field(self) -> None:
        old = moved(create_model("Site", url=(HttpUrl, ...), dry_run=(bool, False)))
        with self.assertLogs("tenure") as logs:
            self.received(old, old(url="https://a.example", dry_run=True), create_model("Site", url=(HttpUrl, ...)))
        assert "no field `dry_run`" in logs.output[-1]

    def test_a_result_is_readable_whatever_has_become_of_its_fields(self) -> None:
        old = moved(make_dataclass("Bill", [("status", str), ("due", str), ("gone", int)]))
        new = make_dataclass("Bill", [("status", Status), ("due", date)])
        view = {"id": "t1", "state": "done", "output": dumps(old("paid", "soon", 1))}
        with mock.patch.dict("tenure._forms.values._SENT", clear=True), self.assertLogs("tenure") as logs:
            assert read_result(tenure.task(name="bill")(taking(new)), view) == new("paid", "soon")
        assert len(logs.output) == 4

    def test_a_class_is_found_although_other_modules_have_the_last_name_of_its_own(self) -> None:
        output = dumps(Status.PAID).replace(__name__, "tasks")
        with mock.patch.dict(sys.modules, {"app.tasks": sys.modules[__name__], "other.tasks": json}):
            assert read_result(None, {"id": "t1", "state": "done", "output": output}) is Status.PAID


Priority, Urgency = enum.IntEnum("Priority", "LOW HIGH"), enum.IntEnum("Urgency", "LOW NORMAL HIGH")
LatLon, LonLat = namedtuple("LatLon", "lat lon"), namedtuple("LonLat", "lon lat")


class ListsByName(Case):
    def arguments(self, function: Any, call: tenure.Call[Any], way: Any = "task") -> list[Any]:
        new = describe(call, way=way)
        return Parameters(function).decode(new["payload_text"].encode(), header_in(new.get("headers", {}), "f"))[0]

    def submitted(self, function: Any, *args: Any) -> list[Any]:
        return self.arguments(function, call_of("f", args, {}))

    def with_first(self, annotation: Any) -> Any:
        def function(first, second=None): ...

        function.__annotations__ = {"first": annotation}
        return function

    def test_a_list_of_any_length_reaches_a_parameter_that_asks_for_it(self) -> None:
        for annotation, item in ((list[int], 1), (list, {"to": "ann"}), (list[date], date.min), (list[list[int]], [1])):
            for items in ([item] * length for length in (0, 1, 3)):
                assert self.submitted(self.with_first(annotation), items) == [items]
            assert not remarks._LOGGED
            with self.assertLogs("tenure") as logs:
                assert self.submitted(self.with_first(annotation), [item, item]) == [[item, item]]
            assert "is taken as 1" in logs.output[0]
            remarks._LOGGED.clear()

    def test_a_list_still_stands_for_several_arguments(self) -> None:
        assert self.submitted(lambda a, b: 0, [1, 2]) == self.submitted(self.with_first(int), [1, 2]) == [1, 2]
        assert self.submitted(self.with_first(list[int]), [1, 2], 3) == [[1, 2], 3]
        assert not remarks._LOGGED

    def test_a_doubtful_split_gets_a_warning(self) -> None:
        for annotation, items in ((Any, [1, 2]), (list, [[1], [2]]), (Union[list, None], [None, 2]), (list, [None, 2])):
            remarks._LOGGED.clear()
            with self.assertLogs("tenure") as logs:
                assert self.submitted(self.with_first(annotation), items) == items
            assert "could mean 1 or 2 arguments" in logs.output[0]

    def test_the_list_in_a_call_is_never_split_and_keeps_its_released_bytes(self) -> None:
        call = tenure.Call("f", [[3, 4]])
        for way in ("task", "job", "schedule", "undo", "on_failure"):
            assert describe(call, way=way)["payload_text"] == "[3, 4]"
            assert self.arguments(lambda a, b=0: 0, call, way) == [[3, 4]]
            self.assertRaises(ValueError, self.arguments, lambda a, b: 0, call, way)

    def test_a_call_by_name_claims_nothing_about_its_types(self) -> None:
        with self.assertLogs("tenure"):
            assert self.arguments(taking(list[str]), tenure.Call("f", [[3, 4]])) == [[3, 4]]

    def test_each_way_to_submit_keeps_a_call_and_a_plain_list_apart(self) -> None:
        add = tenure.task(name="lists.add")(lambda a, b: a + b)
        pair = tenure.task(name="lists.pair")(lambda a, b=0: [a, b])

        @tenure.task(name="lists.parent")
        def parent() -> Any:
            run = tenure.current()
            return [run.map("plain", "lists.add", [[1, 2]]), run.call("call", call)]

        call = tenure.Call("lists.pair", [[1, 2]])
        with tenure.testing.cluster(add, pair, parent) as client, tenure.Executor(client=client) as executor:
            assert client.submit("lists.add", [1, 2]).result(LONG) == 3
            assert executor.submit("lists.add", [1, 2]).result(LONG) == 3
            assert [*executor.map("lists.add", [[1, 2]])] == [*client.map("lists.add", [[1, 2]])] == [3]
            assert client.submit(call).result(LONG) == [[1, 2], 0]
            assert client.submit(parent).result(LONG) == [[3], [[1, 2], 0]]


class Positions(Case):
    def check(self, old: Any, value: Any, new: Any) -> Any:
        input = sent(taking(old), "task", value)
        with mock.patch.dict("tenure._forms.values._SENT", clear=True):
            return Parameters(taking(new)).decode(*input)[0][0]

    def test_a_renamed_member_or_field_arrives_with_a_warning(self) -> None:
        old, new = enum.IntEnum("Level", "LOW HIGH"), enum.IntEnum("Level", "LOW URGENT")
        before, after = namedtuple("before", "x y"), namedtuple("after", "x z")
        with self.assertLogs("tenure") as logs:
            assert self.check(old, old.HIGH, new) is new.URGENT and self.check(before, before(1, 2), after).z == 2
        assert len(logs.output) == 2

    def test_a_flag_pauses_only_if_one_of_its_bits_has_moved(self) -> None:
        old, new = enum.IntFlag("Mode", "READ WRITE"), enum.IntFlag("Mode", "READ DELETE WRITE")
        assert self.check(old, old.READ, new) is new.READ
        self.assertRaisesRegex(ValueError, "another number", self.check, old, old.READ | old.WRITE, new)

    def test_a_class_that_was_also_renamed_is_found_by_its_fields(self) -> None:
        old, new = namedtuple("old", "x y"), namedtuple("new", "x z y", defaults=[0])
        self.assertRaisesRegex(ValueError, "has the fields", self.check, old, old(1, 2), new)

    def test_another_annotated_class_is_checked_although_the_old_one_still_exists(self) -> None:
        assert self.check(Priority, Priority.LOW, Urgency) is Urgency.LOW
        assert self.check(Priority, Priority.HIGH, int) == 2
        for old, value, new in ((Priority, Priority.HIGH, Urgency), (LatLon, LatLon(1, 2), LonLat)):
            self.assertRaisesRegex(ValueError, "caller's", self.check, old, value, new)
            self.assertRaisesRegex(ValueError, "caller's", self.check, list[old], [value], list[new])
            before, after = (moved(make_dataclass("Alarm", [("level", cls)])) for cls in (old, new))
            self.assertRaisesRegex(ValueError, "caller's", self.check, before, before(value), after)
        for more in ({"url": (HttpUrl, HttpUrl("https://a.example"))}, {"__config__": {"use_enum_values": True}}):
            before, after = (moved(create_model("Alarm", level=(cls, ...), **more)) for cls in (Priority, Urgency))
            self.assertRaisesRegex(ValueError, "caller's", self.check, before, before(level=Priority.HIGH), after)

    def test_only_the_argument_with_the_other_class_is_checked_against_it(self) -> None:
        def decoded(*args: Any, **kwargs: Any) -> Any:
            old, new = lambda a, b: 0, lambda a, b: 0
            old.__annotations__, new.__annotations__ = {"a": Priority, "b": Priority}, {"a": Urgency, "b": Priority}
            return Parameters(new).decode(*sent(old, "task", *args, **kwargs))

        assert decoded(Priority.LOW, Priority.HIGH) == ([Urgency.LOW, Priority.HIGH], {})
        self.assertRaisesRegex(ValueError, "another number", decoded, Priority.HIGH, Priority.HIGH)
        self.assertRaisesRegex(ValueError, "another number", decoded, a=Priority.HIGH, b=Priority.LOW)

    def test_a_tuple_that_only_the_caller_knows_goes_by_position(self) -> None:
        row, point = namedtuple("row", "y x"), namedtuple("point", "x y")
        assert self.check(point, row(1, 2), point) == point(1, 2)

    def test_a_member_counts_as_a_key_and_in_every_form_of_a_model(self) -> None:
        old, new = enum.IntEnum("Level", "LOW HIGH"), enum.IntEnum("Level", "LOW MIDDLE HIGH")
        self.assertRaisesRegex(ValueError, "another number", self.check, dict[old, int], {old.HIGH: 1}, dict[new, int])
        for more in ({"url": (HttpUrl, HttpUrl("https://a.example"))}, {"__config__": {"use_enum_values": True}}):
            before, after = (moved(create_model("Alarm", level=(cls, ...), **more)) for cls in (old, new))
            self.assertRaisesRegex(ValueError, "another number", self.check, before, before(level=old.HIGH), after)

    def test_a_default_that_has_moved_pauses_nothing(self) -> None:
        def version(cls: Any) -> Any:
            function = lambda first, level=cls.HIGH: level  # noqa: E731
            function.__annotations__ = {"level": cls}
            return function

        input = sent(version(enum.IntEnum("Level", "HIGH")), "task", 1)
        assert Parameters(version(enum.IntEnum("Level", "LOW HIGH"))).decode(*input) == ([1], {})


class Exceptions(Case):
    def test_one_unchecked_argument_leaves_the_others_checked(self) -> None:
        def version(first: Any, second: Any) -> Any:
            function = lambda a, b: 0  # noqa: E731
            function.__annotations__ = {"a": first, "b": second}
            return function

        with warnings.catch_warnings(), mock.patch("logging.Logger.warning"):
            warnings.simplefilter("ignore")
            for first, way in itertools.product(("Missing", int), ("task", "job")):
                input = sent(version(first, str), way, "a", b="b")
                assert Parameters(version(first, str)).decode(*input) == (["a"], {"b": "b"})
                self.assertRaisesRegex(ValueError, "`b`", Parameters(version(first, int)).decode, *input)

    def test_one_unchecked_field_leaves_the_others_checked(self) -> None:
        for annotation in ("Missing", int):
            old = moved(make_dataclass("Order", [("user", annotation), ("status", str)]))
            new = make_dataclass("Order", [("user", annotation), ("status", Status)])
            input = sent(taking(old), "task", old("ann", "paid"))
            with mock.patch.dict("tenure._forms.values._SENT", clear=True), mock.patch("logging.Logger.warning"):
                assert Parameters(taking(new)).decode(*input)[0] == [new("ann", Status.PAID)]

    def test_an_annotation_that_the_caller_could_not_resolve_counts_once_it_has_changed(self) -> None:
        input = sent(taking("Missing"), "task", "a")
        self.assertRaisesRegex(ValueError, "does not fit", Parameters(taking("int")).decode, *input)

    def test_a_released_caller_cannot_have_added_a_field_to_a_closed_class(self) -> None:
        model = create_model("Purge", __config__={"extra": "forbid"})
        slotted = dataclass(type("Purge", (), {"__slots__": ()}))
        olds = create_model("Purge", dry_run=(bool, False)), make_dataclass("Purge", ["dry_run"])
        for old, new in zip(olds, (model, slotted)):
            text = dumps(moved(old)(dry_run=True)).encode()
            with mock.patch.dict("tenure._forms.values._SENT", {"elsewhere:Purge": new}):
                self.assertRaisesRegex(ValueError, "no field `dry_run`", Parameters(taking(new)).decode, text)


class Limits(Case):
    function = tenure.task(name="at-the-limit")(lambda value: value)

    def test_an_input_of_the_largest_size_keeps_it(self) -> None:
        text = "ä" * (2**19 - 1)
        new = describe(self.function.with_args(text))
        input = new["payload_text"].encode(), header_in(new["headers"], new["kind"])
        assert len(input[0]) == 2**20 and self.function._arguments(*input) == ([text], {})
        self.assertRaises(ValueError, Parameters(lambda: 0).decode, *input)

    def test_the_seal_gives_way_to_the_headers_of_the_application(self) -> None:
        for headers in ({str(n): "" for n in range(32)}, {"a": "b" * (2**14 - 1)}):
            with mock.patch.object(remarks, "_LOGGED", set()), self.assertLogs("tenure"):
                assert describe(self.function.with_args(1), (), {"headers": headers}, "job")["headers"] == headers
        assert HEADER in describe(self.function.with_args(1), (), {"headers": {"a": "b"}}, "job")["headers"]


class Sale(NamedTuple):
    region: str
    total: int


class Format(str, enum.Enum):
    CSV = "csv"


class Money:
    pass


class Euro(Money):
    pass


class SameVersion(Case):
    def setUp(self) -> None:
        super().setUp()
        patch = mock.patch("logging.Logger.warning")
        patch.start()
        self.addCleanup(patch.stop)

    def test_a_field_keeps_its_value_in_a_call_and_in_a_result_of_any_release(self) -> None:
        fields: list[tuple[Any, Any]] = [(list[list[int]], [(1, 2)]), (list[tuple[str, int]], [Sale("EU", 1)])]
        fields += [(Literal["csv"], Format.CSV), (list[str], ("a",)), (date, "2030-01-01"), (Path, "s3://b/k/")]
        for annotation, item in [*fields, (set[str], ["b", "a", "a"]), (Status, "paid")]:
            with self.subTest(annotation):
                value = make_dataclass("Box", [("item", annotation)])(item)
                text, parameters = dumps(value).encode(), Parameters(taking(type(value)))
                copies = called(taking(type(value)), value), parameters.decode(text)[0][0]
                assert {*map(repr, copies), repr(from_json(json.loads(text), text))} == {repr(value)}

    def test_the_members_of_a_set_keep_their_types(self) -> None:
        cases: list[tuple[Any, Any]] = [(set[tuple[str, int]], Sale("EU", 1))]
        cases += [(set[Status], "paid"), (set[Status], "unknown")]
        for annotation, member in cases:
            assert [*map(repr, called(taking(annotation), {member}))] == [repr(member)]

    def test_a_field_of_a_model_may_arrive_as_its_registered_base(self) -> None:
        class Bill(BaseModel, arbitrary_types_allowed=True):
            total: Euro

        tenure.register_type(Money, lambda _: 0, lambda _: Money())
        assert type(called(taking(Bill), Bill(total=Euro())).total) is Money

    def test_an_annotation_that_only_the_worker_resolves_pauses_nothing(self) -> None:
        for annotation, value in (("Late", "a"), ("list[Late]", ["a"])):
            function = taking(annotation)
            input = sent(function, "task", value)
            with mock.patch.dict(function.__globals__, Late=int):
                assert Parameters(function).decode(*input) == ([value], {})


class LazyStrings(unittest.TestCase):
    def test_a_lazy_string_of_django_arrives_as_a_string(self) -> None:
        with warnings.catch_warnings():
            warnings.simplefilter("error")
            assert type(called(taking(str), lazystr("a"))) is str
            assert called(taking(Any), {lazystr("a"): [lazystr("b")]}) == {"a": ["b"]}
