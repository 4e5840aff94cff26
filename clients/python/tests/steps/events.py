"""The workflows of the tests that have branches, races, tries, restarts and mistakes."""

from __future__ import annotations

import asyncio
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from typing import Any

import tenure
from steps.flows import DAY, SEEN, fail, note, pack, text
from tenure._attempt.state import state_of


async def together(*branches: Any) -> list[Any]:
    """Join branches in a group, which cancels the others at an error. Before Python 3.11, there is none."""
    if not hasattr(asyncio, "TaskGroup"):
        return await asyncio.gather(*branches)
    async with asyncio.TaskGroup() as group:
        tasks = [*map(group.create_task, branches)]
    return [task.result() for task in tasks]


async def until(condition: Any) -> None:
    while not condition():
        await asyncio.sleep(0.005)


@tenure.task(retries=0)
async def branches(is_group: bool) -> list[Any]:
    run, barrier = tenure.current(), threading.Barrier(2, timeout=60)

    def meet() -> str:
        barrier.wait()
        return run.step_key.rpartition("/")[2]

    async def branch(name: str) -> list[Any]:
        values = [await run.step_async(name, meet), await run.signal_async(f"go-{name}")]
        await run.step_async(f"end-{name}", SEEN[run.task].append, name)
        return values

    join = together if is_group else asyncio.gather
    return await join(branch("a"), branch("b"), run.call_async("pack", pack.with_args(1)))


@tenure.task(retries=0)
async def wait_beside_code() -> None:
    run, has_signal = tenure.current(), asyncio.Event()

    async def listen() -> None:
        await run.signal_async("go")
        has_signal.set()

    await asyncio.gather(run.step_async("work", has_signal.wait), listen())


@tenure.task(retries=0)
async def fail_beside_code() -> None:
    run = tenure.current()
    await together(
        run.step_async("slow", until, lambda: state_of(run).ending.error), run.step_async("mail", fail, OSError("down"))
    )


@tenure.task(retries=0)
async def limited_wait(seconds: float) -> Any:
    return await asyncio.wait_for(tenure.current().signal_async("go"), seconds)


@tenure.task(retries=0)
async def expiring_wait(is_stored: bool) -> None:
    """Let a timeout expire after its wait was stored, or in the iteration of the event loop in which it begins."""
    run = tenure.current()
    wait = asyncio.ensure_future(run.signal_async("go"))
    if is_stored:
        await until(lambda: (workflow := state_of(run).steps.workflow) and workflow.operations.parked)
        await asyncio.wait_for(wait, 0.001)
    else:
        asyncio.get_running_loop().call_later(0, wait.cancel)
        await asyncio.wait([wait])


@tenure.task(retries=0)
async def race_of_asyncio() -> None:
    run = tenure.current()
    racers = [*map(asyncio.ensure_future, (run.step_async("fast", text), run.signal_async("slow")))]
    await asyncio.wait(racers, return_when=asyncio.FIRST_COMPLETED)
    racers[1].cancel()
    await run.step_async("next", SEEN[run.task].append, "next")


@tenure.task(retries=0)
def race() -> list[Any]:
    run = tenure.current()
    child, end = run.start("pack", pack.with_args(1)), run.timer("end", DAY)
    seen = [run.first("a", "go", child, end), run.first("b", "go", end, timeout=0), run.first("c", "go", end)]
    return [*seen, child.result(), run.signal("d", of="more", type=int)]


@tenure.task(retries=0)
def rounds(left: int, *, keys: tuple[str, ...] = ()) -> list[Any]:
    run = tenure.current()
    keys = (*keys, run.step("key", lambda: run.step_key))
    return run.restart(left=left - 1, keys=keys) if left else [run.restarts, len(set(keys))]


@tenure.task(retries=0)
def stubborn() -> None:
    run = tenure.current()
    with suppress(OSError):
        run.with_options(retries=1, backoff=DAY).step("mail", fail, OSError("down"), run.task)
    run.with_options(retries=2).step("poll", fail, tenure.Retry("not yet", after=0), run.task)


