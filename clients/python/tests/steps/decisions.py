"""The workflows of the tests of deployments, of timeouts of asyncio, and of patterns that run for long."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress
from typing import Any

import tenure
from steps.branches import endless, wake_again
from steps.events import until
from steps.flows import DAY, SEEN, pack, text


async def note(case: str, name: str) -> None:
    await tenure.current().step_async(name, SEEN[case].append, name)


@tenure.task(retries=0)
async def offer(case: str, change: str) -> None:
    """Let a quote beat a limit, which then elapses too. After that, the code of the quote's branch has changed."""
    run, is_new = tenure.current(), "deployed" in SEEN[f"{case}-code"]

    async def ask() -> None:
        if is_new and (change == "step" or (change == "patch" and await run.patched_async("with-notice"))):
            await note(case, "notice")
        if is_new and change == "call":
            await run.call_async("notice", pack.with_args(0))
        if is_new and change == "wait":
            await run.sleep_async("notice", DAY)
        await note(case, "price" if is_new and change == "rename" else "quote")
        if is_new and change == "last":
            await note(case, "notice")

    quote, limit = asyncio.ensure_future(ask()), asyncio.ensure_future(run.sleep_async("limit", DAY))
    done, _ = await asyncio.wait([quote, limit], return_when=asyncio.FIRST_COMPLETED)
    quote.cancel(), limit.cancel()
    await note(case, "accept" if quote in done else "expire")
    await run.signal_async("signed")
    await wake_again()


@tenure.task(retries=0)
def digest(case: str, events: tuple[str, ...] = ()) -> Any:
    """Rename its wait at a deployment."""
    run = tenure.current()
    won = run.first("next-event" if SEEN[case] else "next", "event", "flush")
    return run.restart(case, (*events, won.value)) if won.name == "event" else [*events]


@tenure.task(retries=0)
def basket(case: str, ending: str) -> Any:
    """Take fewer items after a deployment, and then end in the given way."""
    run = tenure.current()
    items = [run.signal(f"next-{number}", of="item") for number in range(1 if SEEN[case] else 3)]
    if SEEN[case] and ending == "restart":
        run.restart(case, "return")
    if SEEN[case] and ending in ("fatal", "error"):
        raise (tenure.Fatal if ending == "fatal" else ValueError)("too few items")
    if SEEN[case] and ending == "step":
        run.step("deny", str, "denied")
    return items


@tenure.task(retries=0)
def accounts(case: str) -> None:
    """Add an input to a map at a deployment."""
    run = tenure.current()
    run.map("accounts", pack, [1, 2] if SEEN[case] else [1])
    run.signal("go")


@tenure.task(retries=0)
def checkout(is_child: bool = False) -> None:
    """Fail in a child, whose undo task fails too."""
    run = tenure.current()
    if not is_child:
        run.call("pay", checkout.with_args(True))
    run.step("charge", int, undo=pack.with_args(-1))
    raise tenure.Fatal("no stock")


@tenure.task(retries=0)
def intake() -> str:
    """Pause at a bad signal, after a step that does not depend on it."""
    run = tenure.current()
    item: str = run.signal("next", of="item")
    run.call("box", pack.with_args(1), undo=pack.with_args(2))
    if item == "bad":
        raise NameError(item)
    return item


@tenure.task(retries=0)
async def eight_waits() -> Any:
    run = tenure.current()
    await run.signal_async("go")
    return await asyncio.gather(*(run.signal_async(f"number-{it}", of="number") for it in range(8)))


@tenure.task(retries=0)
async def await_event() -> None:
    event = asyncio.Event()

    async def listen() -> None:
        await tenure.current().signal_async("go")
        event.set()

    listener = asyncio.ensure_future(listen())
    await event.wait()
    await listener


def fail_once(case: str) -> None:
    if not SEEN[case]:
        SEEN[case].append("failed")
        raise ConnectionError


@tenure.task(backoff=0.01)
def collect(case: str) -> Any:
    run = tenure.current()
    items: list[int] = run.resume([])
    while item := run.signal(f"item-{len(items)}", of="item"):
        items.append(item)
        run.checkpoint(items)
        fail_once(case)
    return items


