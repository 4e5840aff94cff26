"""The overview says what is wrong, also without a quorum and after the death of its node."""

from __future__ import annotations

import json
import os
import signal
from typing import Any

import changes
from browser import Browser
from cluster import Cluster, frozen, post, send

# The web UI must continue within this time after the death of its node, in seconds.
FAILOVER = 3.0


def check(browser: Browser, node: str) -> None:
    problem(browser, node)
    skipping_schedule(browser, node)
    margin_and_prefix(browser)
    charts(browser)
    storage(browser)
    unchecked(browser)
    # A node without the log may have no list of voters.
    browser.intercept("/v1/status", "Response.json({ ...await (await real()).json(), voters: [] })")
    browser.go("overview")
    browser.expect("3 of 3 voters", within="#health")
    browser.check_console()


def problem(browser: Browser, node: str) -> None:
    """A problem comes first, and leads to its tasks."""
    task = post(node, "/v1/tasks", kind="transcode", queue=True)["id"]
    browser.open(f"http://{node}/ui")
    assert browser.count(".plot .good") > 0, "the charts have tasks that ended before the page was opened"
    browser.expect("transcode", within="main section")
    browser.look("problems")
    browser.run("document.querySelector('#problems [href*=transcode]').click()")
    browser.click(task)
    browser.expect("Why it waits")


def skipping_schedule(browser: Browser, node: str) -> None:
    """A schedule that skips leads to its command, and to the task that holds it up."""
    task = {"kind": "exec", "payload": {"command": ["make", "report"]}, "needs": {"printer": "yes"}}
    send(node, "PUT", "/v1/schedules/stuck", json.dumps({"every_ms": 1000, "task": task}).encode())
    browser.go("overview")
    browser.expect("skipped a run", "printer=yes", within="#problems")
    browser.run("document.querySelector('#problems [href*=schedules]').click()")
    browser.expect("make report", "waiting")
    send(node, "DELETE", "/v1/schedules/stuck")


def margin_and_prefix(browser: Browser) -> None:
    browser.go("overview")
    browser.expect("3 of 3 voters; survives 1 failure", within=".cards")
    owned = "(_, value) => value?.severity ? { ...value, prefix: 'photos/' } : value"
    browser.intercept("/v1/problems", f"Response.json(JSON.parse(await (await real()).text(), {owned}))")
    browser.expect("Belongs to photos/", within="#problems")


def charts(browser: Browser) -> None:
    """A node that has run for a day shows its last hour, with scales."""
    sample = {"length_ms": 5000, "waiting": 1500, "running": 12, "done": 150, "failed_attempts": 10, "writes": 0}
    samples = [{**sample, "ago_ms": ago} for ago in reversed(range(0, 3_600_000, 5000))]
    browser.intercept("/v1/history", f"Response.json({json.dumps({'samples': samples})})")
    browser.intercept("/v1/masters", "Response.json({ ...await (await real()).json(), watched_ms: 86_400_000 })")
    browser.go("overview")
    browser.expect("30.0/s")
    levels = browser.run("[...document.querySelectorAll('.level')].map((level) => level.textContent).join(' ')")
    assert levels == "0 10 20 30 40 0 500 1K 1.5K 2K 0 1", levels
    assert browser.count(".plot .good") >= 120 and browser.count(".charts .scale text") >= 3 * 4
    browser.look("hour")


def storage(browser: Browser) -> None:
    """The overview shows memory and the archive, and how far back a trimmed archive reaches."""
    browser.expect("% of the quota", "Archive", within="#storage")
    sizes = {"is_on": True, "tasks": 5000, "disk_bytes": 3 << 29, "retained_max_bytes": 1 << 30}
    whole = {**sizes, "retention_ms": 7 * 86_400_000, "trimmed_to_ms": None}
    for archive, text in (
        ({"is_on": False, "tasks": 0}, "off: finished tasks stay in memory"),
        (whole, "5,000 tasks, 1.5 GiB on disk"),
        ({**whole, "trimmed_to_ms": 7_200_000}, "7 days ⚠ trimmed to 2 h by the size limit of 1 GiB"),
    ):
        status = f"{{ ...await (await real()).json(), archive: {json.dumps(archive)} }}"
        browser.intercept("/v1/status", f"Response.json({status})")
        browser.go("overview")
        browser.expect(text, within="#storage")
    browser.look("storage")


def unchecked(browser: Browser) -> None:
    """The web UI says that all is well only if every check was completed."""
    for answer, text in (
        ("{ problems: [], omitted: 0, unchecked: [] }", "No problems"),
        ("{ problems: [], omitted: 0, unchecked: ['disks: no answer'] }", "Not checked: disks"),
        ("{ detail: 'too busy' }, { status: 503 }", "could not be checked: too busy"),
    ):
        browser.intercept("/v1/problems", f"Response.json({answer})")
        browser.go("overview")
        browser.expect(text, within="#problems")
        assert ("✓" in browser.text("#problems")) == (text == "No problems")


def lose_quorum(browser: Browser, cluster: Cluster) -> None:
    master = cluster.master()
    node = master["http"]
    send(node, "PUT", "/v1/jobs/stuck", b"{}")
    with frozen([each for each in cluster.nodes if each is not master]):
        browser.open(f"http://{node}/ui")
        browser.expect("no master", within="#health")
        browser.expect("no quorum", within="#problems.alarm")
        browser.expect("Writes per second")
        browser.look("without-a-quorum")
        fail_to_pause(browser)
    browser.expect("★", within="#health")
    assert browser.count(".message") == 0 and "quorum" not in browser.text("body"), "the message ends with the outage"
    browser.go("overview")
    browser.wait("document.querySelector('.gap') !== null")
    browser.check_console("/v1/jobs/stuck/settings")


def fail_to_pause(browser: Browser) -> None:
    """The click has an immediate effect. The failure names the action, and has no raw backticks."""
    browser.go("jobs/stuck")
    browser.click("Pause")
    assert browser.text(".actions .message") == "Pause (job stuck) …"
    browser.expect("✕ Pause (job stuck): no quorum", "Dismiss", within=".actions .message")
    assert "`" not in browser.text("body") and browser.count(".message code") > 0, browser.text("body")
    browser.look("failed-action")


def return_home(browser: Browser, cluster: Cluster) -> None:
    """The web UI reads from another node only until its own node responds again."""
    master = cluster.master()
    home = next(node for node in cluster.nodes if node is not master)
    browser.open(f"http://{home['http']}/ui#/jobs")
    with frozen([home]):
        browser.expect("did not respond", within="#notice")
    browser.wait("document.querySelector('#notice').innerText === ''")
    browser.expect(f"from {home['label']}", within="#health")
    browser.check_console()


def kill_master(browser: Browser, master: Any) -> float:
    """Return the time after which the web UI of the master continues at another node, in seconds."""
    browser.open(f"http://{master['http']}/ui")
    browser.expect("★", within="#health")
    os.kill(master["pid"], signal.SIGKILL)
    took = browser.wait("document.querySelector('#notice').innerText.includes('is reading from')", FAILOVER)
    browser.expect("★", within="#health")
    browser.wait("document.querySelectorAll('.term').length > 1")
    browser.expect(master["label"], within="#problems")
    browser.look("after-the-master-died")
    changes.edit(browser, "edit/moved")
    changes.save(browser, "edit/moved", "at another origin", "Create")
    return took
