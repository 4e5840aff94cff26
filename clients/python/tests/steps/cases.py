"""The tests that run with both the imitation of a cluster and a real one. All tests of a class share its worker."""

from __future__ import annotations

import asyncio
import importlib.util
import os
import subprocess
import sys
import tempfile
import threading
import unittest
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from datetime import date
from pathlib import Path
from typing import Any
from unittest import mock

from waiting import until

import tenure.testing
from steps import drawn, events, flows
from steps.flows import SEEN
from tenure._forms.arguments import Parameters
from tenure._submission.hooks import ATTEMPT_HOOKS
from tenure._worker.modules import functions_of
from tenure._workflows.code import CodeRun

APPROVAL = flows.Approval("ann", date(2030, 1, 2))


@contextmanager
def working(client: tenure.Client, **options: Any) -> Iterator[None]:
    worker = tenure.Worker(functions_of(flows, events), client=client, **options)
    thread = threading.Thread(target=worker.run)
    thread.start()
    try:
        yield
    finally:
        worker.stop()
        thread.join()


class Base(unittest.TestCase):
    client: tenure.Client

    @classmethod
    def connect(cls, stack: ExitStack) -> tenure.Client:
        raise unittest.SkipTest("a subclass chooses the cluster")

    @classmethod
    def setUpClass(cls) -> None:
        cls.stack = ExitStack()
        cls.addClassCleanup(cls.stack.close)
        cls.client = cls.connect(cls.stack)

    until = staticmethod(until)

    def await_wait(self, task: tenure.Task, name: str) -> None:
        def is_waiting() -> bool:
            status = task.status()
            assert not status["is_final"], status
            return status.get("waits_for", {}).get("name") == name

        self.until(is_waiting)

    def check_order(self, kind: Any, cart: str) -> tenure.Task:
        task = self.client.submit(kind, cart, key=cart)
        self.await_wait(task, "approval/1")
        task.signal("approval/1", APPROVAL)
        self.await_wait(task, "rest")
        task.skip("rest")
        result = task.result(60)
        assert result["paid"] == flows.Receipt(f"{cart}/charge", mock.ANY, (date(2030, 1, 1), 2))
        assert (result["approval"], result["counts"]) == (APPROVAL, [1, 0, None])
        assert self.client.counter(f"paid-{cart}").value == 1
        return task