@tenure.task(backoff=0.01)
async def pages(case: str) -> None:
    """Decide a race against a branch with two steps, and then skip stored steps because of a checkpoint."""
    run = tenure.current()

    async def slow() -> None:
        await run.step_async("prepare", text)
        await run.step_async("slow", endless, f"{case}-slow")

    loser = asyncio.ensure_future(slow())
    await run.step_async("fast", until, lambda: SEEN[f"{case}-slow"])
    loser.cancel()
    for page in range(run.resume(0), 3):
        await run.step_async(f"page-{page}", text)
        await run.checkpoint_async(page + 1)
        fail_once(case)


@tenure.task(retries=0)
async def approval(case: str, is_expired: bool = False) -> None:
    """Restart if a limit beats a wait, which a deployment renames."""
    run = tenure.current()
    if is_expired:
        return
    wait = asyncio.ensure_future(run.signal_async("manager" if SEEN[f"{case}-code"] else "approval", of="ok"))
    limit = asyncio.ensure_future(run.sleep_async("limit", DAY))
    done, _ = await asyncio.wait([wait, limit], return_when=asyncio.FIRST_COMPLETED)
    wait.cancel(), limit.cancel()
    if wait not in done:
        run.restart(case, True)
    await note(case, "ship")
    await run.signal_async("signed")


@tenure.task(retries=0)
async def give_up(case: str, way: str) -> None:
    run, queue = tenure.current(), asyncio.Queue()

    async def listen() -> None:
        queue.put_nowait(await run.step_async("approval", until, lambda: run.is_suspended))

    listener = asyncio.ensure_future(listen())
    if way == "wait":
        await asyncio.wait([listener], timeout=1)
    else:
        with suppress(asyncio.TimeoutError):
            await asyncio.wait_for(queue.get(), 1)
    await note(case, "expire")


@tenure.task(retries=0)
async def harmless_timeouts(case: str) -> None:
    """Report progress while a step runs, and give up on work outside of steps beside another."""
    run, beats = tenure.current(), []
    work = asyncio.ensure_future(run.step_async("work", until, lambda: len(beats) > 2))
    while not work.done():
        beats.append(await asyncio.wait([work], timeout=0.01))
    other = asyncio.ensure_future(run.step_async("other", until, lambda: SEEN[case]))
    with suppress(asyncio.TimeoutError):
        await asyncio.wait_for(asyncio.get_running_loop().create_future(), 0.05)
    await note(case, "next")
    await other


@tenure.task(retries=0)
async def restart_after_race(is_first: bool = True) -> Any:
    run = tenure.current()
    if not is_first:
        return "restarted"
    loser = asyncio.ensure_future(run.signal_async("message-1", of="message"))
    await run.step_async("fast", text)
    loser.cancel()
    return run.restart(False)


@tenure.task(retries=0)
async def restart_after_step(case: str, is_first: bool = True) -> Any:
    run = tenure.current()
    if not is_first:
        return "restarted"
    loser = asyncio.ensure_future(run.step_async("slow", endless, case))
    await run.step_async("fast", until, lambda: SEEN[case])
    loser.cancel()
    return run.restart(case, False)


@tenure.task(retries=0)
async def unused_coroutine(case: str) -> None:
    """Cancel a branch that holds the coroutine of a step, and has not awaited it yet."""
    run, semaphore = tenure.current(), asyncio.Semaphore(2)

    async def limited(step: Any) -> Any:
        async with semaphore:
            await step
            await asyncio.Event().wait()

    steps = [run.step_async(f"slow-{number}", endless, case) for number in range(3)]
    losers = [asyncio.ensure_future(limited(step)) for step in steps]
    await run.step_async("fast", until, lambda: SEEN[case])
    for loser in reversed(losers):
        loser.cancel()
    await asyncio.gather(*losers, return_exceptions=True)


@tenure.task(retries=0)
async def leave_at_once() -> None:
    """Return before its branches have begun."""
    run = tenure.current()
    await run.step_async("first", text)
    branches = [*map(asyncio.ensure_future, (run.sleep_async("remind", DAY), run.signal_async("listen")))]
    branches[0].cancel()


@tenure.task(retries=0)
def chain(case: str, left: int) -> None:
    run = tenure.current()
    SEEN[case].append(run.once_key)
    if left:
        run.spawn("n" * 120, chain.with_args(case, left - 1))


