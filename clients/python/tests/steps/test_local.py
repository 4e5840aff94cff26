"""Workflows without a cluster, and the comparison of values with annotations."""

from __future__ import annotations

import asyncio
import enum
import importlib.util
import itertools
import json
import pickle
import random
import subprocess
import sys
import tempfile
import traceback
import unittest
from collections import Counter
from collections.abc import Awaitable, Mapping, Sequence
from contextvars import Context
from dataclasses import dataclass
from datetime import date
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Optional, Protocol, TypedDict, Union
from unittest import mock
from urllib.error import HTTPError

import tenure.testing
from steps import flows
from steps.cases import APPROVAL
from steps.flows import SEEN
from tenure._forms.annotations import fitted, returned_by
from tenure._forms.exceptions import SIZE_MAX, dump_error, load_error
from tenure._workflows.failures import error_fields, failure_of


class WithoutCluster(unittest.TestCase):
    def setUp(self) -> None:
        SEEN.clear()

    def test_an_order_runs_with_its_signals_and_is_undone_without_them(self) -> None:
        for function in (flows.order, flows.order_async):
            with tenure.testing.signals({"approval/1": APPROVAL}):
                assert tenure.testing.run(function.with_args("kept"))["approval"] == APPROVAL
            self.assertRaisesRegex(tenure.Fatal, "no approval", tenure.testing.run, function.with_args("undone"))
        assert SEEN == {"kept": ["charge"] * 2, "undone": ["charge", "unpack", "refund"] * 2}

    def test_the_rules_of_a_worker_hold(self) -> None:
        run = tenure.testing.run
        assert run(flows.catch_passing.with_args("a")) == 2 and SEEN["a"] == ["charge", "run", "later"]
        assert run(flows.fail_after_waits.with_args()) == [2, 1]
        self.assertRaisesRegex(tenure.Fatal, "used twice", run, flows.misuse.with_args("twice"))
        with tenure.testing.signals(go="one"):
            self.assertRaisesRegex(tenure.Fatal, "pauses.*in place of `int`", run, flows.deployed.with_args("none"))
        assert "refund" not in SEEN["t0"]
        with self.assertRaises(tenure.ChildFailed) as raised:
            run(flows.catch_stored.with_args("b"))
        copy = pickle.loads(pickle.dumps(raised.exception))
        assert (copy.step, copy.state, str(copy)) == ("child", "failed", "t0: no item -1")

    def test_a_workflow_is_still_a_function(self) -> None:
        def call() -> None:
            self.assertRaises(OSError, tenure.current().step, "a", flows.fail, OSError())
            with tenure.testing.signals({"approval/1": APPROVAL}):
                assert flows.order("a") == flows.order("a") == asyncio.run(flows.order_async("a"))
            assert tenure.current().effects == [{"add": "paid-a", "by": 1}] * 3
            self.assertRaisesRegex(tenure.TenureError, "key_of", lambda: tenure.current().step_key)

        Context().run(call)

    def test_the_name_in_a_key_has_no_slash(self) -> None:
        assert Context().run(lambda: tenure.current().key_of("a/b%2F")).endswith("/a%2Fb%252F")

    def test_a_step_keeps_tuples_keys_and_enums(self) -> None:
        value = Context().run(lambda: tenure.current().step("a", lambda: {1: (Level.LOW,)}))
        assert value == {1: (1,)} and value[1][0] is Level.LOW


@dataclass
class Short(tenure.Fatal):
    cents: int


