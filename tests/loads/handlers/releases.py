"""The workflows of the load `upgrade`. LOAD_STAGE is `early` in the worker that begins one, and `late` in the next."""

import asyncio
import os
import time
from collections.abc import Awaitable, Callable
from functools import partial

from journal import note, tenure

STAGE = os.environ["LOAD_STAGE"]


def work() -> str:
    note(tenure.current().step_key)
    time.sleep(0.05)
    return STAGE


def sleep_through(wait: str, line: str) -> list[str]:
    run = tenure.current()
    before = run.step("before", work, undo=tenure.Call("tenure.noop"))
    needs = {"line": line, "stage": "late"}
    if wait == "sleep":
        run.sleep(wait, 86400)
    elif wait == "call":
        assert run.call(wait, child.with_args("tea"), needs=needs) == "TEA"
    elif wait == "map":
        assert run.map(wait, child, ["tea", "cups"], needs=needs) == ["TEA", "CUPS"]
    elif wait == "first":
        assert run.signal("queued", of="event") == "old"
        slow = run.start("slow", child.with_args("tea"), needs={"stage": "never"})
        assert run.first(wait, "event", slow).value == "new"
    else:
        # The early worker cannot read the value, so a signal that reaches it pauses the task.
        assert run.signal(wait, type=int if STAGE == "early" else str) == "yes"
    return [before, run.step("after", work)]


async def sleep_in_branches(_: str, line: str) -> list[str]:
    """Fall asleep with one branch that has ended and two that wait. Their steps end before and after the upgrade."""
    run = tenure.current()

    async def branch(name: str, wait: Callable[[], Awaitable[object]]) -> list[str]:
        before = await run.step_async(f"before-{name}", work)
        await wait()
        return [before, await run.step_async(f"after-{name}", work)]

    call = partial(run.call_async, "call", child.with_args("tea"), needs={"line": line, "stage": "late"})
    signal = partial(run.signal_async, "signal")
    called, signalled, ended = await asyncio.gather(
        branch("call", call), branch("signal", signal), run.step_async("ended", work)
    )
    assert called == signalled and ended == called[0]
    return list(called)


def shout(word: str) -> str:
    return word.upper()


async def gather_and_go_on() -> list[str]:
    """Gather, and then run steps without a wait until another worker has the task."""
    run = tenure.current()
    before, _, word = await asyncio.gather(
        run.step_async("before", work), run.sleep_async("nap", 0.1), run.call_async("call", child.with_args("tea"))
    )
    assert word == "TEA"
    for lap in range(400):
        if (after := await run.step_async(f"lap-{lap}", work)) != before:
            break
    return [before, after]


child = tenure.task(name="releases.child")(shout)
sleeper = tenure.task(name="releases.sleeper")(sleep_through)
branches = tenure.task(name="releases.branches")(sleep_in_branches)
relay = tenure.task(name="releases.relay")(gather_and_go_on)
