"""The workflows of the tests."""

from __future__ import annotations

import asyncio
import json
import threading
from collections import defaultdict
from contextlib import suppress
from dataclasses import dataclass
from datetime import date, datetime, timedelta
from typing import Any

import tenure

DAY = timedelta(days=1)

#: The events of the functions that run in this process, by the name that a test has given.
SEEN: dict[str, list[Any]] = defaultdict(list)

#: The events that let the code of a step end.
RELEASES = {way: threading.Event() for way in ("leave", "cancel")}

#: The event that lets `occupy` end.
VACATE = threading.Event()


@dataclass
class Receipt:
    key: str
    fence: int
    lines: tuple[date, int]


@dataclass
class Approval:
    by: str
    on: date


class Declined(tenure.Fatal):
    def __init__(self, code: int, cards: set[str]) -> None:
        super().__init__("no funds")
        self.code, self.cards = code, cards


def charge(cart: str) -> Receipt:
    run = tenure.current()
    run.add(f"paid-{cart}")
    SEEN[cart].append("charge")
    return Receipt(run.step_key, run.fence, (date(2030, 1, 1), 2))


async def charge_async(cart: str) -> Receipt:
    await asyncio.sleep(0)
    return charge(cart)


@tenure.task
def note(name: str, event: str) -> None:
    SEEN[name].append(event)


@tenure.task
def pack(item: int) -> tuple[int, int]:
    if item < 0:
        raise tenure.Fatal(f"no item {item}")
    return item, 2 * item


@tenure.task(retries=0)
def order(cart: str) -> dict[str, Any]:
    run = tenure.current()
    paid = run.step("charge", charge, cart, undo=note.with_args(cart, "refund"))
    parcels = run.map("pack", pack, [1, -1, 2], undo=note.with_args(cart, "unpack"), return_exceptions=True)
    label = run.call("label", pack.with_args(3), priority=1)
    approval = run.signal("approval/1", DAY, type=Approval)
    run.sleep("rest", DAY)
    run.sleep_until("past", datetime(2001, 1, 1))
    return summary(paid, parcels, label, approval)


@tenure.task(retries=0)
async def order_async(cart: str) -> dict[str, Any]:
    run = tenure.current()
    paid = await run.step_async("charge", charge_async, cart=cart, undo=note.with_args(cart, "refund"))
    parcels = await run.map_async(
        "pack", map(pack.with_args, [1, -1, 2]), undo=note.with_args(cart, "unpack"), return_exceptions=True
    )
    label = await run.call_async("label", pack.with_args(3))
    approval = await run.signal_async("approval/1", DAY, type=Approval)
    await run.sleep_async("rest", DAY)
    await run.sleep_until_async("past", datetime(2001, 1, 1))
    return summary(paid, parcels, label, approval)


@tenure.task(retries=0)
def order_decorated(cart: str) -> Any:
    return order_async(cart)


def summary(paid: Receipt, parcels: list[Any], label: Any, approval: Approval | None) -> dict[str, Any]:
    if approval is None:
        raise tenure.Fatal("no approval")
    assert (parcels[::2], label) == ([(1, 2), (2, 4)], (3, 6))
    assert isinstance(parcels[1], tenure.TaskFailed) and "no item -1" in parcels[1].message
    run = tenure.current()
    assert paid.key == run.key_of("charge")
    return {"paid": paid, "approval": approval, "counts": [run.number, run.repeats, run.previous]}


def fail(error: BaseException, name: str = "") -> None:
    SEEN[name].append("run")
    tenure.current().add(f"lost-{name}")
    raise error


@tenure.task(retry_on=OSError, retries=0)
def catch_stored(name: str) -> None:
    run = tenure.current()
    for step, error in (("fatal", tenure.Fatal("declined")), ("other", KeyError("card"))):
        try:
            run.step(step, fail, error, name)
        except tenure.StepFailed as failed:
            SEEN[name].append(f"{failed.step}: {failed}")
    run.sleep("rest", DAY)
    run.call("child", pack.with_args(-1))


def decline() -> None:
    raise Declined(402, {"visa"}) from KeyError("card")


