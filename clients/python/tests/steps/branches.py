"""The workflows of the tests of concurrent branches, and of the patterns for deployments and compensation."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import tenure
from steps.events import together, until
from steps.flows import DAY, SEEN, Declined, decline, fail, pack, text


async def wake_again(name: str = "wake") -> None:
    """End the attempt, so that the next one has to repeat all that came before."""
    await tenure.current().call_async(name, pack.with_args(0))


async def after(condition: Callable[[], Any], value: Any = None) -> Any:
    await until(condition)
    return value


async def endless(case: str) -> None:
    SEEN[case].append("endless")
    try:
        await asyncio.Event().wait()
    finally:
        await asyncio.sleep(0.02)


@tenure.task(retries=0)
async def backwards(case: str, join: str) -> None:
    """Let three steps end in the opposite order of the code, and note the order that each attempt sees."""
    run, ended = tenure.current(), []

    async def branch(number: int) -> int:
        await run.step_async(f"step-{number}", after, lambda: len(ended) == 2 - number)
        ended.append(number)
        return number

    if join == "as_completed":
        SEEN[case].append([await it for it in asyncio.as_completed([*map(branch, range(3))])])
    else:
        await {"gather": asyncio.gather, "group": together}[join](*map(branch, range(3)))
        SEEN[case].append(ended)
    await wake_again()


@tenure.task(retries=0)
async def late_branch(case: str) -> None:
    """Reach the step that ends first only after work outside of steps."""
    run, ended = tenure.current(), []

    async def slow() -> None:
        await asyncio.sleep(0.05)
        ended.append(await run.step_async("first", str, "first"))

    async def quick() -> None:
        ended.append(await run.step_async("second", after, lambda: ended, "second"))

    await asyncio.gather(quick(), slow())
    SEEN[case].append(ended)
    await wake_again()


@tenure.task(retries=0)
async def cancel_losers(case: str) -> Any:
    run = tenure.current()
    steps = run.step_async("slow", endless, case), run.step_async("fast", after, lambda: SEEN[case], "fast")
    racers = [*map(asyncio.ensure_future, (*steps, run.sleep_async("rest", DAY)))]
    (winner,), losers = await asyncio.wait(racers, return_when=asyncio.FIRST_COMPLETED)
    for loser in losers:
        loser.cancel()
    await wake_again()
    return winner.result()


@tenure.task(retries=0)
async def caught_group(case: str) -> Any:
    run = tenure.current()

    async def charge() -> None:
        await until(lambda: SEEN[case])
        decline()

    reminder = asyncio.ensure_future(run.sleep_async("remind", DAY))
    try:
        await together(run.step_async("stock", endless, case), run.step_async("card", charge))
    except Exception as group:
        reminder.cancel()
        await wake_again()
        return [it.code for it in group.exceptions if isinstance(it, Declined)]


@tenure.task(retries=0)
async def reminded(case: str) -> Any:
    run = tenure.current()

    async def remind() -> None:
        await run.sleep_async("remind", DAY)
        await run.step_async("mail", SEEN[case].append, "mail")

    reminder = asyncio.ensure_future(remind())
    answer = await run.signal_async("answer")
    reminder.cancel()
    with suppress(asyncio.CancelledError):
        await reminder
    await wake_again()
    return answer


@tenure.task(retries=0)
async def impatient(is_message_early: bool) -> Any:
    """Cancel a wait for a message, and then wait for that message again."""
    run = tenure.current()
    waits = run.signal_async("go"), run.signal_async("message-1", of="message")
    go, message = map(asyncio.ensure_future, waits)
    await go
    message.cancel()
    if is_message_early:
        await wake_again()
    return await run.signal_async("message-2", of="message")


@tenure.task(retries=0)
async def busy_beside_wait(case: str, count: int) -> Any:
    """Poll, outside of steps, for the end of a sibling's wait, once so many tasks run."""
    run, parcels = tenure.current(), []
    SEEN[case].append(run.task)
    await until(lambda: len(SEEN[case]) >= count)

    async def ship() -> None:
        parcels.append(await run.call_async("pack", pack.with_args(1)))

    await asyncio.gather(ship(), until(lambda: parcels))
    return [*parcels[0]]


@tenure.task(retries=0)
async def queueing(way: str) -> None:
    """Run three children, while other branches queue behind those that wait for them."""
    run, semaphore, event, queue = tenure.current(), asyncio.Semaphore(1), asyncio.Event(), asyncio.Queue()

    async def child(number: int) -> None:
        await run.call_async(f"pack-{number}", pack.with_args(number))

    async def within(number: int) -> None:
        async with semaphore:
            await child(number)

    async def acquiring(number: int) -> None:
        await semaphore.acquire()
        await child(number)
        semaphore.release()

    async def following(number: int) -> None:
        if number:
            await event.wait()
        await child(number)
        event.set()

    async def consuming(number: int) -> None:
        await child(await queue.get() if number else 0)
        queue.put_nowait(number + 1)

    branches = {it.__name__: it for it in (within, acquiring, following, consuming)}
    await asyncio.gather(*map(branches[way], range(3)))


