"""Tests of a workflow without a cluster. pytest runs them, too."""

import asyncio
from datetime import timedelta
from unittest.mock import Mock

import tenure
from tenure import testing


@tenure.task
def order(count: int) -> str:
    run = tenure.current()
    items = [run.signal(f"item-{number}", of="item") for number in range(count)]
    if not run.signal("approve", timedelta(days=3)):
        return "not approved"
    invoice: str = run.call("render", tenure.Call("render", [" and ".join(items)]))
    return invoice


def test_an_approved_order_is_rendered_once() -> None:
    render = Mock(return_value="invoice.pdf")
    with testing.signals(approve=True), testing.sent("item", "tea", "cups"), testing.children({"render": render}):
        assert testing.run(order.with_args(2)) == "invoice.pdf"
    render.assert_called_once_with("tea and cups")


def test_an_approval_times_out() -> None:
    assert asyncio.run(testing.run_async(order.with_args(0))) == "not approved"


if __name__ == "__main__":
    test_an_approved_order_is_rendered_once()
    test_an_approval_times_out()