@tenure.task(retries=0)
def catch_class() -> None:
    run = tenure.current()
    try:
        run.step("charge", decline)
    except Declined as error:
        SEEN[run.task].append((error.code, type(error.__cause__), repr(error.__cause__.__cause__)))
    except tenure.StepFailed as error:
        SEEN[run.task].append((str(error), error.__cause__))
    run.sleep("rest", DAY)


@tenure.task(retries=1, backoff=0.001)
def catch_passing(name: str) -> int:
    run = tenure.current()
    run.step("charge", charge, name)
    with suppress(BaseException):
        try:
            run.step("send", lambda: run.repeats or fail(OSError("down"), name))
        except Exception:
            SEEN[name].append("caught")
    with suppress(BaseException):
        run.step("later", SEEN[name].append, "later")
    return run.number


@tenure.task(retries=1, backoff=0.001)
def fail_after_waits() -> list[int]:
    run = tenure.current()
    for number in range(2):
        run.call(f"child-{number}", pack.with_args(1))
    if run.previous is None:
        raise OSError("down")
    return [run.number, run.repeats]


@tenure.task(retries=0)
def swallow(name: str) -> str:
    run = tenure.current()
    with suppress(BaseException):
        run.sleep("rest", DAY)
    with suppress(BaseException):
        run.step("later", SEEN[name].append, "later")
    run.add(f"ended-{name}")
    return "done"


@tenure.task
def misuse(way: str) -> None:
    run = tenure.current()
    ways = {
        "twice": lambda: [run.step("a", int), run.sleep("a", 0)],
        "nested": lambda: run.step("a", run.step, "b", int),
        "name": lambda: run.step("a\n", int),
        "large": lambda: run.step("a", lambda: "x" * 300_000),
        "object": lambda: run.step("a", object),
        "async": lambda: run.step("a", charge_async, ""),
    }
    with suppress(BaseException):
        ways[way]()


@tenure.task(retries=0)
async def time_out() -> None:
    """Put a timeout around a step. It starts with the step's code, because an earlier cancellation is harmless."""
    began = asyncio.Event()

    async def slow() -> None:
        began.set()
        await asyncio.sleep(60)

    step = asyncio.ensure_future(tenure.current().step_async("slow", slow))
    await began.wait()
    with suppress(asyncio.TimeoutError):
        await asyncio.wait_for(step, 0.001)


@tenure.task(retries=0)
async def abandon(way: str) -> None:
    """Fail while the code of a step runs. That code continues when the test lets it."""
    run, began = tenure.current(), threading.Event()

    def slow() -> None:
        began.set()
        RELEASES[way].wait(60)

    step = asyncio.ensure_future(run.step_async("slow", slow))
    step.add_done_callback(lambda _: step.cancelled() or step.exception())
    await asyncio.to_thread(began.wait, 60)
    if way == "cancel":
        step.cancel()
        await asyncio.wait([step])
    raise tenure.Fatal("down")


@tenure.task(retries=0)
def occupy() -> None:
    SEEN["occupy"].append("began")
    VACATE.wait()


def mislabelled() -> Receipt:
    return "r-1"


@tenure.task(retries=0)
def wrong_annotation() -> Any:
    return tenure.current().step("charge", mislabelled)


@tenure.task(retries=1, backoff=0.001)
def shrinking() -> None:
    run = tenure.current()
    SEEN[run.task].append(run.attempt)
    run.map("pack", pack, range(12 - len(SEEN[run.task])))


@tenure.task
async def block() -> bool:
    """Return true if the loop runs while the plain function of a step waits."""
    run, is_set, loop = tenure.current(), threading.Event(), asyncio.get_running_loop()
    return await run.step_async("block", lambda: loop.call_soon_threadsafe(is_set.set) and is_set.wait(60))


@tenure.task
def fan_out(count: int) -> int:
    return sum(item for item, _ in tenure.current().map("pack", pack, range(count)))


@tenure.task
def stock(shelf: dict[str, Any]) -> dict[int, str]:
    return {shelf["item"]: tenure.current().task}


