"""The view of the task types shows throughput, failures and durations, through every node."""

from __future__ import annotations

import json
from typing import Any

from browser import Browser
from cluster import MARKUP, Cluster, ended, post

SECTION = "#throughput"
FIRST_ROW = f"[...document.querySelectorAll('{SECTION} tbody tr:first-child td')].map((cell) => cell.textContent)"


def check(browser: Browser, cluster: Cluster) -> None:
    every_node(browser, cluster)
    figures(browser)
    absences(browser)
    browser.open(f"http://{cluster.master()['http']}/ui#/kinds")
    browser.check_console()


def every_node(browser: Browser, cluster: Cluster) -> None:
    master = cluster.master()["http"]
    ended(master, post(master, "/v1/tasks", kind="tenure.sleep", payload={"ms": 50})["id"])
    for node in cluster.nodes:
        browser.open(f"http://{node['http']}/ui#/kinds")
        browser.click("Throughput of tenure.sleep")
        browser.expect("tenure.sleep ✕", within=SECTION)
        browser.wait(f"{FIRST_ROW}[0] === 'tenure.sleep' && {FIRST_ROW}[2] !== '0'")
        assert browser.count(f"{SECTION} tbody tr") == 1


def figures(browser: Browser) -> None:
    """A rate refers to the period, or to the shorter time that the tasks cover if not all of them were read."""
    states = ["done"] * 16 + ["failed", "failed", "lost", "cancelled"]
    tasks = [{"kind": MARKUP, "state": state, "duration_ms": 10 * (place + 1)} for place, state in enumerate(states)]
    show(browser, {"tasks": tasks})
    expected = [MARKUP, "20/min", "16", "3 (15.0 %)", "1", "100 ms", "190 ms", "200 ms"]
    browser.wait(f"{FIRST_ROW}.join() === {json.dumps(','.join(expected))}")
    browser.look("throughput")

    ends = "(_, place) => ({ kind: 'busy', state: 'done', ended_at: new Date(now - place / 10).toISOString() })"
    page = f"((now) => ({{ tasks: Array.from({{ length: 5000 }}, {ends}), next: '7' }}))(Date.now())"
    browser.intercept(":history", f"Response.json({page})")
    browser.go("kinds")
    browser.expect("10,000/s", "only the last 5,000 tasks, which finished within 500 ms", within=SECTION)


def absences(browser: Browser) -> None:
    """Figures that are unknown do not look like an idle cluster."""
    for answer, text in (
        ({"tasks": []}, "No task finished"),
        ({"tasks": [], "next": "7"}, "ran out of time"),
        ({"tasks": [], "gaps": [{"cause": "off"}]}, "need the task history"),
        ({"tasks": [], "gaps": [{"cause": "disk", "text": "a fault"}]}, "Tasks may be missing: a fault"),
    ):
        show(browser, answer)
        browser.expect(text, within=SECTION)


def show(browser: Browser, history: dict[str, Any]) -> None:
    browser.intercept(":history", f"Response.json({json.dumps(history)})")
    browser.go("kinds?since=1m")