class InThreads(Base):
    #: A number of children that takes two requests, and two pages.
    many = 1001

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        SEEN.clear()
        cls.notes: list[str] = []
        cls.stack.enter_context(working(cls.client, slots=1, note=cls.notes.append))

    def fails(self, task: tenure.Task, text: str) -> None:
        self.assertRaisesRegex(tenure.TaskFailed, text, task.result, 60)

    def test_an_order_goes_on_after_each_wait_on_one_slot(self) -> None:
        for function in (flows.order, flows.order_async, flows.order_decorated):
            task = self.check_order(function, function.kind)
            assert SEEN[function.kind] == ["charge"]
            assert not [line for line in self.notes if line.startswith(f"{task.id}#")]
        steps = task.steps()
        assert [step.name for step in steps] == ["charge", "pack", "label", "approval/1", "rest", "past"]
        assert [step.state for step in steps] == ["done"] * 4 + ["elapsed"] * 2
        assert (steps[0].value, steps[0].has_undo, steps[3].value) == (task.result()["paid"], True, APPROVAL)
        assert (steps[1].children.total, steps[1].children.done, steps[1].children.failed) == (3, 2, 1)

    def test_signals_and_skips_may_come_early_and_by_key(self) -> None:
        async def send() -> list[tenure.Step]:
            async with tenure.AsyncClient(self.client) as client:
                task = await client.task_by_key("early")
                await client.skip(task, "rest")
                for _ in range(2):
                    await client.signal(task.id, "approval/1", {"by": "ann", "on": "2030-01-02"})
                return await client.steps(task)

        # Another task occupies the only slot meanwhile.
        flows.VACATE.clear()
        self.client.submit(flows.occupy)
        try:
            self.until(lambda: SEEN["occupy"])
            task = self.client.submit(flows.order, "early", key="early")
            assert "rest" in [step.name for step in asyncio.run(send())]
        finally:
            flows.VACATE.set()
        assert task.result(60)["approval"] == APPROVAL
        self.assertRaises(tenure.Conflict, task.signal, "approval/1", "no")
        self.assertRaises(tenure.NotFound, self.client.task_by_key, "unknown")

    def test_a_failure_undoes_the_steps_in_reverse_order(self) -> None:
        task = self.client.submit(flows.order, "late")
        self.await_wait(task, "approval/1")
        self.assertRaisesRegex(TimeoutError, "still waiting for `approval/1`", task.result, 0)
        task.skip("rest")
        task.skip("approval/1")
        self.fails(task, "no approval")
        self.until(lambda: SEEN["late"] == ["charge", "unpack", "refund"])

    def test_each_attempt_catches_the_same_stored_errors(self) -> None:
        task = self.client.submit(flows.catch_stored, "stored")
        self.await_wait(task, "rest")
        assert SEEN["stored"] == ["run", "fatal: declined", "run", "other: KeyError: 'card'"]
        task.skip("rest")
        self.fails(task, "no item -1")
        assert SEEN["stored"][4:6] == ["fatal: declined", "other: KeyError: 'card'"]
        assert self.client.counter("lost-stored").value == 0

    def check_caught(self, seen: Any) -> None:
        task = self.client.submit(flows.catch_class)
        self.await_wait(task, "rest")
        task.skip("rest")
        task.result(60)
        assert SEEN[task.id] == [seen, seen] and task.steps()[0].error == "no funds"

    def test_each_attempt_catches_an_error_with_its_class_and_cause(self) -> None:
        self.check_caught((402, flows.Declined, "KeyError('card')"))

    def test_a_passing_error_fails_the_attempt_even_if_it_is_caught(self) -> None:
        assert self.client.submit(flows.catch_passing, "passing").result(60) == 2
        assert SEEN["passing"] == ["charge", "run", "later"]
        self.fails(self.client.submit(flows.catch_passing, "last", retries=0), "OSError: down")
        self.fails(self.client.submit(flows.time_out), "CancelledError")

    def test_the_value_of_a_stopped_step_is_not_stored(self) -> None:
        assert self.client.submit(flows.cut_short).result(60) == "whole"

    def test_wakes_do_not_count_as_attempts(self) -> None:
        assert self.client.submit(flows.fail_after_waits).result(60) == [2, 1]

    def test_a_swallowed_suspension_is_no_result(self) -> None:
        task = self.client.submit(flows.swallow, "swallow")
        self.await_wait(task, "rest")
        assert SEEN["swallow"] == [] and self.client.counter("ended-swallow").value == 0
        task.skip("rest")
        assert task.result(60) == "done" and SEEN["swallow"] == ["later"]

    def test_hooks_get_the_error_of_a_step_and_none_for_a_wait(self) -> None:
        seen: dict[str, list[Any]] = {}

        def hook(attempt: tenure.Attempt) -> Iterator[None]:
            try:
                yield
            except BaseException as error:
                seen.setdefault(attempt.task, []).append(type(error))
                if isinstance(error, OSError):
                    raise tenure.Fatal("the hook gives up") from error
                raise
            seen.setdefault(attempt.task, []).append(attempt.is_suspended)

        self.addCleanup(ATTEMPT_HOOKS.pop, tenure.around_attempt(hook))
        for function in (flows.order, flows.order_async, flows.order_decorated):
            *waits, last = seen[self.check_order(function, f"hook-{function.kind}").id]
            assert set(waits) == {True} and last is False
        task = self.client.submit(flows.catch_passing, "hook")
        self.fails(task, "the hook gives up")
        assert seen[task.id] == [OSError]

    def test_a_misuse_fails_a_task_that_has_stored_nothing(self) -> None:
        ways = {
            "nested": "`b` began inside the step `a`",
            "name": "control characters",
            "large": "at most 256 KiB",
            "object": "cannot be stored",
            "async": "step_async",
        }
        for way, text in ways.items():
            task = self.client.submit(flows.misuse, way)
            self.fails(task, text)
            assert task.status()["attempts"] == 1
        self.fails(self.client.submit(events.stray_effect), "this thread belongs to none")

    def test_a_mistake_after_a_step_pauses_the_task(self) -> None:
        ways = {"twice": "used twice", "name": "NameError", "argument": "must be a call", "option": "with_options"}
        for way, text in {**ways, "chosen": "KeyError"}.items():
            self.check_pause(self.client.submit(events.slip, way), "", text)
        for way, text in {"arguments": "does not take its arguments", "await": "never awaited"}.items():
            self.check_pause(self.client.submit(events.slip, way), "", text)
        self.check_pause(self.client.submit(events.slip, "value"), "a", "--step a --value")

    def test_any_error_between_steps_pauses_the_task_after_its_retries(self) -> None:
        for way, text in {"attribute": "AttributeError", "exit": "SystemExit"}.items():
            task = self.client.submit(events.slip, way, retries=1, backoff=0.01)
            paused = self.until(lambda: it if (it := task.status()).get("pause") else None)  # noqa: B023
            assert paused["attempts"] == 2
            self.check_pause(task, "", text)

    def test_an_error_inside_a_step_fails_the_task(self) -> None:
        self.fails(self.client.submit(events.slip, "inside"), "NameError")

    def test_the_error_of_a_branch_outranks_the_cancellation_of_its_sibling(self) -> None:
        for is_parked in (False, True):
            self.check_pause(self.client.submit(events.fail_in_branch, True, is_parked), "", "NameError")
            self.fails(self.client.submit(events.fail_in_branch, False, is_parked), "no stock")

    def test_branches_run_side_by_side_and_each_wait_wakes_the_task(self) -> None:
        for is_group in (False, True):
            task = self.client.submit(events.branches, is_group)
            self.until(lambda: task.status().get("waits_for"))  # noqa: B023
            task.signal("go-b", 2)
            self.until(lambda: SEEN[task.id] == ["b"])  # noqa: B023
            task.signal("go-a", 1)
            assert task.result(60) == [["a", 1], ["b", 2], (1, 2)]

    def test_a_wait_ends_while_a_sibling_runs(self) -> None:
        task = self.client.submit(events.wait_beside_code)
        self.until(task.steps)
        task.signal("go", None)
        assert (task.result(60), task.status()["attempts"]) == (None, 1)

    def test_a_sibling_is_stored_before_an_error_is_reported(self) -> None:
        task = self.client.submit(events.fail_beside_code)
        self.fails(task, "OSError: down")
        assert [step.name for step in task.steps() if step.state == "done"] == ["slow"]

    def test_a_wait_within_a_timeout_is_watched_until_that_expires(self) -> None:
        with mock.patch("tenure._workflows.operations.BUSY_MAX", 3600):
            task = self.client.submit(events.limited_wait, 3600)
            self.until(task.steps)
            task.signal("go", 1)
            assert (task.result(60), task.status()["attempts"]) == (1, 1)
            for is_stored in (True, False):
                self.check_pause(self.client.submit(events.expiring_wait, is_stored), "", "has cancelled the wait `go`")

    def test_a_timeout_that_keeps_a_task_awake_pauses_it(self) -> None:
        with mock.patch("tenure._workflows.operations.BUSY_MAX", 0.05):
            self.check_pause(self.client.submit(events.limited_wait, 3600), "", "its own `timeout`")

    def test_a_step_refuses_a_function_whose_options_it_would_ignore(self) -> None:
        self.fails(self.client.submit(events.decorated_step), "without the limits of its decorator")

    def test_each_attempt_gets_the_same_winners(self) -> None:
        task = self.client.submit(events.race)
        for wait, signal in (("c", "go"), ("d", "more")):
            self.await_wait(task, wait)
            task.signal(signal, 7)
        assert task.result(60) == [("pack", (1, 2)), (None, None), ("go", 7), (1, 2), 7]

    def test_each_round_has_its_own_arguments_and_keys(self) -> None:
        assert self.client.submit(events.rounds, 2).result(60) == [2, 3]

    def test_a_step_has_its_own_retries_and_stores_its_last_error(self) -> None:
        task = self.client.submit(events.stubborn, retries=3)
        self.await_wait(task, "mail")
        task.skip("mail")
        self.fails(task, "not yet")
        assert (len(SEEN[task.id]), task.status()["attempts"]) == (2 + 3, 2)

    def test_nothing_follows_a_timeout_before_its_code_has_ended(self) -> None:
        start_thread = CodeRun._start_thread

        # A time limit that expires before the thread has taken the call would cancel the call.
        def start_and_wait(run: CodeRun) -> Any:
            call = start_thread(run)
            self.until(call.running)
            return call

        with mock.patch.object(CodeRun, "_start_thread", start_and_wait):
            assert self.client.submit(events.too_slow).result(60) == ["ended"] * 2

    def test_a_plain_function_does_not_block_the_loop(self) -> None:
        assert self.client.submit(flows.block).result(60)

    def test_a_map_has_any_number_of_children(self) -> None:
        assert self.client.submit(flows.fan_out, 0).result(60) == 0
        assert self.client.submit(flows.fan_out, self.many).result(600) == sum(range(self.many))

    def test_each_input_gets_its_own_child_in_any_order(self) -> None:
        assert self.client.submit(flows.reordered, [1, 1, 2, 3, 3]).result(60) == [1, 1, 2, 3, 3]

    def test_other_inputs_pause_a_map_but_not_a_call(self) -> None:
        for way, text in (("input", "no longer gives: `pack`"), ("number", "2 children, and the code now gives 3")):
            self.check_pause(self.client.submit(flows.drifting, way), "all", text)

    def test_an_early_skip_or_signal_gives_way_to_another_kind_of_step(self) -> None:
        for skipped, signalled in (("text", "child"), ("child", "text")):
            task = self.client.submit(flows.late)
            self.await_wait(task, "rest")
            task.skip(skipped)
            task.signal(signalled, "early")
            task.skip("rest")
            assert task.result(60) == ["r-1", 4]

    def check_pause(self, task: tenure.Task, step: str, text: str) -> None:
        pause = self.until(lambda: task.status().get("pause"))
        assert pause["step"] == step and text in pause["why"], pause
        assert "refund" not in SEEN[task.id] and not task.status()["is_final"]
        assert any(line.startswith(task.id) and "pauses" in line for line in self.notes)
        task.cancel()

    def test_a_value_that_new_code_cannot_read_pauses_the_task(self) -> None:
        changes = [
            ("type", 1, "charge", "in place of `Receipt`"),
            ("kind", 1, "charge", "stored as `run`"),
            ("none", "one", "go", "in place of `int`"),
            ("none", {"$tenure": "gone", "value": 1}, "go", "`gone` is not registered"),
        ]
        for change, value, step, text in changes:
            task = self.client.submit(flows.deployed, change)
            self.await_wait(task, "go")
            self.client._http.send("POST", f"/v1/tasks/{task.id}/signals/go", {"value": str(value).replace("'", '"')})
            self.check_pause(task, step, text)

    def test_an_input_that_does_not_fit_pauses_a_child(self) -> None:
        known = len(self.notes)
        parent = self.client.submit(flows.outdated)
        lines = self.until(lambda: [line for line in self.notes[known:] if "does not fit `note`" in line])
        child = self.client.task(lines[0].partition("#")[0])
        assert "pauses" in lines[0] and self.until(lambda: child.status().get("pause"))["step"] == ""
        assert not parent.status()["is_final"] and not SEEN[parent.id]
        parent.cancel()

    def test_an_input_that_does_not_fit_pauses_the_undo_task_of_a_step(self) -> None:
        known = len(self.notes)
        self.client.submit(flows.outdated_undo)
        lines = self.until(lambda: [line for line in self.notes[known:] if "does not fit `note`" in line])
        undo = self.client.task(lines[0].partition("#")[0])
        assert "pauses" in lines[0] and self.until(lambda: undo.status().get("pause"))["step"] == ""
        undo.cancel()

    def test_an_input_that_does_not_fit_pauses_a_task_with_steps_and_fails_a_plain_one(self) -> None:
        task = self.client.submit(flows.rebound, "cart")
        self.await_wait(task, "rest")
        with mock.patch.object(flows.rebound, "_parameters", Parameters(lambda cart, shop: None)):
            task.skip("rest")
            self.check_pause(task, "", "does not fit `rebound`")
            self.fails(self.client.submit("rebound", "cart"), "does not fit `rebound`")


