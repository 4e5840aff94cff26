"""Polling until an export is ready. It takes one step however long it lasts, and no worker between two looks."""

import tenure
from _checks import TIMEOUT
from tenure import testing

STATES = iter(["queued", "running", "running", "ready"])


@tenure.task
def download(export: str, pause: float = 60) -> str:
    run = tenure.current()
    return run.with_options(retries=10_000, backoff=pause, backoff_max=pause).step("ready", look, export)


def look(export: str) -> str:
    if (state := next(STATES)) != "ready":
        raise tenure.Retry(f"the export is {state}")
    return f"/exports/{export}.csv"


if __name__ == "__main__":
    with testing.cluster(download) as client:
        task = client.submit(download, "orders", 0.05, retries=0)
        assert task.result(TIMEOUT) == "/exports/orders.csv"
        assert [step.name for step in task.steps()] == ["ready"]