@tenure.task(retries=0)
def spawn_and_fail(case: str) -> None:
    """Spawn a task whose input differs in each replay."""
    tenure.current().spawn("survey", chain.with_args(f"{case} {len(SEEN[case])}", 0))
    SEEN[case].append("spawned")
    raise tenure.Fatal("replay this")


@tenure.task(retries=0)
async def window(case: str, count: int) -> None:
    """Keep four children running, and note each call that an attempt passes."""
    run, semaphore = tenure.current(), asyncio.Semaphore(4)

    async def item(number: int) -> None:
        async with semaphore:
            if not run.is_suspended:
                SEEN[case].append(number)
            await run.call_async(f"item-{number}", pack.with_args(0))

    await asyncio.gather(*map(item, range(count)))


@tenure.task(retries=0)
def seller(case: str) -> None:
    run = tenure.current()
    run.step("reserve", text, undo=pack.with_args(0))
    run.step("payout", text)
    raise tenure.Fatal("declined")


@tenure.task(retries=0)
def market(case: str) -> None:
    tenure.current().call("seller", seller.with_args(case))


@tenure.task(retries=0)
def look_up(case: str) -> bool:
    """Report a failed lookup, which fails only the first time. Return the answer of a patch after it."""
    run = tenure.current()

    def lookup() -> None:
        if not SEEN[case]:
            raise tenure.Fatal("no")

    try:
        run.step("lookup", lookup)
    except tenure.StepFailed:
        run.step("notify", SEEN[case].append, "notify")
        raise
    return run.patched("screening")


def decline_once(case: str) -> None:
    SEEN[f"{case}-tries"].append(None)
    if len(SEEN[f"{case}-tries"]) == 1:
        raise tenure.Fatal("declined")


@tenure.task(retries=0)
def instalment(case: str, month: int, labels: dict[str, int]) -> int:
    run = tenure.current()
    run.step("debit", SEEN[case].append, month)
    if month == 2:
        run.step("post", decline_once, case)
    return month


@tenure.task(retries=0)
def repay(case: str, later: list[int]) -> list[int]:
    """Collect three months. After a deployment, collect the ``later`` ones, with labels in another order."""
    if SEEN[f"{case}-code"]:
        calls = [instalment.with_args(case, month, {"b": 2, "a": 1}) for month in later]
    else:
        calls = [instalment.with_args(case, month, {"a": 1, "b": 2}) for month in (1, 2, 3)]
    return tenure.current().map("months", calls)


@tenure.task(retries=0)
async def apply(case: str, cancels: bool) -> str:
    """Race a check, which fails only the first time, against a limit. The limit elapses before the task fails."""
    run = tenure.current()
    timer = await run.timer_async("limit", DAY)
    check = asyncio.ensure_future(run.step_async("check", decline_once, case))
    limit = asyncio.ensure_future(timer.result_async())
    done, _ = await asyncio.wait([check, limit], return_when=asyncio.FIRST_COMPLETED)
    if cancels:
        limit.cancel()
    if check in done and check.exception():
        SEEN[case].append("failing")
        while "elapsed" not in SEEN[case]:
            time.sleep(0.01)  # The branches must not run meanwhile.
        check.result()
    return "approved" if check in done else "expired"


@tenure.task(retries=0)
async def fail_beside_sleep(case: str) -> None:
    """Fail after a step while a sleep is open, until a deployment removes the error."""
    run = tenure.current()

    async def work() -> None:
        await note(case, "work")
        if not SEEN[f"{case}-code"]:
            raise tenure.Fatal("bug")

    await asyncio.gather(run.sleep_async("rest", DAY), work())


@tenure.task(retries=0)
async def fail_in_later_attempt(case: str) -> None:
    """Gather two steps, decide a race, and wait. A later attempt raises an error between the two stored steps."""
    run, has_passed = tenure.current(), asyncio.Event()

    async def early() -> None:
        await note(case, "early")
        if SEEN[f"{case}-code"]:
            raise ValueError("bug")
        has_passed.set()

    await asyncio.gather(early(), run.step_async("late", has_passed.wait))
    limit = asyncio.ensure_future(run.sleep_async("limit", DAY))
    await asyncio.wait([asyncio.ensure_future(note(case, "quote")), limit], return_when=asyncio.FIRST_COMPLETED)
    limit.cancel()
    await run.signal_async("go")
