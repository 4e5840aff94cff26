"""Lists filter by command and origin, the search field finds each sort of name, and counts say what they cover."""

from __future__ import annotations

import json

from browser import Browser
from cluster import MARKUP, NAME, ended, post, send

SCHEDULE = f"/v1/schedules/{NAME}"


def check(browser: Browser, node: str) -> None:
    command = {"kind": "exec", "payload": {"command": ["echo", "a+b report", MARKUP]}}
    send(node, "PUT", SCHEDULE, json.dumps({"every_ms": 3_600_000, "task": command}).encode())
    run = ended(node, post(node, f"{SCHEDULE}/run")["id"])
    post(node, "/v1/tasks", kind="exec", payload={"command": ["echo", "tomorrow"]}, start_in_ms=600_000)
    browser.open(f"http://{node}/ui#/tasks")
    filters(browser, run)
    search(browser, run)
    counts(browser)
    refused_filter(browser)
    browser.open(f"http://{node}/ui#/kinds")
    send(node, "DELETE", SCHEDULE)
    browser.check_console("/v1/jobs/", "/v1/schedules/")


def filters(browser: Browser, run: str) -> None:
    """A link of a row and the form add conditions, which go along to the history."""
    browser.click(f"{MARKUP}?%2F#ü")
    browser.expect("Open the schedule")
    browser.submit(condition="command", text="a+b rep")
    browser.expect("command: a+b rep ✕", "echo 'a+b report'")
    assert browser.count("tbody tr") == 1
    browser.look("filtered-tasks")
    browser.click("failed")
    browser.expect("No matching tasks")
    browser.click("Search the history")
    browser.expect("No finished task matches", "command: a+b rep ✕")
    browser.click("done")
    browser.expect(run, within="tbody")
    browser.submit(condition="kind", text="exec")
    browser.expect("task type: exec ✕")


def search(browser: Browser, run: str) -> None:
    for text, address in (
        (f" {run}#1 ", f"#/tasks/{run}?attempt=1"),
        (f"{MARKUP}?%2F#ü", f"#/schedules/{MARKUP}?%2F#ü"),
        ("tenure.echo", "#/tasks?kind=tenure.echo"),
        ("tomorrow", "#/tasks?command=tomorrow"),
        ("a+b report", "#/history?command=a+b report"),
    ):
        browser.search(text)
        browser.wait(f"decodeURIComponent(location.hash) === {json.dumps(address)}")
    # A key that is far back in the history wins over a kind.
    late = f"new Promise((done) => {{ window.release = () => done(Response.json({{ id: '{run}' }})); }})"
    browser.intercept(":find", f"url.includes('after=7') ? {late} : Response.json({{ id: null, next: 7 }})")
    browser.search("tenure.echo")
    browser.expect("Searching the history", "Show the tasks of this type instead")
    browser.wait("window.release !== undefined")
    browser.run("release()")
    browser.expect(run, within="h1")


def counts(browser: Browser) -> None:
    """Lost tasks and gaps are named. The overview does not wait for the history."""
    for answer, text in (
        ("{ tasks: [{ state: 'failed' }, { state: 'lost' }, { state: 'lost' }] }", "1, 2 lost"),
        ("{ tasks: [], gaps: [{ cause: 'restart' }] }", "24 hours, with gaps"),
        ("{ tasks: [], gaps: [{ cause: 'off' }] }", "no history"),
        ("await new Promise(() => {})", "Quorum"),
    ):
        browser.intercept(":history", f"Response.json({answer})")
        browser.go("overview")
        browser.expect(text, within=".cards")


def refused_filter(browser: Browser) -> None:
    """A filter that the cluster refuses can be removed."""
    browser.intercept("job=", "Response.json({ detail: 'no such filter' }, { status: 400 })")
    browser.go("tasks?job=render")
    browser.expect("no such filter")
    browser.click("job: render ✕")
    browser.expect("Duration")
