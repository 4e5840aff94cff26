"""Every view opens, shows the text of users as text, and makes the changes that it offers."""

from __future__ import annotations

import json
import urllib.parse
import urllib.request

from browser import Browser
from cluster import LARGE, MARKUP, NAME, ended, post, send, shell

VIEWS = ["overview", "tasks", "tasks?state=dead", "workers", "keys", "rights", "schedules", "kinds", "events"]
VIEWS += ["history", "jobs", "actors", "actors/demo.counter?dead"]


def check(browser: Browser, node: str) -> None:
    task, letters = prepare(node), prepare_actors(node)
    look(browser, node, task)
    read(browser, node)
    find_actors(browser)
    change(browser, node, letters)
    use_keyboard(browser, node)
    browser.check_console()


def prepare(node: str) -> str:
    """Create an object for each view, and return the id of a task."""
    send(node, "PUT", f"/v1/kv/{urllib.parse.quote('page/' + MARKUP, safe='')}", MARKUP.encode())
    session = post(node, "/v1/sessions", ttl_ms=600_000, label=MARKUP)["session"]
    for kind in ("locks", "elections"):
        claim = {"session": session, "value": MARKUP}
        send(node, "POST", f"/v1/{kind}/page", json.dumps(claim).encode())
    waiter = post(node, "/v1/sessions", ttl_ms=600_000, label="second")["session"]
    send(node, "POST", "/v1/locks/page", json.dumps({"session": waiter, "stay": True}).encode())
    for value in (b"first value", b"second value"):
        send(node, "PUT", "/v1/kv/page/twice", value)
    schedule = {"every_ms": 3_600_000, "task": {"kind": "tenure.echo"}}
    send(node, "PUT", "/v1/schedules/page", json.dumps(schedule).encode())
    send(node, "PUT", "/v1/limits/page", json.dumps({"at_once": 5}).encode())
    return ended(node, post(node, "/v1/tasks", kind="tenure.echo", payload_text=MARKUP)["id"])


def prepare_actors(node: str) -> list[str]:
    """Create a set of shards, two pages of actors and two dead letters. Return the ids of these."""
    for label in ("first", "second"):
        session = post(node, "/v1/sessions", ttl_ms=600_000, label=label)["session"]
        send(node, "PUT", f"/v1/shards/{NAME}/members/{session}", json.dumps({"count": 8, "value": MARKUP}).encode())

    def tell(key: str, message: object) -> str:
        return post(node, f"/v1/actors/demo.counter/{key}/send", message=message)["id"]

    dead = [tell(key, [MARKUP, LARGE]) for key in ("k00", "k01")]
    for key in (NAME, *(f"k{number:02}" for number in range(50))):
        tell(key, LARGE)
    return dead


def look(browser: Browser, node: str, task: str) -> None:
    """Open each view, and take its pictures."""
    browser.open(f"http://{node}/")
    assert browser.run("location.pathname") == "/ui", "a browser is sent to the page"
    key = urllib.parse.urlencode({"prefix": "page/", "key": f"page/{MARKUP}"})
    named = ["actors/demo.counter", f"actors/demo.counter/{NAME}", f"rights?kind=shards&name={NAME}"]
    for view in (*VIEWS, *named, f"tasks/{task}", f"keys?{key}"):
        browser.go(view)
        browser.look("".join(char if char.isalnum() else "-" for char in view)[:40])
    value = browser.run("document.querySelector('textarea').value")
    assert value == MARKUP, f"the value is shown as {value!r}"


def read(browser: Browser, node: str) -> None:
    """Check what the views of single objects say."""
    running = shell(node, f"echo '{MARKUP}' | tr a-z A-Z; sleep 600")
    for view, texts in (
        ("rights?kind=lock&name=page", [MARKUP, "For at least", "second s"]),
        (f"rights?kind=shards&name={NAME}", [MARKUP, "first s", "0–7", "shard 7: "]),
        ("actors/demo.counter?dead", [MARKUP, str(LARGE), "unreadable-message"]),
        ("keys?prefix=page/&key=page/twice", ["History", "first value", "created"]),
        (f"tasks/{running}", [MARKUP.upper(), "tr a-z A-Z; sleep 600", "at-least-once"]),
    ):
        browser.go(view)
        browser.expect(*texts)
        assert browser.count("main img, main b") == 0, view
    send(node, "POST", f"/v1/tasks/{running}/cancel")


def find_actors(browser: Browser) -> None:
    """Go from the kinds to the second page of actors, and look one up."""
    browser.go("actors")
    for text in ("demo.counter", "Next page", "k49", "← demo.counter"):
        browser.click(text)
    browser.wait("document.querySelector('main input') !== null")
    browser.run(f"document.querySelector('main input').value = decodeURIComponent('{NAME}')")
    browser.run("document.querySelector('main form').requestSubmit()")
    browser.wait(f"document.querySelector('main pre')?.innerText === '{LARGE}'")


def change(browser: Browser, node: str, letters: list[str]) -> None:
    """Change something in each view that offers it, and wait until the web UI reports success."""
    browser.open(f"http://{node}/ui")
    task = json.dumps({"kind": "tenure.sleep", "payload": {"ms": 600_000}}).encode()
    task = send(node, "POST", "/v1/tasks", task)["id"]
    dead = ended(node, shell(node, "exit 1"))
    dead_letters = "actors/demo.counter?dead"
    for view, subject, button, result in (
        (f"tasks/{task}", task, "Cancel the task", f"{task} is cancelled"),
        (f"tasks/{dead}", dead, "Replay the task", f"{dead} is replayed"),
        ("workers", "worker n1", "Drain", "n1 gets no more tasks"),
        ("workers", "worker n1", "Undrain", "n1 gets tasks again"),
        ("schedules", "schedule page", "Run now", "page was started"),
        ("schedules", "schedule page", "Pause", "page is paused"),
        ("schedules/page", "schedule page", "Resume", "page is resumed"),
        ("kinds", "task type tenure.noop", "Pause", "tenure.noop is paused"),
        ("kinds", "task type tenure.noop", "Resume", "tenure.noop is resumed"),
        (dead_letters, letters[0], "Retry", f"{letters[0]} is in its mailbox again"),
        (dead_letters, letters[1], "Remove", f"{letters[1]} is removed"),
        ("actors/demo.counter/k49", "actor k49", "Remove the actor", "k49 is removed"),
    ):
        browser.go(view)
        browser.act(subject, button, f"✓ {result}")


def use_keyboard(browser: Browser, node: str) -> None:
    """The first key press reaches the link that skips the navigation, and the link stays in the view."""
    browser.open(f"http://{node}/ui#/overview")
    for key, code in (("Tab", 9), ("Enter", 13)):
        for event in ("keyDown", "keyUp"):
            browser.call("Input.dispatchKeyEvent", type=event, key=key, code=key, windowsVirtualKeyCode=code)
    assert browser.run("[document.activeElement.id, location.hash]") == ["main", "#/overview"]
