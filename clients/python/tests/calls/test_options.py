"""The options of the decorator, of ``submit`` and of schedules."""

from __future__ import annotations

import asyncio
import functools
import inspect
import json
import unittest
from datetime import datetime, timedelta
from typing import Any

from mock_cluster import MockCluster
from real_cluster import TESTS

import tenure
from tenure._calls.options import FIELDS, SubmitOptions, TaskOptions
from tenure._submission.describe import sent_fields

SCHEMAS = json.loads((TESTS.parents[2] / "crates/api/src/openapi/openapi.json").read_text())["components"]["schemas"]

MINUTE = timedelta(minutes=1)
SHARED = {
    **dict.fromkeys(["backoff", "backoff_max", "timeout", "keep", "survive_outage", "start", "deadline"], MINUTE),
    **dict.fromkeys(["retries", "priority"], 7),
    **dict.fromkeys(["tenant", "limits", "one_per"], "name"),
    **dict.fromkeys(["needs", "headers"], {"a": "b"}),
    "jitter": "full",
    "resources": {"cpus": 2},
    "at_most_once": True,
    "on_failure": tenure.Hook("alert"),
}

#: The options that concern one task, which the server refuses for a schedule.
SINGLE = {"key": "k", "after": "t1", "after_any": "t1", "attached_to": "s1"}


def properties(schema: str) -> set[str]:
    return set(SCHEMAS[schema]["properties"])


class Options(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = MockCluster()
        self.addCleanup(self.cluster.__exit__)
        self.client = tenure.Client(self.cluster.nodes)
        self.addCleanup(self.client.close)

    def sent(self, *args: Any, **named: Any) -> Any:
        return self.cluster.tasks[self.client.submit(*args, **named).id]

    def scheduled(self, *args: Any, **named: Any) -> Any:
        return self.cluster.schedules[self.client.schedule("plan", *args, **named).name]

    def test_the_signatures_name_the_options_with_defaults_that_work(self) -> None:
        for function in (tenure.task, tenure.TaskFunction, tenure.AsyncClient.submit, tenure.AsyncClient.schedule):
            assert SHARED.keys() <= inspect.signature(function).parameters.keys()
        for method, named in [(self.client.submit, {}), (self.client.schedule, {"name": "plan", "every": 1})]:
            call = inspect.signature(method).bind(kind="kind", **named)
            call.apply_defaults()
            assert SHARED.keys() <= call.kwargs.keys()
            method(*call.args, **call.kwargs)
        assert dict(self.cluster.schedules["plan"]) == self.scheduled("kind", every=1)

    def test_each_field_of_the_server_has_an_option(self) -> None:
        samples = [*SHARED.items(), *SINGLE.items(), ("start", datetime.now()), ("deadline", datetime.now())]
        fields = {field for name, value in samples for field in self.sent("kind", **{name: value})}
        assert properties("NewTask") - fields == {"payload_base64", "module"}
        assert all(sent_fields({name: value}).keys() <= properties("NewTask") for name, value in samples)

        dates = {*self.scheduled("kind", every=1), *self.scheduled("kind", cron="@daily", on_failure=tenure.Hook("a"))}
        assert properties("NewSchedule") - dates == {"app", "compare_only"}, "only a deployment sets these"

        defaults = SCHEMAS["NewWorker"]["properties"]["defaults"]["additionalProperties"]["$ref"].rpartition("/")[2]
        assert properties(defaults) == tenure.task(name="all", **SHARED)(lambda: 0)._defaults().keys()

    def test_the_decorator_submit_and_schedules_take_the_same_options(self) -> None:
        assert TaskOptions.__annotations__.keys() == SHARED.keys()
        assert SubmitOptions.__annotations__.keys() == FIELDS.keys() == {*SHARED, *SINGLE}
        plain, marked = tenure.task(name="plain")(lambda: 0), tenure.task(name="marked", **SHARED)(lambda: 0)
        plan = self.scheduled(plain, every=1, **SHARED)
        plans = [{**plan["task"], "on_failure": plan["on_failure"]}, self.scheduled(marked, every=1)["task"]]
        for new in (self.sent(plain, **SHARED), self.sent(marked), *plans):
            assert sent_fields(SHARED).items() <= new.items()
        assert not sent_fields(SHARED).keys() & self.sent(plain).keys(), "a field would replace the default of a worker"

    def test_a_submission_replaces_the_options_of_the_decorator_and_adds_headers(self) -> None:
        marked = tenure.task(name="marked", **{**SHARED, "limits": iter(["db"])})(lambda: 0)
        new = self.sent(marked, retries=0, timeout=None, at_most_once=False, start=datetime.now(), headers={"c": "d"})
        assert (new["retries"], new["timeout_ms"], new["headers"]) == (0, 60_000, {"a": "b", "c": "d"})
        assert not new.keys() & {"delivery", "start_in_ms"}
        new = self.sent(marked, at_most_once=True)
        assert (new["retries"], new["limits"], new["headers"]) == (0, ["db"], {"a": "b"})
        assert self.sent(marked, backoff=90)["backoff_max_ms"] == 90_000
        assert self.sent(marked, backoff=30)["backoff_max_ms"] == 60_000

    def test_a_wrong_option_fails_at_the_definition(self) -> None:
        for wrong in ({"key": "k"}, {"jitter": True}, {"headers": {"a": 1}}, {"retry_on": "OSError"}, {"backoff": -1}):
            self.assertRaises((TypeError, ValueError), tenure.task(**wrong), lambda: 0)

    def test_one_per_takes_only_a_string(self) -> None:
        self.assertRaisesRegex(TypeError, "`one_per` takes a string.* not 17", self.sent, "ship", one_per=17)

    def test_a_name_that_is_both_an_option_and_a_parameter_is_refused(self) -> None:
        decorated = functools.wraps(lambda: 0)(lambda timeout=1: 0)
        for function in (lambda timeout=1: 0, lambda *, timeout=1: 0, lambda **more: 0, decorated):
            for send in (self.sent, self.scheduled):
                with self.assertRaisesRegex(TypeError, "`timeout` is both.*with_args"):
                    send(tenure.task(name="fetch")(function), timeout=5)

    def test_with_args_or_a_position_keeps_an_argument_apart_from_the_option(self) -> None:
        read = tenure.task(name="read")(lambda user, key="all": 0)
        for new in (self.sent(read.with_args("bob", key="mail"), key="1"), self.sent(read, "bob", "mail", key="2")):
            assert new["payload"]["kwargs"] == {"user": "bob", "key": "mail"} and new["once_key"] in ("1", "2")

    def test_the_kwargs_of_a_decorator_take_no_option(self) -> None:
        wrapped = tenure.task(name="plain")(functools.wraps(lambda: 0)(lambda *args, **kwargs: print(kwargs)))
        assert self.sent(wrapped, backoff=30)["backoff_ms"] == 30_000

    def test_the_names_of_our_own_parameters_are_free(self) -> None:
        named = {"kind": 1, "name": 2, "function": 3}
        notify = tenure.task(name="notify")(lambda kind, name, function: 0)
        task = asyncio.run(tenure.AsyncClient(self.client).submit(notify, **named))
        assert self.cluster.tasks[task.id]["payload"]["kwargs"] == named
        assert json.loads(self.scheduled(notify, every=1, **named)["task"]["payload_text"])["kwargs"] == named
        assert self.sent(kind="a")["kind"] == self.client.schedule(name="plan", kind="a", every=1).kind