@tenure.task(retries=1, backoff=0.001)
def reordered(items: list[int]) -> list[int]:
    """Give the inputs, and the keys in them, in another order in each attempt. Returns the items of the outcomes."""
    run = tenure.current()
    SEEN[run.task].append(run.attempt)
    turn = len(SEEN[run.task])
    items = items[turn:] + items[:turn]
    shelves = [dict([("item", item), ("label", "x" * 100 * item)][:: (-1) ** turn]) for item in items]
    outcomes = run.map("stock", stock, shelves)
    assert len({outcome[item] for item, outcome in zip(items, outcomes)}) == len(items)
    return sorted(item for outcome in outcomes for item in outcome)


@tenure.task
def route(source: str, target: str, count: int = 1) -> str:
    return source + target


@tenure.task(retries=0)
def routes(pairs: list[str]) -> list[str]:
    run, calls = tenure.current(), [route.with_args(source=source, target=target) for source, target in pairs]
    outcomes = [run.call("one", calls[0]), *run.map("all", calls)]
    run.sleep("rest", DAY)
    return outcomes


@tenure.task(retries=0)
def drifting(way: str) -> None:
    """Give another input, or another number of inputs, in each attempt."""
    run = tenure.current()
    SEEN[run.task].append(run.attempt)
    turn = len(SEEN[run.task])
    assert run.call("one", pack.with_args(turn)) == (1, 2)
    run.map("all", pack, [turn] if way == "input" else range(turn))


@tenure.task(retries=0)
def count_lines(scripts: list[str]) -> list[Any]:
    outcomes = tenure.current().map(
        "all", "exec", [{"command": ["sh", "-c", script]} for script in scripts], retries=0, return_exceptions=True
    )
    reports = [json.loads(it.output) if isinstance(it, tenure.ChildFailed) else it for it in outcomes]
    return [[it["stdout"] and it["stdout"].count("\n"), it["stderr"].count("\n"), "cut" in it] for it in reports]


def text() -> str:
    return "r-1"


def receipt() -> Receipt:
    raise AssertionError("the step is stored")


@tenure.task(retries=0)
def deployed(change: str) -> None:
    """Change the code at the first wake."""
    run = tenure.current()
    SEEN[run.task].append(run.attempt)
    if len(SEEN[run.task]) == 1:
        run.step("charge", text, undo=note.with_args(run.task, "refund"))
    elif change == "type":
        run.step("charge", receipt)
    elif change == "kind":
        run.signal("charge")
    run.signal("go", type=int)


@tenure.task(retries=0)
def rebound(cart: str) -> None:
    tenure.current().sleep("rest", DAY)


@tenure.task(retries=0)
def late() -> Any:
    run = tenure.current()
    run.sleep("rest", DAY)
    return [run.step("text", text), run.call("child", three.with_args(1))]


@tenure.task(retries=0)
def outdated() -> None:
    """Call a child without an argument that it needs."""
    run = tenure.current()
    run.call("child", tenure.Call("note", ["cart"]), undo=note.with_args(run.task, "refund"))


@tenure.task
def outdated_undo() -> None:
    """Fail after a step whose undo task lacks an argument."""
    tenure.current().step("charge", text, undo=tenure.Call("note", ["cart"]))
    raise tenure.Fatal("declined")


@tenure.task
def three(number: int) -> int:
    for name in "abc":
        number = tenure.current().step(name, int.__add__, number, 1)
    return number


@tenure.task(retries=1, backoff=0.001)
def cut_short() -> str:
    run = tenure.current()
    return run.step("work", lambda: "whole" if run.repeats else run.stop() or "partial")


@tenure.task
def nap() -> str:
    run = tenure.current()
    run.sleep("nap", 0.05)
    return run.signal("never", 0.05, default="late")


@tenure.task(retries=0)
def detour(case: str) -> None:
    """Continues after its card is refused, and apologizes if it cannot ship. Each step fails in its first run."""
    run = tenure.current()

    def fail_once(name: str, error: type[Exception]) -> None:
        SEEN[case].append(name)
        if SEEN[case].count(name) == 1:
            raise error(name)

    try:
        run.step("card", fail_once, "card", tenure.Fatal)
    except tenure.StepFailed:
        run.step("wallet", fail_once, "wallet", OSError)
    try:
        run.step("ship", fail_once, "ship", tenure.Fatal)
    except tenure.StepFailed:
        run.step("apology", SEEN[case].append, "apology")
        raise