@tenure.task(retries=0)
async def at_semaphore(case: str) -> Any:
    """Ask a person in one branch, after a semaphore that all tasks share, and await the answer in another."""
    run = tenure.current()
    semaphore = SEMAPHORES.get(case) or SEMAPHORES.setdefault(case, asyncio.Semaphore(1))

    async def ask() -> None:
        async with semaphore:
            await run.step_async("draft", after, lambda: "go" in SEEN[case])
        await run.step_async("ask", SEEN[case].append, run.task)

    return (await asyncio.gather(ask(), run.signal_async("answer")))[1]


SEMAPHORES: dict[str, asyncio.Semaphore] = {}


@tenure.task(retries=0)
async def survey(case: str, are_children: bool) -> None:
    """Fail with an error of its own if any of its sources fails."""
    run = tenure.current()
    if are_children:
        children = [await run.start_async(f"fetch-{number}", fetch_source.with_args(case)) for number in range(3)]
        fetches = [child.result_async() for child in children]
    else:
        fetches = [run.step_async(f"fetch-{number}", lambda: fetch_source(case)) for number in range(3)]
    if any(await asyncio.gather(*fetches, return_exceptions=True)):
        raise tenure.Fatal("a source is down")


@tenure.task(retries=0)
def fetch_source(case: str) -> None:
    if "mended" not in SEEN[case]:
        raise tenure.Fatal("down")


@tenure.task(retries=0)
def decide(case: str) -> Any:
    """Add a source to its wait once the test has deployed that."""
    return tenure.current().first("decision", "approve", *SEEN[case]).name


@tenure.task(retries=0)
def evolving(case: str) -> Any:
    """Gain two checks after the first attempt: one before the step at which it has slept, and one after it."""
    run, is_deployed = tenure.current(), bool(SEEN[case])
    SEEN[case].append("attempt")
    run.step("charge", text)
    early = is_deployed and run.patched("early")
    run.call("pack", pack.with_args(1))
    late = is_deployed and asyncio.run(run.patched_async("late"))
    run.call("ship", pack.with_args(2))
    return [early, late]


@tenure.task(retries=0)
async def asking_again() -> list[bool]:
    run = tenure.current()
    answers = await asyncio.gather(*(run.patched_async("v2") for _ in range(3)))
    await wake_again()
    return [*answers, run.patched("v2")]


@tenure.task(retries=0)
def screened(case: str) -> None:
    run = tenure.current()
    run.step("reserve", text, undo=pack.with_args(0))
    SEEN[case].append(run.patched("screening"))
    run.step("payout", SEEN[case].append, "payout")
    raise tenure.Fatal("declined")


@tenure.task(retries=0)
def add_up(left: int, total: int = 0) -> int:
    run = tenure.current()
    total += run.step("add", int, left)
    return run.restart(left - 1, total) if left else total


@tenure.task(retries=0)
async def batches() -> list[int]:
    """Run children that restart with new inputs, and find them again in a later attempt."""
    run = tenure.current()
    totals = [await run.call_async("one", add_up.with_args(3)), *await run.map_async("all", add_up, [1, 2])]
    await wake_again()
    return totals


@tenure.task
def audit(case: str) -> str:
    tenure.current().signal("go")
    SEEN[case].append(tenure.current().once_key)
    return "audited"


@tenure.task(retries=0)
async def spawning(case: str) -> list[str]:
    run = tenure.current()
    ids = [run.spawn("one", audit.with_args(case)), await run.spawn_async("two", audit.with_args(case), priority=1)]
    await wake_again()
    return [*ids, run.key_of("one"), run.key_of("two")]


@tenure.task(retries=0)
def forgetful(way: str) -> None:
    run = tenure.current()
    child = run.start("audit", audit.with_args(way))
    if way == "raced":
        run.first("end", child, timeout=0)


@tenure.task
def note_undone(case: str) -> None:
    SEEN[case].append(tenure.current().undone_value("unfinished"))


@tenure.task
async def note_undone_async(case: str) -> None:
    SEEN[case].append(await tenure.current().undone_value_async())


@tenure.task(retries=0)
def saga(case: str) -> None:
    run = tenure.current()
    run.step("charge", lambda: {"cents": (1, 2)}, undo=note_undone.with_args(case))
    run.call("pack", pack.with_args(2), undo=note_undone_async.with_args(case))
    with suppress(tenure.ChildFailed):
        run.call("label", pack.with_args(-1), undo=note_undone.with_args(case))
    run.step("ship", fail, OSError("down"), undo=note_undone.with_args(case))
