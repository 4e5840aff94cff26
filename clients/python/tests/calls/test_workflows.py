"""Signals that start their task, replays that keep steps, and children that restart."""

from __future__ import annotations

import asyncio
import threading
from collections import defaultdict

from real_cluster import RealCluster
from test_cluster import Cluster

import tenure
import tenure.testing

#: The work that the tasks have done, by their accounts.
BOOKED: defaultdict[str, list[str]] = defaultdict(list)
GATES: defaultdict[str, threading.Event] = defaultdict(threading.Event)


def book(account: str, line: str) -> None:
    BOOKED[account].append(line)


def mail(account: str, event: str) -> str:
    book(account, event)
    assert GATES[account].wait(60)
    return tenure.current().step_key


def print_receipt(account: str) -> None:
    if not GATES[account].is_set():
        raise tenure.Fatal("the printer has no paper")


@tenure.task
def mail_one_event(account: str) -> str:
    run = tenure.current()
    return run.step("mail", mail, account, run.signal("next", of="event"))


@tenure.task
def release_funds(account: str) -> None:
    book(account, "release")


@tenure.task
def transfer_funds(account: str) -> str:
    run = tenure.current()
    run.step("hold", book, account, "hold", undo=release_funds.with_args(account))
    run.step("payout", book, account, "payout")
    run.step("fee", book, account, "fee")
    run.step("receipt", print_receipt, account)
    return account


@tenure.task
def receipt_then_event(account: str) -> str:
    run = tenure.current()
    run.step("receipt", print_receipt, account)
    return str(run.signal("next", of="event"))


@tenure.task
def sum_down(number: int, total: int = 0) -> int:
    run = tenure.current()
    total += run.step("take", int, number)
    if number:
        run.restart(total=total, number=number - 1)
    return total


@tenure.task
def sum_all() -> list[object]:
    run = tenure.current()
    one = run.call("one", sum_down.with_args(number=3))
    plain = run.map("plain", sum_down, [1, 2, 1])
    named = run.map("named", [sum_down.with_args(total=10, number=2), sum_down.with_args(1, total=12)])
    run.sleep("nap", 0.01)
    return [one, plain, named]


@tenure.task
def charge_seat(account: str, seat: int) -> None:
    if seat == 2:
        print_receipt(account)
    book(account, f"seat {seat}")


@tenure.task
def charge_seats(account: str, *, raises_cause: bool) -> None:
    run = tenure.current()
    for outcome in run.map("seats", [charge_seat.with_args(account, seat) for seat in (1, 2)], return_exceptions=True):
        if isinstance(outcome, tenure.ChildFailed):
            run.step("alert", book, account, "alert")
            raise outcome if raises_cause else tenure.Fatal("no paper")


@tenure.task
def change_rate(account: str) -> None:
    run = tenure.current()
    if GATES[account].is_set() and run.patched("flat-rate"):
        run.step("flat", book, account, "flat rate")
    else:
        run.map("seats", [charge_seat.with_args(account, seat) for seat in (1, 2)])


def time_out_once(account: str) -> None:
    book(account, "old gateway")
    if len(BOOKED[account]) == 1:
        raise TimeoutError


@tenure.task(backoff=0.001)
def change_gateway(account: str) -> None:
    run = tenure.current()
    if BOOKED[account] and run.patched("new-gateway"):
        run.step("new", book, account, "new gateway")
    else:
        run.step("old", time_out_once, account)


class Workflows(RealCluster):
    functions = (
        *(mail_one_event, release_funds, transfer_funds, receipt_then_event, sum_down, sum_all),
        *(charge_seat, charge_seats, change_rate, change_gateway),
    )

    def failed(self, task: tenure.Task) -> tenure.Task:
        self.assertRaisesRegex(tenure.TaskFailed, "no paper", task.result, 60)
        self.until(lambda: not task.status().get("is_closing"))
        return task

    def test_a_signal_during_the_last_step_starts_the_next_task(self) -> None:
        def send(event: str) -> tenure.Task[str]:
            return self.client.signal_with_start(mail_one_event.with_args("ann"), "event", event, key="ann", id=event)

        first = send("first")
        self.until(lambda: BOOKED["ann"])
        assert send("second").id == send("second").id == first.id
        GATES["ann"].set()
        self.until(lambda: len(BOOKED["ann"]) == 2)
        keys = {task.result(60) for task in (first, self.client.task_by_key("ann"))}
        keys.add(send("third").result(60))
        assert BOOKED["ann"] == ["first", "second", "third"] and len(keys) == 3

    def test_a_signal_with_start_has_options_and_follows_a_replay(self) -> None:
        async def send(event: str) -> tenure.Task[str]:
            async with tenure.AsyncClient(self.client) as client:
                call = receipt_then_event.with_args("bob")
                return await client.signal_with_start(call, "event", event, key="bob", priority=1)

        task = self.failed(self.client.submit(receipt_then_event, "bob", key="bob"))
        GATES["bob"].set()
        replay = task.replay()
        assert asyncio.run(send("first")).id == replay.id and replay.result(60) == "first"
        later = asyncio.run(send("second"))
        assert later.result(60) == "second" and later.status()["options"]["priority"] == 1

    def test_a_replay_needs_a_decision_about_each_step_that_was_not_undone(self) -> None:
        task = self.failed(self.client.submit(transfer_funds, "cy"))
        GATES["cy"].set()
        self.assertRaisesRegex(tenure.TenureError, "keys: `fee`, `payout`;", task.replay)
        self.assertRaisesRegex(tenure.TenureError, "keys: `fee`;", task.replay, keep_steps="payout")
        assert not task.status().get("replay")
        replay = asyncio.run(tenure.AsyncClient(self.client).replay(task, keep_steps=["payout"], repeat_steps="fee"))
        assert task.replay().id == replay.id
        assert replay.result(60) == "cy" and BOOKED["cy"] == ["hold", "payout", "fee", "release", "hold", "fee"]

    def test_a_continued_map_keeps_the_replay_in_the_old_branch(self) -> None:
        task = self.failed(self.client.submit(change_rate, "hal"))
        GATES["hal"].set()
        task.replay().result(60)
        assert BOOKED["hal"] == ["seat 1", "seat 2"]

    def test_the_kept_followers_of_a_continued_map_must_be_named(self) -> None:
        for account, kept in (("dee", ()), ("eve", ("seats",))):
            task = self.failed(self.client.submit(charge_seats.with_args(account, raises_cause=not kept)))
            GATES[account].set()
            with self.assertRaisesRegex(tenure.TenureError, "try `seats` again, .*: `alert`;"):
                task.replay(keep_steps=kept)
            task.replay(keep_steps=[*kept, "alert"]).result(60)
            assert BOOKED[account] == ["seat 1", "alert", "seat 2"]

    def test_an_interrupted_step_keeps_the_task_in_the_old_branch(self) -> None:
        self.client.submit(change_gateway, "fay").result(60)
        tenure.testing.run(change_gateway.with_args("gus"))
        assert BOOKED["fay"] == BOOKED["gus"] == ["old gateway"] * 2

    def test_a_child_restarts_with_a_new_input(self) -> None:
        assert self.client.submit(sum_all).result(60) == [6, [1, 3, 1], [13, 13]]


class Refusals(Cluster):
    def test_wrong_arguments_are_refused_before_they_are_sent(self) -> None:
        cluster, client = self.start()
        self.assertRaisesRegex(ValueError, "`key`", client.signal_with_start, "digest", "event", key="")
        self.assertRaisesRegex(TypeError, "`user`", client.signal_with_start, "digest", "event", key="a", user=1)
        assert cluster.requests == []
