"""A task runs what its caller meant, or is refused: keys, modules, safeguards and first guesses."""

from __future__ import annotations

import unittest
from typing import Any

from real_cluster import RealCluster

import tenure
import tenure.testing


@tenure.task
def price(quantity: int) -> int:
    return 10 * quantity


@tenure.task
def ship(quantity: int) -> None:
    pass


@tenure.task(at_most_once=True, limits="bank")
def charge() -> None:
    pass


def delete_of(module: str, mark: str = "task") -> Any:
    """Return a task `delete` of this module, whose result is the module's name."""
    space = {"__name__": module, "task": tenure.task}
    exec(compile(f"@{mark}\ndef delete(): return __name__", f"{module}.py", "exec"), space)
    return space["delete"]


class Keys(RealCluster):
    functions = (price, ship)

    def test_a_key_belongs_to_one_call(self) -> None:
        first = self.client.submit(price, 2, key="order-7")
        assert first.result(60) == 20
        assert self.client.submit(price, 2, key="order-7").id == first.id
        for other in (price.with_args(5), ship.with_args(2)):
            with self.assertRaisesRegex(tenure.Conflict, f"belongs to {first.id},"):
                self.client.submit(other, key="order-7")


class Modules(RealCluster):
    def test_a_call_goes_only_to_the_function_of_its_module(self) -> None:
        accounts, thumbnails = delete_of("accounts"), delete_of("thumbnails")
        self.stack.enter_context(self.client._worker_in_threads([accounts]))
        waiting = self.client.submit(thumbnails)
        assert [self.client.submit(call).result(60) for call in (accounts, "delete")] == ["accounts"] * 2
        assert "has it from the module `thumbnails`" in self.tenure("explain", waiting.id)
        self.stack.enter_context(self.client._worker_in_threads([thumbnails]))
        assert waiting.result(60) == "thumbnails"

    def test_a_function_with_a_name_takes_the_calls_of_any_module(self) -> None:
        self.stack.enter_context(self.client._worker_in_threads([delete_of("moved", "task(name='delete')")]))
        assert self.client.submit(delete_of("thumbnails")).result(60) == "moved"

    def test_a_worker_has_one_function_for_a_type(self) -> None:
        with self.assertRaisesRegex(ValueError, "accounts.delete and thumbnails.delete"):
            tenure.Worker([delete_of("accounts"), delete_of("thumbnails")])


class Safeguards(RealCluster):
    functions = (charge, price)

    def test_a_submission_by_name_gets_the_safeguards_of_the_function(self) -> None:
        self.tenure("limit", "set", "bank", "--per-hour", "1")
        first = self.client.submit("charge")
        first.result(60)
        assert first.status()["options"]["delivery"] == "at-most-once"
        second = self.client.submit("charge")
        self.until(lambda: "limit `bank`" in self.tenure("explain", second.id))
        assert second.status()["attempts"] == 0

    def test_a_limit_that_is_not_set_is_refused(self) -> None:
        for submit in (
            lambda: self.client.submit(charge),
            lambda: self.client.submit(price, 1, limits="bank"),
            lambda: self.client.submit(price, 1, on_failure=tenure.Hook("alert", limits="bank")),
            lambda: self.client.job("prices").add(price, [1], limits="bank"),
            lambda: self.client.schedule("nightly", charge, every=3600),
        ):
            self.assertRaisesRegex(tenure.Invalid, "there is no limit `bank`", submit)
        self.assertRaisesRegex(tenure.TaskFailed, "`bank`, which is not set", self.client.submit("charge").result, 60)


class Guesses(unittest.TestCase):
    def test_the_names_of_other_queues_lead_to_ours(self) -> None:
        function: Any = price
        anything: Any = tenure.task(name="anything")(lambda **named: 0)
        with tenure.testing.immediate():
            task: Any = price.delay(1)
            for error, equivalent, guess in (
                (TypeError, "`retries`", lambda: tenure.task(max_retries=3)(lambda: 0)),  # type: ignore
                (TypeError, "`start`", lambda: function.delay(1, countdown=30)),
                (TypeError, "`start`", lambda: function.with_args(1).submit(countdown=30)),
                (TypeError, "`start`", lambda: tenure.Client("127.0.0.1:1").submit(anything, countdown=30)),
                (TypeError, "`needs`", lambda: function.with_args(1).submit(queue="mail")),
                (TypeError, "takes a string", lambda: function.with_args(1).submit(key=17)),
                (AttributeError, "with_args", lambda: function.apply_async),
                (AttributeError, r"result\(\)", lambda: task.get()),
            ):
                self.assertRaisesRegex(error, equivalent, guess)

    def test_a_parameter_may_have_such_a_name(self) -> None:
        with tenure.testing.immediate():
            assert tenure.task(name="launch")(lambda countdown: countdown).delay(countdown=3).result() == 3
