"""Dead tasks are grouped by their error, and replayed together. Their events can be filtered."""

from __future__ import annotations

import json

from browser import Browser
from cluster import MARKUP, ended, post, send

KIND = "late"


def check(browser: Browser, node: str) -> None:
    wanted = [{"kind": KIND, "queue": True, "deadline_in_ms": 1, "payload": {"order": order}} for order in range(350)]
    tasks = [task["id"] for task in post(node, "/v1/tasks:batch", tasks=wanted)["tasks"]]
    ended(node, tasks[-1])
    browser.open(f"http://{node}/ui#/tasks?state=dead")
    browser.expect("350 tasks", "deadline")
    browser.click("Show inputs")
    browser.click("Next page")
    browser.expect('{"order": 339}', "deadline", within=".items table")
    browser.look("dead-groups")
    replay(browser, node, tasks)
    merge_lost_tasks(browser)
    filter_events(browser, node, tasks[0])
    replay_cancelled(browser, node, tasks[0])
    assert post(node, "/v1/tasks:purge", kind=KIND)["purged"] == 349
    browser.check_console("/v1/tasks:replay")


def replay(browser: Browser, node: str, tasks: list[str]) -> None:
    """The replay shows its progress, can be stopped, and skips a task that is dropped meanwhile."""
    browser.run("window.held = []")
    browser.intercept(":replay", "held ? new Promise((release) => held.push(release)).then(real) : real()")
    browser.click("Replay all 350")
    browser.run("held.pop()()")
    browser.expect("100 of 350 tasks replayed", within=".items .message")
    browser.look("replay")
    browser.click("Stop")
    browser.run("held.pop()()")
    browser.expect("✓ 200 of 350", within=".items .message")
    browser.click("Replay all 150")
    post(node, "/v1/tasks:drop", tasks=[tasks[210]])
    browser.run("held.pop()(); held = null")
    browser.expect("✓ 149 of 150 tasks replayed; 1 no longer on record", within="body")
    assert not send(node, "GET", f"/v1/tasks?dead&kind={KIND}")["tasks"]


def replay_cancelled(browser: Browser, node: str, dead: str) -> None:
    """A replay that came too early is cancelled, and replayed itself."""
    task = send(node, "GET", f"/v1/tasks/{dead}")["replay"]
    post(node, f"/v1/tasks/{task}/cancel")
    browser.go(f"tasks/{task}")
    browser.click("Replay the task")
    browser.expect("replayed as")


def merge_lost_tasks(browser: Browser) -> None:
    """A group continues on the next page. Lost tasks come with a warning, and a refusal is reported."""
    group = {"kind": MARKUP, "state": "lost", "pattern": "", "example": "", "ended_ms": 0}
    first = {"groups": [{**group, "tasks": [f"t{number + 1}" for number in range(10_000)]}], "next": "t10000"}
    second = {"groups": [{**group, "tasks": ["t10001"]}], "next": None}
    browser.intercept(":dead", f"Response.json(url.includes('t10000') ? {json.dumps(second)} : {json.dumps(first)})")
    browser.intercept(":replay", "Response.json({ detail: 'no master' }, { status: 503 })")
    browser.go("tasks?state=dead")
    browser.expect("The worker was lost")
    browser.click("Replay all 10,001")
    assert "may have run already" in browser.run("asked")
    browser.expect("✕ Replay all 10,001", "0 of 10,001 tasks replayed, then: no master", within=".items .message")
    browser.look("lost-group")


def filter_events(browser: Browser, node: str, task: str) -> None:
    """Filters find events behind hundreds of newer ones, and are a part of the address."""
    browser.open(f"http://{node}/ui#/events")
    browser.click("Next page")
    browser.expect("First page")
    browser.submit(kind="node.joined", node="n2")
    browser.expect("n2 joined", within="tbody tr")
    assert browser.run("location.hash") == "#/events?kind=node.joined&node=n2"
    assert "n1" not in browser.text("tbody")
    browser.go(f"events?kind=task&text=DEADLINE+{task}")
    browser.expect(f"{task} ({KIND})")
    fields = browser.run("[...new FormData(document.querySelector('main form')).values()]")
    assert fields == ["task", "", f"DEADLINE {task}"], fields
    browser.look("filtered-events")
    browser.click(task)
    browser.expect("replayed as")
