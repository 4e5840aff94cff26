"""A task shows why it failed and for which input. Lists show ages, durations and progress."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

from browser import Browser
from cluster import LARGE, MARKUP, Cluster, ended, post, send
from processes import running

HERE = Path(__file__).resolve().parent


def check(browser: Browser, cluster: Cluster, node: str) -> None:
    env = {**cluster.env, "PYTHONPATH": f"{HERE}:{HERE.parents[1] / 'clients/python/src'}"}
    python = [sys.executable, "-B", "-m"]
    with running([*python, "tenure", "worker", "jobs"], env=env, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL):
        browser.open(f"http://{node}/ui#/kinds")
        browser.expect("thumbnail")
        plain, named, busy = subprocess.check_output([*python, "jobs"], env=env, text=True).split()
        failed_line(browser, cluster)
        progress(browser, busy)
        post(node, f"/v1/tasks/{busy}/cancel")
        failed_function(browser, ended(node, plain))
        browser.go(f"tasks/{ended(node, named)}")
        browser.expect('thumbnail(crop=True, path="b.jpg", width=64)')
    failed_script(browser, cluster, node)
    wait_and_warning(browser, node)
    other_inputs(browser, node)
    browser.go("tasks/t999999")
    browser.expect("no task t999999")
    browser.check_console("/v1/tasks/t999999")


def failed_function(browser: Browser, task: str) -> None:
    browser.go(f"tasks/{task}")
    browser.expect("Traceback (most recent call last)", "in thumbnail", within="main section")
    browser.expect(f'thumbnail(path="ü.jpg", width={LARGE})', "reading ü.jpg")
    assert browser.text("main section").count("ü.jpg is damaged") == 1, browser.text()
    bars = browser.run("[...document.querySelectorAll('.attempts .fail')].map((bar) => bar.getBBox().x)")
    assert len(bars) == 2 and bars[0] < bars[1], bars
    browser.look("failed-function")


def failed_line(browser: Browser, cluster: Cluster) -> None:
    command = [cluster.binary, "map", "--retries=0", "--", "sh", "-c", 'echo "cannot read $0" >&2; exit 3']
    run = subprocess.run(command, input="my file\n", env=cluster.env, text=True, capture_output=True, check=False)
    browser.search(re.findall(r"\bt\d+\b", run.stderr)[0])
    browser.expect("exit 3' 'my file'", "exit code 3", "The attempt printed")
    assert browser.text("main section").count("cannot read my file") == 1, browser.text()
    browser.look("failed-line")


def failed_script(browser: Browser, cluster: Cluster, node: str) -> None:
    command = [cluster.binary, "worker", "exec", "parse", "--", sys.executable, "-c", "int(input())"]
    with running(command, env=cluster.env, stderr=subprocess.DEVNULL):
        task = post(node, "/v1/tasks", kind="parse", payload_text="seven", queue=True, retries=0)["id"]
        browser.go(f"tasks/{ended(node, task)}")
    assert browser.text("main pre").startswith("Traceback"), browser.text()
    assert browser.text("main section").count("invalid literal") == 1, browser.text()


def progress(browser: Browser, task: str) -> None:
    """The address has the name of the state in JSON, and the clock of the browser is a week ahead."""
    browser.run("{ const real = Date.now; Date.now = () => real() + 7 * 86_400_000; }")
    browser.go("tasks?state=assigned&kind=export")
    browser.wait("document.querySelector('td progress')?.value === 0.5")
    assert browser.text(".chip[aria-current]") == "running"
    assert re.fullmatch(r"now|[\d.]+ s ago", browser.text("td time")), browser.text()
    assert re.fullmatch(r"[\d.]+ m?s", browser.text("[data-name=Duration]")), browser.text()
    browser.look("running-tasks")
    browser.click(task)
    browser.expect("export()", "photo 450 of 900")


def wait_and_warning(browser: Browser, node: str) -> None:
    """The test is the worker: its attempt waits for another task, and then ends with a warning."""
    worker = "/v1/workers/" + post(node, "/v1/workers", kinds=["report"], ttl_ms=60_000)["worker"]
    awaited = post(node, "/v1/tasks", kind="tenure.echo", start_in_ms=600_000)["id"]
    task = post(node, "/v1/tasks", kind="report", queue=True)["id"]
    (polled,) = post(node, f"{worker}/poll", wait_ms=15_000)["tasks"]
    post(node, f"{worker}/wait", fence=polled["fence"], task=awaited)
    browser.go(f"tasks/{task}")
    browser.expect(f"waits for {awaited}", within=".summary")
    post(node, f"{worker}/complete", attempt=polled["attempt"], fence=polled["fence"], warning=MARKUP)
    browser.expect("Warning", MARKUP, within="main section")
    assert "waits for" not in browser.text(".summary"), browser.text()
    send(node, "DELETE", worker)


def other_inputs(browser: Browser, node: str) -> None:
    order = {"$tenure": "dataclass", "value": ["shop:Order", {"day": {"$tenure": "date", "value": "2026-12-01"}}]}
    for given, shown in (
        ({"payload": order}, 'Order(day=date("2026-12-01"))'),
        ({"kind": "exec", "payload": {"command": ["ls"], "home": "/srv"}}, "HOME=/srv ls"),
        ({"payload": {"id": LARGE, "tags": [], "text": MARKUP * 2}}, f'{{\n  "id": {LARGE},\n  "tags": [],\n'),
        ({"payload_text": '{"cut'}, '{"cut'),
        ({"payload_base64": "/w=="}, "shown as base64"),
    ):
        task = post(node, "/v1/tasks", start_in_ms=600_000, **{"kind": "tenure.echo", **given})["id"]
        browser.go(f"tasks/{task}")
        browser.expect(shown, "Why it waits")
    post(node, "/v1/tasks", kind="exec", payload={"command": ["false"]}, backoff_ms=600_000)
    browser.go("tasks?state=pending")
    browser.expect("next attempt in 1", "exit code 1")
