"""The web UI shows the amounts that a worker offers and a task asks for, and the usage of commands."""

from __future__ import annotations

from browser import Browser
from cluster import ended, post, send

GIB = 2**30
JOB = "/v1/jobs/measured"


def check(browser: Browser, node: str) -> None:
    browser.open(f"http://{node}/ui")
    amounts(browser, node)
    usage(browser, node)
    browser.check_console()


def amounts(browser: Browser, node: str) -> None:
    offer = {"cpus": 8, "memory": 32 * GIB, "gpus": 2, "licence": 1}
    worker = "/v1/workers/" + post(node, "/v1/workers", kinds=["train"], resources=offer, ttl_ms=60_000)["worker"]
    task = post(node, "/v1/tasks", kind="train", queue=True, resources={"cpus": 2, "memory": 8 * GIB, "gpus": 1})["id"]
    [attempt] = post(node, f"{worker}/poll", wait_ms=15_000)["tasks"]

    browser.go("workers")
    browser.expect("cpus 2 of 8", "memory 8 GiB of 32 GiB", "gpus 1 of 2", "licence 0 of 1")
    browser.look("resources-workers")
    browser.go(f"tasks/{task}")
    browser.expect("Asks for", "cpus=2, gpus=1, memory=8 GiB")
    browser.look("resources-task")

    post(node, f"{worker}/complete", attempt=attempt["attempt"], fence=attempt["fence"], output="")
    browser.go("workers")
    browser.expect("gpus 0 of 2")
    send(node, "DELETE", worker)


def usage(browser: Browser, node: str) -> None:
    # The command lasts long enough for the node to measure its memory.
    command = {"kind": "exec", "payload": {"command": ["sleep", "1"]}, "resources": {"cpus": 1}}
    send(node, "PUT", JOB, b"{}")
    post(node, f"{JOB}/tasks", first=1, tasks=[command])
    post(node, f"{JOB}/close", total=1)
    task = ended(node, send(node, "GET", f"{JOB}/tasks")["tasks"][0]["id"])

    browser.go("jobs/measured")
    browser.expect("Usage", "Median", "CPU time", "Peak memory")
    browser.look("usage-job")
    browser.go(f"tasks/{task}")
    browser.expect("CPU time", "Peak memory")
    browser.look("usage-task")
    browser.go("jobs")
    send(node, "DELETE", JOB)