@tenure.task(retries=0)
async def too_slow() -> list[str]:
    run = tenure.current()

    def block() -> None:
        while not run.is_suspended:
            time.sleep(0.005)
        SEEN[run.task].append("ended")

    brief = run.with_options(retries=0, timeout=0.05)
    with suppress(TimeoutError):
        await brief.step_async("async", asyncio.sleep, 60)
    with suppress(TimeoutError):
        await brief.step_async("thread", block)
    with suppress(TimeoutError):
        brief.step("blocking", block)
    return SEEN[run.task]


@tenure.task(retries=0, pause_on=KeyError)
def slip(way: str) -> None:
    run = tenure.current()
    run.step("charge", text, undo=note.with_args(run.task, "refund"))
    ways = {
        "twice": lambda: run.sleep("charge", 0),
        "name": lambda: fail(NameError("loger")),
        "attribute": lambda: text().slepe,
        "exit": sys.exit,
        "nested": lambda: run.step("a", run.step, "b", int),
        "argument": lambda: run.call("a", pack),
        "arguments": lambda: run.step("a", lambda cart: None),
        "await": lambda: run.sleep_async("a", 0),
        "option": lambda: run.step("a", text, retries=1),
        "value": lambda: run.step("a", object),
        "chosen": lambda: run.step("a", fail, KeyError("card")),
        "inside": lambda: run.step("a", fail, NameError("loger")),
    }
    ways[way]()


@tenure.task(retries=0)
async def fail_in_branch(is_slip: bool, is_parked: bool) -> None:
    run = tenure.current()
    await run.step_async("charge", text)

    async def branch() -> None:
        await until(
            lambda: state_of(run).steps.workflow.operations.parked if is_parked else state_of(run).steps.running
        )
        raise NameError("loger") if is_slip else tenure.Fatal("no stock")

    code = until, lambda: state_of(run).steps.workflow.operations.is_closed
    await together(run.signal_async("go") if is_parked else run.step_async("slow", *code), branch())


@tenure.task(retries=0)
async def cancel_sibling(is_race: bool, is_parked: bool) -> None:
    """Cancel a step after work outside of steps, which the next attempt cannot repeat in the same order."""
    run = tenure.current()
    await run.step_async("charge", text)
    slow = asyncio.ensure_future(run.signal_async("go") if is_parked else run.step_async("slow", until, bool))
    await until(lambda: state_of(run).steps.workflow.operations.parked or state_of(run).steps.running)
    if is_race:
        await run.step_async("fast", text)
    await until(lambda: not state_of(run).steps.workflow.operations.sequencer().is_reacting)
    slow.cancel()
    if not is_race:
        raise NameError("loger")
    await run.step_async("next", text)


@tenure.task(retries=0)
async def stray_effect() -> None:
    run, began, done = tenure.current(), asyncio.Event(), asyncio.Event()

    async def wait() -> None:
        began.set()
        await done.wait()

    async def write() -> None:
        await began.wait()
        with ThreadPoolExecutor(1) as pool:
            pool.submit(run.add, "stray")
        done.set()

    await asyncio.gather(run.step_async("a", wait), run.step_async("b", write))


@tenure.task(limits="no such limit")
def limited() -> None:
    pass


@tenure.task(retries=0)
def decorated_step() -> None:
    tenure.current().step("a", limited)


@tenure.task(retries=0)
def status_keys() -> None:
    run = tenure.current()
    for key in ("by-step", "by-result"):
        run.put(key, "new")
    run.step("paid", run.put, "by-step", "paid")
    run.sleep("rest", 0.05)
    run.put("by-result", "shipped")


@tenure.task(retries=0)
async def forget_await() -> None:
    tenure.current().step_async("ship", text)


@tenure.task(retries=0)
def read_undone() -> Any:
    return tenure.current().undone_value()


@tenure.task(retries=0)
def refund_by_value() -> None:
    tenure.current().step("charge", text, undo=read_undone.with_args())
    raise tenure.Fatal("declined")


@tenure.task(retries=0)
def check_patch() -> bool:
    return tenure.current().patched("v2")