class InProcesses(Base):
    @contextmanager
    def new_process(self, hash_seed: int) -> Iterator[None]:
        program = (
            f"import sys, tenure; sys.path.append({str(Path(__file__).parents[1])!r}); from steps import drawn; "
            "tenure.Worker([drawn.workflow, drawn.act], slots=4).run()"
        )
        environment = {**os.environ, "TENURE_NODES": ",".join(self.client.nodes), "PYTHONHASHSEED": str(hash_seed)}
        with subprocess.Popen([sys.executable, "-c", program], env=environment) as worker:
            try:
                yield
            finally:
                worker.terminate()

    def test_random_workflows_end_alike_with_a_new_process_at_every_boundary(self) -> None:
        folder, first = Path(self.stack.enter_context(tempfile.TemporaryDirectory())), int(os.getenv("TENURE_SEED", 0))
        signals = {"tagged": frozenset(drawn.NAMES), "plain": drawn.NAMES}

        def call(seed: int, way: str) -> tenure.Call[Any]:
            (folder / f"{way}-{seed}").touch()
            return drawn.workflow.with_args(seed, set(drawn.NAMES), str(folder / f"{way}-{seed}"))

        def traces(seed: int, way: str) -> list[str]:
            return sorted((folder / f"{way}-{seed}").read_text().split())

        tasks = {seed: self.client.submit(call(seed, "resumed")) for seed in range(first, first + 16)}
        for task in tasks.values():
            for name, value in signals.items():
                task.signal(name, value)
        for number in range(drawn.LENGTH):
            with self.new_process(number + 1):
                for task in tasks.values():
                    self.await_wait(task, f"boundary-{number}")
            for task in tasks.values():
                task.skip(f"boundary-{number}")
        with self.new_process(0), tenure.testing.signals(signals):
            for seed, task in tasks.items():
                seen, total = tenure.testing.run(call(seed, "straight"))
                assert list(task.result(60)) == [seen, total], seed
                assert traces(seed, "resumed") == traces(seed, "straight"), seed
                assert self.client.counter(f"resumed-{seed}").value == total, seed

    def test_with_a_pool_of_processes(self) -> None:
        with working(self.client, processes=1):
            self.check_order(flows.order, "pool")
            self.check_order(flows.order_async, "pool-async")

    @unittest.skipUnless(importlib.util.find_spec("gevent"), "needs gevent")
    def test_with_gevent(self) -> None:
        program = (
            "from gevent import monkey; monkey.patch_all(); import sys, tenure; "
            f"sys.path.append({str(Path(__file__).parents[1])!r}); from steps import flows; "
            "tenure.Worker([flows.order, flows.pack]).run()"
        )
        environment = {**os.environ, "TENURE_NODES": ",".join(self.client.nodes)}
        with subprocess.Popen([sys.executable, "-c", program], env=environment) as worker:
            try:
                self.check_order(flows.order, "gevent")
            finally:
                worker.terminate()
