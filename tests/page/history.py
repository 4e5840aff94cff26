"""A schedule shows its last runs and the gaps between them. A task without a record comes from the history."""

from __future__ import annotations

import json

from browser import Browser
from cluster import MARKUP, NAME, ended, post, send

SCHEDULE = f"/v1/schedules/{NAME}"


def check(browser: Browser, node: str) -> None:
    command = {"kind": "exec", "payload": {"command": ["sh", "-c", f"echo '{MARKUP}' >&2; exit 3"]}, "retries": 0}
    schedule = {"every_ms": 3_600_000, "task": command, "on_failure": {"kind": "tenure.echo"}}
    send(node, "PUT", SCHEDULE, json.dumps(schedule).encode())
    task = ended(node, send(node, "POST", f"{SCHEDULE}/run")["id"])
    post(node, "/v1/tasks:drop", tasks=[task])
    browser.open(f"http://{node}/ui#/schedules/{NAME}")
    browser.expect("1 failed in a row", "tenure.echo")
    browser.expect(task, MARKUP, within=".tasks")
    browser.look("schedule")
    browser.click(task)
    browser.expect("From the history", "exit code 3", MARKUP, "The attempt printed")
    browser.look("expired-task")
    gaps(browser)
    browser.go("overview")
    send(node, "DELETE", SCHEDULE)
    browser.check_console(f"/v1/tasks/{task}")


def gaps(browser: Browser) -> None:
    """A gap stands between the runs around it, once, although two pages report it."""
    early, late = ({"id": f"t{day}", "state": "done", "ended_at": f"2026-01-0{day}T02:00:00Z"} for day in (2, 5))
    restart = {"text": "the node restarted", "from": "2026-01-03T00:00:00Z", "until": "2026-01-04T00:00:00Z"}
    removed = {"text": "old files were removed", "until": "2026-01-01T00:00:00Z"}
    first = json.dumps({"tasks": [late], "gaps": [restart], "next": "7"})
    second = json.dumps({"tasks": [early], "gaps": [restart, removed], "next": None})
    browser.intercept(":history", f"Response.json(url.includes('after=7') ? {second} : {first})")
    browser.go(f"schedules/{NAME}")
    rows = browser.run("[...document.querySelectorAll('td:first-child')].map((cell) => cell.textContent)")
    assert rows == ["t5", "⚠ gap", "t2", "⚠ gap"], rows
    browser.expect("the node restarted", within="tbody tr:nth-child(2)")
    browser.look("gaps")
