"""A change acts once, applies only to the state that the user has seen, and is reported beside its button."""

from __future__ import annotations

import json
import urllib.parse
from typing import Any

from browser import Browser
from cluster import post, send
from steps import Workflow

VALUE = "document.querySelector('textarea').value"


def check(browser: Browser, node: str) -> None:
    browser.open(f"http://{node}/ui")
    unseen_value(browser, node)
    create_after_delete(browser, node)
    line_ends(browser, node)
    expiry(browser, node)
    dots(browser, node)
    double_click(browser, node)
    unseen_schedule(browser, node)
    unseen_actor(browser, node)
    unseen_job(browser, node)
    unseen_pause(browser, node)
    browser.check_console("412 (Precondition Failed)", "/v1/jobs/reused/")


def put(node: str, key: str, value: str, **fields: Any) -> int:
    return post(node, "/v1/txn", then=[{"put": key, "value": value, **fields}])["revision"]


def stored(node: str, key: str) -> Any:
    return post(node, "/v1/txn", then=[{"get": key}])["results"][0]


def edit(browser: Browser, key: str) -> None:
    browser.go(f"keys?prefix=edit/&key={urllib.parse.quote(key, safe='')}")


def save(browser: Browser, key: str, typed: str | None = None, button: str = "Save") -> None:
    """Replace the value in the form, if there is a new one, and wait until it is written."""
    if typed is not None:
        browser.run(f"{VALUE} = {json.dumps(typed)}")
    browser.act(f"key {key}", button, f"✓ {key} is saved")


def unseen_value(browser: Browser, node: str) -> None:
    """The form keeps a value with its revision, and neither button touches a newer one."""
    seen = put(node, "edit/a", "seen")
    edit(browser, "edit/a")
    browser.expect(f"Revision {seen}", within="#editor")
    newer = put(node, "edit/a", "unseen")
    browser.expect(f"The key has changed, and is at revision {newer}")
    assert f"Revision {seen}" in browser.text("#editor") and browser.run(VALUE) == "seen"
    for button in ("Delete", "Save"):
        browser.act("key edit/a", button, f"✕ {button} (key edit/a): the key has changed")
        assert stored(node, "edit/a")["revision"] == newer
    browser.look("changed-key")
    browser.click("Load the present state")
    assert browser.run(VALUE) == "unseen" and browser.count(".message") == 0
    browser.wait("!document.querySelector('main').textContent.includes('has changed')")


def create_after_delete(browser: Browser, node: str) -> None:
    browser.act("key edit/a", "Delete", "✓ edit/a is deleted")
    assert stored(node, "edit/a") is None and browser.run(VALUE) == ""
    for button in ("Create", "Save"):
        save(browser, "edit/a", button, button)
        assert stored(node, "edit/a")["value"] == button


def line_ends(browser: Browser, node: str) -> None:
    for name, end in (("edit/crlf", "\r\n"), ("edit/cr", "\r"), ("edit/lf", "\n")):
        value = end.join(["", "\ufeffone", "two\0", ""])
        put(node, name, value)
        edit(browser, name)
        browser.wait(f"{VALUE}.includes('two')")
        save(browser, name)
        assert stored(node, name)["value"] == value
        save(browser, name, "one\nthree\n")
        assert stored(node, name)["value"] == f"one{end}three{end}"
    put(node, "edit/mixed", "one\r\ntwo\n")
    edit(browser, "edit/mixed")
    browser.expect("mixed line ends, read only")
    assert "Save" not in browser.text("#editor")


def expiry(browser: Browser, node: str) -> None:
    session = post(node, "/v1/sessions", ttl_ms=600_000)["session"]
    put(node, "edit/lease", "old", session=session, ttl_ms=600_000)
    before = stored(node, "edit/lease")
    edit(browser, "edit/lease")
    browser.expect(session, "10 min", within="#editor + .facts")
    save(browser, "edit/lease", "new")
    after = stored(node, "edit/lease")
    assert after == {**before, "value": "new", "revision": after["revision"]}, (before, after)
    send(node, "DELETE", f"/v1/sessions/{session}")
    browser.expect("The key was deleted or has expired")


def dots(browser: Browser, node: str) -> None:
    """A browser would resolve this name in a path. A key works without one, and other views say why they do not."""
    put(node, "..", "up")
    browser.go("keys")
    browser.click("..")
    browser.wait("document.querySelector('textarea')?.value === 'up'")
    save(browser, "..", "down")
    assert stored(node, "..")["value"] == "down"
    browser.act("key ..", "Delete", "✓ .. is deleted")
    browser.run("location.hash = '#/jobs/..'")
    browser.expect("cannot be part of a URL", within="#unavailable")


def set_schedule(node: str, word: str) -> None:
    task = {"kind": "twice", "queue": True, "payload": word}
    send(node, "PUT", "/v1/schedules/twice", json.dumps({"every_ms": 3_600_000, "task": task}).encode())


