"""Hooks at submission and around attempts, with the examples of their guide."""

from __future__ import annotations

import asyncio
import re
import threading
import unittest
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from typing import Any
from unittest import mock

import sentry_sdk
from real_cluster import TESTS
from waiting import until

import tenure.testing
from tenure._attempt.state import state_of
from tenure._submission.hooks import ABORT_HOOKS, ATTEMPT_HOOKS, SUBMIT_HOOKS, SUBMITTED_HOOKS
from tenure.steps.errors import Suspended


def source_of(name: str) -> str:
    page = (TESTS.parents[2] / "docs/guide/tasks/dependencies.md").read_text()
    [text] = re.findall(f"<!-- file: {name}.py -->\n```python\n(.*?)```", page, re.DOTALL)
    return text


def example(name: str) -> dict[str, Any]:
    """Run a file of the guide, and return its variables."""
    variables = {"__name__": name}
    exec(source_of(name), variables)
    return variables


class Hooks(unittest.TestCase):
    def setUp(self) -> None:
        patch = mock.patch.dict(ATTEMPT_HOOKS, clear=True)
        patch.start()
        self.addCleanup(patch.stop)
        for hooks in (SUBMIT_HOOKS, SUBMITTED_HOOKS, ABORT_HOOKS):
            self.addCleanup(hooks.clear)

    def test_hooks_get_the_id_the_arguments_and_the_result(self) -> None:
        submitted, seen = {}, []
        tenure.on_submitted(lambda *_: 1 / 0)
        tenure.on_submitted(lambda submission, id: submitted.update({id: submission.args}))

        @tenure.around_attempt
        def follow(attempt: tenure.Attempt) -> Iterator[None]:
            before = attempt.task, attempt.args, attempt.kwargs, attempt.is_last
            try:
                yield
            finally:
                seen.append((*before, attempt.result))

        @tenure.task(name="scale")
        def scale(size: int, by: int) -> int:
            return size * by

        with (
            tenure.testing.cluster(scale) as client,
            tenure.Executor(client=client) as executor,
            self.assertLogs("tenure"),
        ):
            client.submit(scale, 2, by=3, retries=0).result(60)
            executor.submit(scale, 4, 5).result(60)
            self.assertRaises(tenure.TaskFailed, client.submit("scale", 6).result, 60)
        assert submitted == {"t1": (2,), "t2": (4, 5), "t3": (6,)}
        assert seen == [("t1", (2, 3), {}, True, 6), ("t2", (4, 5), {}, False, 20), ("t3", (), {}, False, None)]

    def test_a_hook_learns_of_a_final_error_without_a_request_in_the_event_loop(self) -> None:
        finals, loops, send = [], [], tenure._http.Transport.send

        def note_loop(*args: object, **options: object) -> object:
            loops.append(asyncio._get_running_loop())
            return send(*args, **options)

        @tenure.around_attempt
        def report(attempt: tenure.Attempt) -> Iterator[None]:
            try:
                yield
            except KeyError as error:
                finals.append(attempt.is_final(error))

        @tenure.task(name="miss", retries=1, backoff=0.01)
        async def miss() -> None:
            raise KeyError

        with tenure.testing.cluster(miss) as client, mock.patch.object(tenure._http.Transport, "send", note_loop):
            self.assertRaisesRegex(tenure.TaskFailed, "KeyError", client.submit(miss).result, 60)
        assert finals == [False, True] and not any(loops)

    def test_a_hook_sees_every_pause_as_an_error_and_cannot_prevent_it(self) -> None:
        seen: dict[str, list[object]] = {}

        @tenure.around_attempt
        def transaction(attempt: tenure.Attempt) -> Iterator[None]:
            try:
                yield
            except Exception as error:
                seen.setdefault(attempt.task, []).append((type(error), attempt.is_suspended, attempt.is_final(error)))
                raise tenure.Fatal("the hook translates errors") from error
            seen.setdefault(attempt.task, []).append("commit")

        @tenure.around_attempt
        async def inner(attempt: tenure.Attempt) -> AsyncIterator[None]:
            yield
            seen.setdefault(attempt.task, []).append("async commit")

        @tenure.task(name="plain", retries=0, pause_on=KeyError)
        def plain(way: str) -> None:
            run = tenure.current()
            if way == "chosen":
                raise KeyError("card")
            run.step("charge", int)
            if way == "slip":
                raise NameError("loger")
            if way == "caught":
                with suppress(BaseException):
                    run.step("ship", {}.pop, "card")
            if way == "without cause":
                state_of(run).ending.note(Suspended("", "the code has changed"))

        @tenure.task(name="awaited", retries=0, pause_on=KeyError)
        async def awaited() -> None:
            raise KeyError("card")

        @tenure.task(name="decorated", retries=0, pause_on=KeyError)
        def decorated() -> Any:
            return awaited()

        calls = [
            (plain.with_args("chosen"), KeyError),
            (plain.with_args("slip"), NameError),
            (plain.with_args("caught"), KeyError),
            (plain.with_args("without cause"), RuntimeError),
            (tenure.Call("plain", kwargs={"other": 1}), tenure.Fatal),
            (awaited.with_args(), KeyError),
            (decorated.with_args(), KeyError),
        ]
        with tenure.testing.cluster(plain, awaited, decorated) as client:
            for call, expected in calls:
                task = client.submit(call)
                until(lambda task=task: task.status().pause or task.status().is_final)
                assert not task.status().is_final and seen[task.id][0] == (expected, True, False), (call, seen)

    def test_a_request_id_travels_by_every_way_to_submit(self) -> None:
        request_id, ways = example("orders")["request_id"], []
        tenure.on_submit(lambda submission: ways.append(submission.way))

        @tenure.task(name="read")
        def read(_: object) -> str:
            return request_id.get()

        @tenure.task(name="relay")
        async def relay() -> str:
            async with tenure.AsyncClient(client) as inner:
                return await (await inner.submit(read, 0))

        with tenure.testing.cluster(read, relay) as client, tenure.Executor(client=client) as executor:
            request_id.set("я-7")
            client.schedule("plan", read, 0, every=3600, on_failure=read)
            client.job("all").add(read, [0], close=True)
            tasks = [client.submit("read", 0), client.submit(relay), executor.submit(read, 0)]
            results = [*client.map(read, [0]), *client.job("all").results(60)]
            request_id.set("later")
            results += [task.result(60) for task in (*tasks, client.schedules.run("plan"))]
            assert results == ["я-7"] * 6
            assert ways == ["schedule", "on_failure", "job"] + ["task"] * 5
            for request in ("first", "another"):
                request_id.set(request)
                assert client.job("open").add(read, [0]), "another request resumes the job"

    def test_an_undo_task_has_its_first_headers(self) -> None:
        request_id, seen = example("orders")["request_id"], []

        @tenure.task(name="refund")
        def refund() -> None:
            seen.append(request_id.get())

        @tenure.task(name="charge", retries=1, backoff=0.01)
        def charge() -> None:
            if tenure.current().number == 1:
                for id in ("first", "repeated"):
                    request_id.set(id)
                    tenure.current().undo(refund)
                raise ConnectionError

        with tenure.testing.cluster(charge, refund) as client:
            client.submit(charge).result(60)
        assert seen == ["first"]

    def test_hooks_surround_a_function_in_its_thread_and_swallow_no_error(self) -> None:
        steps: dict[str, int] = {}

        def note(step: str) -> None:
            steps[step] = threading.get_ident()

        @tenure.around_attempt
        def outer(attempt: tenure.Attempt) -> Iterator[None]:
            note(attempt.kind)
            try:
                yield
            except tenure.Fatal as error:
                note(error.message)

        @tenure.around_attempt
        async def inner(_: tenure.Attempt) -> AsyncIterator[None]:
            await asyncio.sleep(0)
            with suppress(tenure.Fatal):
                yield
            note("inner")

        tenure.around_attempt(lambda _: suppress(tenure.Fatal))

        @tenure.task(name="plain")
        def plain() -> None:
            note("run")
            raise tenure.Fatal("no")

        @tenure.task(name="awaited")
        async def awaited() -> None:
            plain()

        with tenure.testing.cluster(plain, awaited) as client:
            for expected in (["plain", "run", "no"], ["awaited", "run", "inner", "no"]):
                steps.clear()
                self.assertRaisesRegex(tenure.TaskFailed, ": no$", client.submit(expected[0]).result, 60)
                assert (list(steps), len(set(steps.values()))) == (expected, 1)

    def test_sentry_gets_each_error_within_the_trace_of_its_request(self) -> None:
        errors = []

        class Local(sentry_sdk.Transport):
            def capture_envelope(self, envelope: Any) -> None:
                errors.extend(filter(None, [envelope.get_event()]))

        sentry_sdk.init("http://key@127.0.0.1/1", transport=Local, traces_sample_rate=1, default_integrations=False)
        self.addCleanup(sentry_sdk.get_global_scope().set_client, None)
        self.addCleanup(sentry_sdk.get_client().close)
        example("reporting")

        @tenure.task(name="plain", retries=0)
        def plain() -> None:
            raise KeyError("card")

        @tenure.task(name="awaited", retries=0)
        async def awaited() -> None:
            plain()

        @tenure.task(name="leave", retries=0)
        def leave() -> None:
            raise SystemExit(3)

        with tenure.testing.cluster(plain, awaited, leave) as client:
            for function, name in [(plain, "KeyError"), (awaited, "KeyError"), (leave, "SystemExit")]:
                errors.clear()
                with sentry_sdk.start_span(name="checkout") as request:
                    task = client.submit(function)
                self.assertRaises(tenure.TaskFailed, task.result, 60)
                [error] = errors
                assert error["exception"]["values"][-1]["type"] == name
                assert error["tags"] == {"kind": function.kind, "attempt": f"{task.id}#1"}
                assert error["contexts"]["trace"]["trace_id"] == request.trace_id
