"""The web UI answers the questions of a morning: what failed, what did it print, and where is this key.

Usage: python3 tests/page/morning.py TENURE FOLDER

As a script, this asks them behind 100,000 ended tasks, with a time limit. It has the same arguments as `tests/page`.
"""

from __future__ import annotations

import contextlib
import json
import sys
import time
from collections.abc import Iterator
from pathlib import Path

sys.dont_write_bytecode = True
sys.path.append(str(Path(__file__).resolve().parents[1]))

from browser import Browser
from cluster import Cluster, ended, post, send, shell
from steps import Workflow

TASKS = 100_000
BATCH = 1000
# The time limit for all clicks of one question, in seconds. It holds for a build without optimisation.
ANSWER_MAX = 10.0
FAILED = ".cards [href^='#/history']"


class Night:
    """A coloured failure and an order, both without their records, and a failed job."""

    def __init__(self, node: str) -> None:
        self.failure = ended(node, shell(node, r"echo 'dump 1 of 2'; printf '\033[31mdisk full\033[0m\n' >&2; exit 3"))
        post(node, "/v1/tasks:drop", tasks=[self.failure])
        order = post(node, "/v1/tasks", kind="exec", payload={"command": ["echo", "shipped"]}, once_key="order-17")
        self.order = ended(node, order["id"])
        post(node, "/v1/tasks:purge", kind="exec", ended=True, after=self.failure)
        script = 'test "$0" -gt 2 || { echo "no frame $0" >&2; exit 4; }'
        frames = [{"command": ["sh", "-c", script, str(frame + 1)]} for frame in range(8)]
        send(node, "PUT", "/v1/jobs/render", json.dumps({"description": f"sh -c '{script}' {{}}"}).encode())
        tasks = [{"kind": "exec", "payload": frame, "retries": 0} for frame in frames]
        post(node, "/v1/jobs/render/tasks", first=1, tasks=tasks)
        post(node, "/v1/jobs/render/close", total=len(tasks))
        assert send(node, "GET", "/v1/jobs/render?wait=15s")["has_ended"]


def check(browser: Browser, node: str, later_tasks: int = 0) -> dict[str, float]:
    """Return the time that each question took, in seconds."""
    times = {}

    @contextlib.contextmanager
    def question(name: str) -> Iterator[None]:
        begin = time.monotonic()
        yield
        times[name] = round(time.monotonic() - begin, 1)
        browser.look(f"morning-{name}")

    night = Night(node)
    for _ in range(0, later_tasks, BATCH):
        ended(node, post(node, "/v1/tasks:batch", tasks=[{"kind": "tenure.noop"}] * BATCH)["tasks"][-1]["id"])
    parent = add_parent(node)
    with question("overview"):
        browser.open(f"http://{node}/ui")
        browser.expect("render", "2 of 8 failed", within="#failed-jobs")
        browser.wait(f'document.querySelector("{FAILED}.bad") !== null')
    with question("what-failed"):
        what_failed(browser)
    with question("what-it-printed"):
        what_it_printed(browser, night.failure)
    with question("where-is-the-key"):
        browser.search("order-17")
        browser.expect(night.order, "From the history", "echo shipped")
    with question("failed-job"):
        browser.search("render")
        browser.expect("2 of 8 failed", "… 8")
        assert browser.count(".parts .bad") == 1 and "100 %" not in browser.text(), browser.text()
    for view in ("tasks", "history"):
        with question(f"children-in-{view}"):
            unfold(browser, f"http://{node}/ui#/{view}", parent)
    browser.check_console(f"/v1/tasks/{night.failure}?", f"/v1/tasks/{night.order}?")
    return times


def add_parent(node: str) -> str:
    """Run a task with three children, and return its id."""
    order = Workflow(node)
    order.begin()
    order.step("children", "pack", total=3, first=1, tasks=[{"kind": "tenure.echo", "payload": "parcel"}] * 3)
    order.suspend("pack")
    order.begin()
    post(node, f"{order.worker}/complete", **order.attempt)
    send(node, "DELETE", order.worker)
    return ended(node, order.task)


def what_failed(browser: Browser) -> None:
    """The count in the overview equals the list behind it."""
    count = browser.text(FAILED)
    browser.click(count)
    browser.expect("disk full", "job render #2", "no frame 2", within=".tasks")
    more = "+" if "Next page" in browser.text() else ""
    assert count == f"{browser.count('[data-name=State] .bad')}{more}", browser.text()
    assert "\033" not in browser.text()
    browser.click("Dead tasks, to replay →")
    browser.expect("Dead tasks", within="h1")
    browser.run("history.back()")


def what_it_printed(browser: Browser, task: str) -> None:
    browser.click(task)
    browser.expect("From the history", "The attempt printed")
    is_coloured = "getComputedStyle(span).color !== getComputedStyle(document.body).color"
    spans = "[...document.querySelectorAll('pre span')]"
    browser.wait(f"{spans}.some((span) => span.textContent === 'disk full' && {is_coloured})")


def unfold(browser: Browser, address: str, parent: str) -> None:
    browser.open(address)
    assert browser.count(".fold") > 0 and "child of" not in browser.text(), browser.text()
    browser.click(f"Children of {parent}")
    browser.expect(f"child of {parent}", "parcel")
    assert browser.count(".child") == 3


def main(binary: str, pictures: Path) -> None:
    with contextlib.ExitStack() as stack:
        cluster = Cluster(stack, binary, "-n=1", "--slots=256")
        times = check(Browser(stack, pictures), cluster.master()["http"], TASKS)
    print(f"seconds for each answer, behind {TASKS} tasks: {times}")
    assert max(times.values()) < ANSWER_MAX


if __name__ == "__main__":
    if len(sys.argv) != 3:
        raise SystemExit(__doc__)
    main(sys.argv[1], Path(sys.argv[2]))
