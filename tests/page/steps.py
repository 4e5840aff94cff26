"""A task shows its steps, its wait, its children and its pause. The test is the worker."""

from __future__ import annotations

import json
import urllib.parse
from typing import Any

from browser import Browser
from cluster import LARGE, MARKUP, post, send

YEAR_MS = 365 * 86_400_000


class Workflow:
    """A task, and the external worker that runs its attempts."""

    def __init__(self, node: str) -> None:
        self.node = node
        self.worker = "/v1/workers/" + post(node, "/v1/workers", kinds=["order"], ttl_ms=120_000)["worker"]
        self.task = post(node, "/v1/tasks", kind="order", queue=True)["id"]
        self.attempt: dict[str, Any] = {}

    def begin(self) -> None:
        (polled,) = post(self.node, f"{self.worker}/poll", wait_ms=15_000)["tasks"]
        self.attempt = {"attempt": polled["attempt"], "fence": polled["fence"]}

    def step(self, route: str, name: str, **fields: Any) -> None:
        post(self.node, f"/v1/tasks/{self.task}/steps/{route}", fence=self.attempt["fence"], name=name, **fields)

    def suspend(self, name: str, **fields: Any) -> None:
        post(self.node, f"{self.worker}/suspend", name=name, **self.attempt, **fields)

    def wait(self, name: str, event: str) -> None:
        self.step("wait", name, timeout_ms=YEAR_MS, **{"for": event})
        self.suspend(name)


def check(browser: Browser, node: str) -> None:
    order = Workflow(node)
    browser.open(f"http://{node}/ui#/tasks/{order.task}")
    sleep(browser, order)
    signal(browser, order)
    children(browser, order)
    pause(browser, order)
    race(browser, order)
    closing(browser, order)
    many(browser, order)
    send(node, "DELETE", order.worker)
    browser.open(f"http://{node}/ui#/kinds")
    browser.check_console()


def sleep(browser: Browser, order: Workflow) -> None:
    order.begin()
    order.step("undo", "charge", task={"kind": "refund", "queue": True})
    order.step("store", "charge", output=f'{{"receipt": {LARGE}}}', took_ms=40)
    order.step("store", MARKUP, error=f"no stock: {MARKUP}")
    order.step("store", "label", output=json.dumps([MARKUP] * 9 + ["the end"]))
    order.wait("rest", "time")
    browser.expect("its sleep rest ends in", within="main section")
    browser.expect(str(LARGE), "has an undo task", f"no stock: {MARKUP}", "ends in 365 days", within="#steps")
    browser.expect("pending", within="#steps [data-key=rest]")
    browser.expect("suspended", within=".attempts:not(.steps)")
    browser.run("document.querySelector('#steps [data-key=label] a').click()")
    browser.expect("the end", within="#steps pre")
    browser.go("tasks?kind=order")
    browser.expect("sleep rest ends in 365 days")
    browser.click(order.task)
    browser.click("Skip the sleep")


def signal(browser: Browser, order: Workflow) -> None:
    order.begin()
    order.wait("approval/1", "signal")
    browser.expect("Send the signal", f"tenure task signal {order.task} approval/1 VALUE")
    browser.expect("elapsed", within="#steps [data-key=rest]")
    browser.look("steps")
    browser.run("""document.querySelector('main [name=value]').value = '"yes"'""")
    browser.click("Send the signal")
    browser.expect('"yes"', within="#steps")
    assert "not JSON" not in browser.run("window.asked")


def children(browser: Browser, order: Workflow) -> None:
    order.begin()
    order.step("children", "pack", total=1, first=1, tasks=[{"kind": "pack", "queue": True}])
    order.suspend("pack")
    job = f"order/pack/{order.task}"
    child = send(order.node, "GET", f"/v1/jobs/{urllib.parse.quote(job, safe='')}")["first_unfinished"]
    browser.expect(f"tenure explain {child}", "waiting 1")
    browser.click(job)
    browser.expect(f"the children of {order.task}")
    assert "Cancel the job" not in browser.text(), browser.text()
    browser.click(child)
    browser.expect(f"child of {order.task}")
    browser.click("Cancel the task")


def pause(browser: Browser, order: Workflow) -> None:
    order.begin()
    order.suspend("charge", pause=MARKUP)
    browser.go("overview")
    browser.expect(f"1 task of the kind order cannot continue; {order.task} is paused", MARKUP, within="#problems")
    browser.click(f"{order.task} →")
    browser.expect("Why it is paused", MARKUP, "no step is undone", within="main section")
    browser.look("paused-task")
    browser.click("Resume the task")


def race(browser: Browser, order: Workflow) -> None:
    order.begin()
    order.step("wait", "answer", of=["accept", "reject"], **{"for": "signal"})
    order.suspend("answer", progress={"text": "asks a person"})
    browser.expect("first of accept, reject", "asks a person", "Let it time out")
    assert "Send the signal" not in browser.text(), browser.text()


def closing(browser: Browser, order: Workflow) -> None:
    browser.click("Cancel the task")
    browser.expect("undoes its step charge", "undone by t")
    browser.expect("unfinished", within="#steps [data-key=answer]")
    assert "pending" not in browser.text("#steps"), browser.text()
    assert browser.text(".attempts:not(.steps)").count("suspended") == 5, browser.text()
    post(order.node, f"/v1/tasks/{browser.text('#steps [data-key=charge] a')}/cancel")
    browser.wait("!document.querySelector('main').textContent.includes('closing')")
    browser.expect("its undo has failed or was cancelled: see t", within="#steps")


def many(browser: Browser, order: Workflow) -> None:
    """A sleep of a year among 999 steps of 10 ms leaves them their room."""
    steps = """Array.from({ length: 1000 }, (_, place) => {
        const at = (place) => new Date(1e12 + 10 * place + (place > 950 ? 365 * 86400000 : 0)).toISOString();
        return {
            name: `step-${place}`, kind: place === 950 ? 'sleep' : 'run', number: place + 1, state: 'done', attempt: 1,
            is_reached: true, began_at: at(place), ended_at: at(place + 1), output_bytes: 0,
            took_ms: Date.parse(at(place + 1)) - Date.parse(at(place)),
        };
    })"""
    browser.intercept(f"/v1/tasks/{order.task}/steps", f"Response.json({{ steps: {steps}, next: null }})")
    browser.expect("step-999", "not to scale", within="#steps")
    places = browser.run("[...document.querySelectorAll('#steps rect')].map((bar) => bar.getBBox().x)")
    assert len(set(places)) == 100 and places == sorted(places), places
    assert browser.count("#steps .cut") == 1
    browser.look("many-steps")
    browser.click("1–100")
    browser.expect("step-0 ", within="#steps")
