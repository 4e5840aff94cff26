"""Calls that mypy and pyright must accept or refuse. Both report each ``ignore`` that hides no error.

This file does not run.
"""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import Future
from datetime import timedelta
from functools import partial
from typing import Any

from typing_extensions import assert_type

import tenure


@tenure.task
def resize(image: str, height: int = 1, *, width: int = 100) -> bytes:
    return b""


@tenure.task(retries=1)
async def fetch(page: int) -> str:
    return ""


@tenure.task
def label(number: int, *, text: str) -> int:
    return number


@tenure.task
def notify(fields: dict[str, object], weights: list[float]) -> None: ...


async def without_a_client() -> None:
    assert_type(label.delay(1, text="x").result(), int)
    assert_type(fetch.delay(1), tenure.Task[str])
    assert_type(await (await fetch.delay_async(1)).result_async(5), str)
    assert_type(label.with_args(1, text="x").submit(retries=3), tenure.Task[int])
    assert_type(fetch.delay(1).status().progress, tenure.Progress | None)
    label.delay(1)  # type: ignore
    fetch.with_args(1).submit(retries="3")  # type: ignore
    schedules = tenure.ScheduleSet("shop")
    schedules.add("nightly", fetch.with_args(1), cron="0 2 * * *")
    schedules.add("nightly", fetch, cron="0 2 * * *")  # type: ignore


async def with_primitives(client: tenure.AsyncClient) -> None:
    async with client.session() as session, client.group("a").join("b", session=session) as member:
        assert_type(member, tenure.AsyncMembership)
        assert_type(await member.run(fetch(1)), str)
        assert_type(await client.once("a").run(lambda: fetch(1)), str)
        assert_type((await client.queue("a").pop()).text, str)
        await client.kv.txn(when=[tenure.txn.held(member)], then=[tenure.txn.put("a", "b", session=session)])


def with_a_client(client: tenure.Client) -> None:
    assert_type(client.submit(resize, "a.png").result(), bytes)
    assert_type(client.submit(resize, "a.png", 2, priority=1).result(), bytes)
    assert_type(client.submit(resize, "a.png", width=5).result(), bytes)
    assert_type(client.submit(resize.with_args("a.png", width=5), priority=1).result(), bytes)
    assert_type(client.submit(fetch, 1, key="a").result(), str)
    assert_type(client.submit(fetch.with_args(1)).result(), str)
    assert_type(client.map(fetch, [1]), Iterator[str])
    assert_type(client.submit(partial(resize, width=5), "a.png", retries=tenure.FOREVER).result(), bytes)
    assert_type(client.task("t1", of=resize), tenure.Task[bytes])
    assert_type(client.result("t1", 5, of=fetch), str)
    client.submit("resize", 1, 2, after=[client.submit(fetch, 1), client.submit(resize, "a")])
    assert_type(client.signal_with_start(fetch.with_args(1), "event", key="a", priority=1), tenure.Task[str])
    client.signal_with_start(fetch, "event", key="a")  # type: ignore
    client.signal_with_start("fetch", "event")  # type: ignore
    client.submit(fetch, 1, start=1, deadline=2.5).replay(keep_steps=["payout"])
    client.submit(resize, 1)  # type: ignore
    client.submit(resize)  # type: ignore
    client.submit(resize, "a.png", width="5")  # type: ignore
    client.submit(resize, "a.png", prority=1)  # type: ignore
    assert_type(client.submit(label, 1, text="x", retries=3), tenure.Task[Any])
    assert_type(client.submit(resize, "a.png", width=5, key="a", timeout=1.5), tenure.Task[Any])
    assert_type(client.submit(fetch, page=1, after="t1"), tenure.Task[Any])
    client.submit(label, 1, text="x", retries="3")  # type: ignore
    client.schedule("nightly", resize, "a.png", cron="0 2 * * *")
    client.schedule("nightly", label, 1, text="x", every=60, retries=1)
    client.schedule("nightly", fetch, page=1, every=60)
    client.submit(notify, {"a": 1}, [1], key="a")
    client.schedule("nightly", notify, {"a": 1}, [1], every=60)
    client.schedule("nightly", resize.with_args(1), every=60)  # type: ignore
    client.schedule("nightly", resize.with_args("a.png"), every="60")  # type: ignore
    client.map(fetch, ["1"])  # type: ignore
    resize.with_args(1)  # type: ignore


