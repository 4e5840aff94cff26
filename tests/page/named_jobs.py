"""A job shows its progress, its failures by their error, and the command of each task."""

from __future__ import annotations

import json

from browser import Browser
from cluster import MARKUP, NAME, post, send

JOB = f"/v1/jobs/{NAME}"


def check(browser: Browser, node: str) -> None:
    prepare(node)
    browser.open(f"http://{node}/ui#/jobs")
    read(browser)
    enlarge(browser)
    browser.open(f"http://{node}/ui#/jobs/{NAME}")
    change(browser, node)
    waiting_lines(browser, node)
    empty_lines(browser, node)
    missing_files(browser, node)
    browser.go("jobs")
    browser.check_console("404 (Not Found)")


def prepare(node: str) -> None:
    """Create a job of 60 tasks. One is done, three fail with two errors, and the others wait."""
    scripts = [f"echo '{MARKUP}'", *(f"echo 'no frame {number}' >&2; exit 3" for number in (2, 3))]
    scripts.append(f"echo '{MARKUP}' >&2; exit 4")
    tasks = [{"kind": "exec", "payload": {"command": ["sh", "-c", script]}, "retries": 0} for script in scripts]
    tasks += [{"kind": "idle", "queue": True, "payload": f"line {number}"} for number in range(5, 60)]
    tasks.append({"kind": "idle", "queue": True, "payload": {"$tenure": "call", "args": [], "kwargs": {"line": 60}}})
    send(node, "PUT", JOB, json.dumps({"description": MARKUP}).encode())
    post(node, f"{JOB}/tasks", first=1, tasks=tasks)
    post(node, f"{JOB}/close", total=len(tasks))


def read(browser: Browser) -> None:
    browser.expect(MARKUP, "4 of 60", "failed 3", "waiting 56")
    browser.run("document.querySelector('main td a').click()")
    browser.expect("2 tasks", "no frame …", MARKUP, within=".items")
    browser.expect("sh -c", MARKUP, within=".tasks tbody tr")
    browser.click("Next page")
    browser.expect("line 51", within=".tasks tbody tr")
    browser.submit(line="60")
    browser.expect("idle(line=60)", within=".tasks tbody tr")
    browser.click("failed or lost")
    browser.wait("document.querySelectorAll('.tasks tbody tr').length === 3")
    browser.run("document.querySelector('.tasks td a').click()")
    browser.expect(" · job ", " #2", within=".summary")


def enlarge(browser: Browser) -> None:
    """The numbers of a large job fit on a phone, and it has one page of rows."""
    counts = {"total": 300_000, "done": 123_456, "failed": 20_000, "running": 544, "waiting": 156_000}
    large = json.dumps({**counts, "per_second": 260.44, "left_ms": 601_000})
    changed = f"(key, value) => value?.total ? {{ ...value, ...{large} }} : key === 'others' ? 19_997 : value"
    browser.intercept("/v1/jobs", f"Response.json(JSON.parse(await (await real()).text(), {changed}))")
    for view, picture in (("jobs", "jobs"), (f"jobs/{NAME}", "job")):
        browser.go(view)
        browser.expect("47 %", "143,456 of 300,000", "260/s, 10 min left")
        browser.look(picture)
    browser.expect("Not counted in these groups: 19,997 tasks")
    assert browser.count(".tasks tbody tr") == 50


def change(browser: Browser, node: str) -> None:
    browser.click("Pause")
    browser.expect("paused", within="h1")
    browser.run("window.prompt = () => '-5'")
    browser.click("Set the priority")
    browser.expect("Priority-5", within=".facts")
    browser.look("paused-job")
    browser.click("Resume")
    browser.expect("running", within="h1")
    browser.click("Retry")
    browser.expect("✓ 3 tasks retried", within=".actions .message")
    browser.click("Cancel the job")
    browser.expect("cancelled", within="h1")
    send(node, "DELETE", JOB)
    browser.expect("There is no such job")


def waiting_lines(browser: Browser, node: str) -> None:
    """A job names the jobs for which it waits, and its tasks have their input lines."""
    send(node, "PUT", "/v1/jobs/second", b"{}")
    post(node, "/v1/jobs/second/tasks", first=1, tasks=[{"kind": "idle", "queue": True}])
    added = "value?.total ? { ...value, waits_for: ['first'] } : value?.number ? { ...value, line: 7 } : value"
    browser.intercept("/v1/", f"Response.json(JSON.parse(await (await real()).text(), (_, value) => {added}))")
    browser.go("jobs/second")
    browser.expect("starts no task while it waits for first", "#1, line 7")
    browser.run("document.querySelector('.tasks td a').click()")
    browser.expect("job second line 7", within=".summary")
    post(node, "/v1/jobs/second/cancel")
    send(node, "DELETE", "/v1/jobs/second")
    browser.open(f"http://{node}/ui#/jobs")


def empty_lines(browser: Browser, node: str) -> None:
    """The form leads to the line that a failure names, although empty lines have no task."""
    send(node, "PUT", "/v1/jobs/gaps", b"{}")
    lines = [{"number": number, "text": "x"} for number in (1, 2, 4, 5, 6, 9)]
    tasks = [
        {"kind": "exec", "payload": {"command": ["test", str(line["number"]), "!=", "5"]}, "retries": 0}
        for line in lines
    ]
    post(node, "/v1/jobs/gaps/tasks", first=1, tasks=tasks, lines=lines)
    post(node, "/v1/jobs/gaps/close", total=len(tasks))
    browser.go("jobs/gaps")
    browser.expect("line 5", within=".items")
    for line, row in (("5", "#4, line 5"), ("7", "#6, line 9"), ("2", "#2")):
        browser.submit(line=line)
        browser.expect(row, within=".tasks td")
    assert send(node, "GET", "/v1/jobs/gaps?wait=15s")["has_ended"]
    browser.go("jobs")
    send(node, "DELETE", "/v1/jobs/gaps")


def missing_files(browser: Browser, node: str) -> None:
    """A job that is done is not green while its files are missing."""
    send(node, "PUT", "/v1/jobs/frames", b"{}")
    post(node, "/v1/jobs/frames/tasks", first=1, tasks=[{"kind": "exec", "payload": {"command": ["true"]}}])
    post(node, "/v1/jobs/frames/close", total=1)
    browser.go("jobs/frames")
    browser.expect("done", within="h1 .good")
    browser.intercept("/frames/outputs", "Response.json({ files: 4, missing: 3, one_copy: 1, is_sample: false })")
    browser.expect("done, 3 files missing", within="h1 .bad")
    browser.expect("Missing: 3 of 4 files", "--missing", "On only one node: 1 of 4 files", within="#files")
    assert browser.count("h1 .good") == 0
    browser.look("job-with-missing-files")
    browser.go("jobs")
    browser.expect("done, 3 files missing")
    browser.look("jobs-with-missing-files")
    browser.intercept("/frames/outputs", "Response.json({ detail: 'too busy' }, { status: 503 })")
    browser.expect("done, files not checked")
    send(node, "DELETE", "/v1/jobs/frames")