class StoredErrors(unittest.TestCase):
    def stored(self, error: Exception) -> Any:
        return failure_of({"name": "a", **error_fields(error)}, error)

    def test_a_failure_has_the_class_and_the_attributes_of_its_cause(self) -> None:
        errors = [
            (flows.Declined(402, {"visa"}), "code"),
            (Short(5), "cents"),
            (KeyError("card"), "args"),
            (FileNotFoundError(2, "gone", "a.txt"), "filename"),
            (UnicodeDecodeError("utf-8", b"\xff", 0, 1, "bad"), "object"),
            (json.JSONDecodeError("bad", "x" * 100_000, 3), "pos"),
            (subprocess.CalledProcessError(3, ["ls"]), "returncode"),
            (HTTPError("/pay", 402, "no funds", None, None), "code"),
            (tenure.TaskFailed("no", task="t1", state="lost"), "state"),
        ]
        for error, name in errors:
            failure = pickle.loads(pickle.dumps(self.stored(error)))
            assert isinstance(failure, tenure.StepFailed) and failure.step == "a"
            assert (str(failure), str(failure.__cause__)) == (error_fields(error)["error"], str(error))
            assert str(error) in "".join(traceback.format_exception(type(failure), failure, None))
            for copy in (failure, failure.__cause__):
                assert isinstance(copy, type(error)) and getattr(copy, name) == getattr(error, name), error

    def test_the_first_attempt_has_the_traceback_and_only_what_was_stored(self) -> None:
        class Local(flows.Declined):
            pass

        try:
            Context().run(lambda: tenure.current().step("a", flows.fail, Local(402, object())))
        except flows.Declined as failure:
            assert not isinstance(failure, Local) and type(failure.__cause__).__name__ == "Local"
            assert not hasattr(failure, "cards") and "raise error" in traceback.format_exc()

    def test_the_cause_has_the_attributes_whose_names_a_failure_needs(self) -> None:
        error = ValueError("no")
        vars(error).update(message="no", step="3ds", code=402, hint="call")
        failure = self.stored(error)
        assert (failure.message, failure.step, failure.code, failure.hint) == ("ValueError: no", "a", 402, "call")
        assert vars(failure.__cause__) == vars(error)

    def test_a_part_of_an_unknown_class_is_left_out(self) -> None:
        error = KeyError(APPROVAL)
        vars(error).update(approval=APPROVAL, status=402)
        copy = load_error(dump_error(error).replace("steps.flows", "absent"))
        assert isinstance(copy, KeyError) and copy.status == 402 and not hasattr(copy, "approval")

    @unittest.skipUnless(importlib.util.find_spec("pydantic"), "needs pydantic")
    def test_a_validation_error_keeps_its_class_and_entries(self) -> None:
        import pydantic

        for count in (1, 1000):
            with self.assertRaises(pydantic.ValidationError) as raised:
                pydantic.TypeAdapter(list[int]).validate_python(["x"] * count)
            entries = raised.exception.errors(include_url=False, include_input=False)[:50]
            failure = self.stored(raised.exception)
            assert isinstance(failure, tenure.StepFailed) and failure.step == "a"
            for copy in (failure, failure.__cause__):
                assert isinstance(copy, pydantic.ValidationError) and copy.errors(include_input=False) == entries

    def test_a_failure_ends_no_loop_and_a_group_keeps_its_members(self) -> None:
        assert not isinstance(self.stored(StopIteration()), StopIteration)
        if sys.version_info >= (3, 11):
            assert self.stored(ExceptionGroup("all", [Short(5)])).__cause__.exceptions == (Short(5),)  # noqa: F821

    @unittest.skipIf(sys.version_info < (3, 11), "needs ExceptionGroup")
    def test_the_failure_of_a_group_has_the_class_that_its_members_share(self) -> None:
        def stored(*members: Exception) -> Any:
            return self.stored(ExceptionGroup("all", members))  # noqa: F821

        failure = stored(ExceptionGroup("inner", [FileNotFoundError(2, "gone")]))  # noqa: F821
        assert isinstance(failure, FileNotFoundError) and isinstance(failure, tenure.StepFailed) and failure.errno == 2
        failure = stored(KeyError("a"), IndexError(1))
        assert isinstance(failure, LookupError) and not isinstance(failure, KeyError)

    def test_a_large_or_circular_error_keeps_its_class_and_no_token(self) -> None:
        error = KeyError("tenure-token-" + "A" * 32, *["я" * 4000] * 9)
        error.__cause__ = error
        text = dump_error(error)
        assert len(text.encode()) <= SIZE_MAX and "AAAA" not in text and isinstance(load_error(text), KeyError)

    def test_a_class_that_was_renamed_or_moved_or_is_not_imported_pauses_the_task(self) -> None:
        errors = [Short(5), *([ExceptionGroup("all", [Short(5)])] if sys.version_info >= (3, 11) else [])]  # noqa: F821
        for error, name in itertools.product(errors, (f"{__name__}:Old", "removed:Short")):
            detail = dump_error(error).replace(f"{__name__}:Short", name)
            record = {"name": "a", "error": "no", "error_detail": detail}
            self.assertRaisesRegex(tenure.Suspended, f"{name}` does not exist", failure_of, record)

    @unittest.skipIf(sys.version_info < (3, 15), "needs lazy imports")
    def test_an_error_matches_a_class_that_is_imported_lazily(self) -> None:
        detail = dump_error(Short(5)).replace(f"{__name__}:", "payments.errors:")
        program = f"""
lazy from payments import Short
from tenure._workflows.failures import failure_of
try:
    raise failure_of({{"name": "a", "error": "no", "error_detail": {detail!r}}})
except Short:
    pass
"""
        with tempfile.TemporaryDirectory() as folder:
            Path(folder, "payments").mkdir()
            Path(folder, "payments/__init__.py").write_text("from .errors import Short")
            Path(folder, "payments/errors.py").write_text("class Short(Exception): pass")
            Path(folder, "main.py").write_text(program)
            subprocess.run([sys.executable, Path(folder, "main.py")], check=True)

    def test_a_damaged_detail_is_a_value_error(self) -> None:
        text = dump_error(self.stored(flows.Declined(402, {"visa"})))
        self.assertRaises(ValueError, load_error, dump_error(BaseException()).replace("BaseException", "dict"))
        for seed in range(1000):
            dice = random.Random(seed)
            at = dice.randrange(len(text))
            try:
                load_error(text[:at] + dice.choice(["", "1", "[]", '"', "null"]) + text[at + dice.randrange(6) :])
            except ValueError:
                continue

    def test_a_step_warns_of_a_class_that_only_it_imports(self) -> None:
        def load() -> Any:
            sys.modules[flows.__name__] = flows
            return APPROVAL

        with mock.patch.dict(sys.modules), self.assertLogs("tenure", "WARNING") as logs:
            del sys.modules[flows.__name__]
            Context().run(lambda: tenure.current().step("a", load))
        assert "imports `steps.flows`" in logs.output[0]