def with_a_job(job: tenure.Job) -> None:
    assert_type(job.add(fetch, [1], retries=1, max_running=2, on_failure=tenure.Hook("mail"), close=True), range)
    job.add(resize.with_args(image, width=5) for image in ["a.png"])
    job.add("resize", [1, "a"])
    job.configure(max_running=None, on_failure=fetch)
    job.add(fetch, ["1"])  # type: ignore
    job.add(fetch)  # type: ignore
    job.configure(retries=1)  # type: ignore


def with_an_executor(executor: tenure.Executor) -> None:
    assert_type(executor.submit(resize, "a.png", width=5), Future[bytes])
    assert_type(executor.submit(fetch, 1), Future[str])
    assert_type(executor.map(resize, ["a.png"], [2]), Iterator[bytes])
    assert_type(executor.map(fetch, [1]), Iterator[str])
    executor.submit(fetch, "1")  # type: ignore
    executor.map(fetch, ["1"])  # type: ignore
    tenure.Executor(resources={"cpus": 2}, retries=1, on_failure=fetch)
    tenure.Executor(retries="1")  # type: ignore
    tenure.Executor(key="a")  # type: ignore


async def in_async_code(client: tenure.AsyncClient) -> None:
    assert_type(await (await client.submit(fetch, 1, priority=1)), str)
    assert_type(await client.task("t1", of=fetch), str)
    assert_type(await client.result("t1", of=resize), bytes)
    assert_type(await client.submit(label, 1, text="x", retries=3), tenure.Task[Any])
    await client.submit(fetch, "1")  # type: ignore
    await client.schedule("nightly", notify, {"a": 1}, [1], every=60)
    assert_type(await client.job("a").wait(), tenure.JobStatus)
    await client.job("a").add(fetch, ["1"])  # type: ignore


def in_a_workflow(run: tenure.Attempt) -> None:
    undo = fetch.with_args(1)
    assert_type(run.step("a", resize, "a.png", width=5), bytes)
    assert_type(run.step("a", resize, "a.png", 2, undo=undo), bytes)
    assert_type(run.step("a", partial(resize, width=5), "a.png", undo=undo), bytes)
    assert_type(run.step("a", lambda: 1, undo=undo), int)
    assert_type(run.signal("a", timedelta(days=1)), Any)
    assert_type(run.signal("a", type=int), int | None)
    assert_type(run.signal("a", 60, type=int, default="late"), int | str)
    assert_type(run.call("a", fetch.with_args(1), retries=1), str)
    assert_type(run.map("a", fetch, [1], undo=undo), list[str])
    assert_type(run.map("a", resize, ["a.png"], return_exceptions=True), list[bytes | tenure.ChildFailed])
    assert_type(run.map("a", [fetch.with_args(1)]), list[str])
    assert_type(run.with_options(retries=1, retry_on=OSError).step("a", resize, "a.png"), bytes)
    assert_type(run.signal("a", of="b", type=int), int | None)
    assert_type(run.start("a", fetch.with_args(1)).result(), str)
    assert_type(run.first("a", "b", run.timer("c", 1), timeout=1).name, str | None)
    run.with_options(retries=1).sleep("a", 1)  # type: ignore
    run.step("a", resize, 1)  # type: ignore
    run.step("a", resize, 1, undo=undo)  # type: ignore
    run.step("a", resize, "a.png", undo=fetch)  # type: ignore
    run.call("a", fetch.with_args(1), key="a")  # type: ignore
    run.map("a", fetch, ["1"])  # type: ignore


async def in_an_async_workflow(run: tenure.Attempt, client: tenure.AsyncClient) -> None:
    assert_type(await run.step_async("a", fetch, page=1), str)
    assert_type(await run.step_async("a", fetch, 1, undo=fetch.with_args(1)), str)
    assert_type(await run.step_async("a", resize, "a.png"), bytes)
    assert_type(await run.signal_async("a", type=int), int | None)
    assert_type(await run.call_async("a", resize.with_args("a.png")), bytes)
    assert_type(await run.map_async("a", fetch, [1]), list[str])
    assert_type(await client.steps(await client.task_by_key("a")), list[tenure.Step])
    await run.step_async("a", fetch, "1")  # type: ignore