def runs(node: str) -> int:
    return len(send(node, "GET", "/v1/tasks?kind=twice")["tasks"])


def double_click(browser: Browser, node: str) -> None:
    """A button ignores every click while its action runs, and the second click of a double click even later."""
    set_schedule(node, "seen")
    browser.go("schedules")
    browser.run("window.held = []")
    browser.intercept("/twice/run", "new Promise((release) => held.push(release)).then(real)")
    for count in (1, 2, 1):
        browser.press("schedule twice", "Run now", count)
    assert browser.run("[asked, held.length]") == ["Run twice now?", 1]
    browser.expect("Run now (schedule twice) …", within=".message.pending")
    browser.run("held.pop()()")
    browser.expect("✓ twice was started as t", within=".message")
    browser.press("schedule twice", "Run now", 2)
    assert browser.run("held.length") == 0 and runs(node) == 1

    browser.press("schedule twice", "Pause", 1)
    browser.press("schedule twice", "Resume", 2)
    assert "✓ twice is paused" in browser.text(".message")
    browser.act("schedule twice", "Resume", "✓ twice is resumed")


def unseen_schedule(browser: Browser, node: str) -> None:
    browser.open(f"http://{node}/ui#/schedules/twice")
    browser.expect("Pause")
    browser.stop_refreshing()
    set_schedule(node, "unseen")
    for button in ("Run now", "Pause"):
        browser.act("schedule twice", button, f"✕ {button} (schedule twice): the schedule twice has changed")
    assert runs(node) == 1 and not send(node, "DELETE", "/v1/schedules/twice")["is_paused"]
    post(node, "/v1/tasks:purge", kind="twice")
    browser.click("Dismiss")
    assert browser.count(".message") == 0


def unseen_actor(browser: Browser, node: str) -> None:
    path = "/v1/actors/demo.counter/seen"
    post(node, f"{path}/call", message=1)
    browser.open(f"http://{node}/ui#/actors/demo.counter/seen")
    browser.expect("Remove the actor", "revision")
    browser.stop_refreshing()
    post(node, f"{path}/call", message=1)
    browser.act("actor seen", "Remove the actor", "✕ Remove the actor (actor seen): the actor seen has changed")
    assert send(node, "GET", path)["state"] == 2
    browser.open(f"http://{node}/ui")


def unseen_job(browser: Browser, node: str) -> None:
    """A retry runs no task that has ended since, and no button reaches a later job with the same name."""
    path, subject = "/v1/jobs/reused", "job reused"

    def create() -> list[str]:
        send(node, "PUT", path, b"{}")
        post(node, f"{path}/tasks", first=1, tasks=[{"kind": "reused", "queue": True}] * 3)
        tasks = [task["id"] for task in send(node, "GET", f"{path}/tasks")["tasks"]]
        post(node, f"/v1/tasks/{tasks[0]}/cancel")
        return tasks

    def remove() -> None:
        post(node, f"{path}/cancel")
        assert send(node, "GET", f"{path}?wait=15s")["has_ended"]
        send(node, "DELETE", path)

    tasks = create()
    browser.open(f"http://{node}/ui#/jobs/reused")
    browser.expect("Retry")
    browser.stop_refreshing()
    browser.run("window.prompt = () => '1'")
    post(node, f"/v1/tasks/{tasks[1]}/cancel")
    post(node, f"{path}/settings", set={"priority": 9})
    for button in ("Retry", "Set the priority"):
        browser.act(subject, button, f"✕ {button} ({subject}): it has changed")
    job = send(node, "GET", path)
    assert (job["cancelled"], job["priority"]) == (2, 9), job

    remove()
    create()
    for button in ("Retry", "Pause", "Set the priority", "Cancel the job"):
        browser.act(subject, button, f"✕ {button} ({subject})")
    job = send(node, "GET", path)
    assert (job["cancelled"], job["waiting"]) == (1, 2) and not job.get("is_paused") and not job.get("priority"), job
    remove()


def unseen_pause(browser: Browser, node: str) -> None:
    """A task that was resumed elsewhere and has paused again stays paused."""
    order = Workflow(node)
    path = f"/v1/tasks/{order.task}"
    order.begin()
    order.suspend("charge", pause="the seen reason")
    browser.open(f"http://{node}/ui#/tasks/{order.task}")
    browser.expect("the seen reason")
    browser.stop_refreshing()
    post(node, f"{path}/resume")
    order.begin()
    order.suspend("charge", pause="another reason")
    browser.act(f"wait of {order.task}", "Resume the task", "it has changed")
    assert "another reason" in json.dumps(send(node, "GET", path)["pause"])
    browser.open(f"http://{node}/ui")
    post(node, f"{path}/cancel")
    send(node, "DELETE", order.worker)
    post(node, "/v1/tasks:purge", kind="order")