class Level(enum.IntEnum):
    LOW = 1


class Point(NamedTuple):
    x: int
    y: int


class Row(TypedDict):
    x: int


class Named(Protocol):
    name: str


class Annotations(unittest.TestCase):
    def test_values_that_fit(self) -> None:
        same = [(1, float), (None, Optional[int]), ("2030-01-02", Union[date, str]), ({"a": 1}, Counter[str])]
        same += [({"x": 1}, Row), (1, Named), (1, Awaitable[int]), ([1], Sequence[int]), (1, object), ((), tuple[()])]
        same += [(["2030-01-02"], Union[list[date], list[str]])]
        for value, wanted in same:
            assert fitted(value, wanted) == value, wanted
        plain = {"by": "ann", "on": "2030-01-02"}
        assert fitted({"1": [plain]}, Mapping[int, list[flows.Approval]]) == {1: [APPROVAL]}
        assert fitted(1, Level) is Level.LOW and fitted([1, 2], Point).y == 2
        assert fitted([1, 2], tuple[int, ...]) == (1, 2)

    def test_values_that_do_not_fit(self) -> None:
        wrong = [(None, int), ("1", Optional[int]), (1, bool), ([1], list[str]), ([1], tuple[int, int]), (2, Level)]
        wrong += [({"by": "ann"}, flows.Approval), (APPROVAL, flows.Receipt), ("soon", date), ("", bytes), ([], Row)]
        for value, wanted in wrong:
            self.assertRaises(ValueError, fitted, value, wanted)

    @unittest.skipUnless(importlib.util.find_spec("pydantic"), "needs pydantic")
    def test_plain_json_becomes_a_model(self) -> None:
        import pydantic

        model = pydantic.create_model("Answer", on=(date, ...))
        value = fitted({"on": "2030-01-02"}, model)
        assert value.on == APPROVAL.on and fitted(value, model) is value
        self.assertRaises(ValueError, fitted, {}, model)
        model = pydantic.create_model("Teams", teams=(list[set[str]], ...))
        assert "".join(fitted({"teams": [[*"hgfedcba"]]}, model).teams[0]) == "abcdefgh"

    def test_only_a_readable_annotation_counts(self) -> None:
        def hidden_parameter(value: Hidden) -> date: ...  # noqa: F821
        def hidden_value() -> Hidden: ...  # noqa: F821

        functions = [hidden_parameter, partial(flows.charge_async), hidden_value, flows.note, int, "pack", lambda: 1]
        assert [*map(returned_by, functions)] == [date, flows.Receipt, Any, Any, Any, Any, Any]
