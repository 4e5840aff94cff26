"""Many schedules that are due in the same second: the time until all their tasks are submitted."""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from client import TIMEOUT_S, RequestError
from cluster import Tenure
from options import positive

WRITERS = 16


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--schedules", type=positive, default=10_000, help="number of schedules")
    parser.add_argument("--rounds", type=positive, default=3, help="number of minutes at which they are due")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Tenure(options.binary) as cluster:
        wait_for_version(cluster)

        def add(first: int) -> None:
            client = cluster.master()
            for number in range(first, options.schedules, WRITERS):
                body = b'{"cron": "* * * * *", "missed": "skip", "task": {"kind": "tenure.noop"}}'
                client.put(f"/v1/schedules/s{number}", body)

        with ThreadPoolExecutor(WRITERS) as pool:
            list(pool.map(add, range(WRITERS)))
        for _ in range(options.rounds):
            yield {"schedules": options.schedules, "seconds": round(wait_for_round(cluster, options.schedules), 2)}


def wait_for_version(cluster: Tenure) -> None:
    """Wait until the state decides about schedules. A new cluster begins with the first version."""
    end = time.monotonic() + TIMEOUT_S
    while (cluster.master().get("/v1/status")["version"] or 0) < 4:
        if time.monotonic() > end:
            raise RequestError("the cluster has not reached version 4")
        time.sleep(0.05)


def wait_for_round(cluster: Tenure, count: int) -> float:
    """Return the time from a full minute until this many tasks were submitted."""
    due = (time.time() + 10) // 60 * 60 + 60
    time.sleep(due - 1 - time.time())
    client = cluster.master()

    def submitted() -> int:
        tasks = client.get("/v1/status")["tasks"]
        return int(tasks["pending"] + tasks["assigned"] + tasks["done"])

    expected = submitted() + count
    while submitted() < expected:
        if time.time() > due + TIMEOUT_S:
            raise RequestError(f"{expected - submitted()} tasks are missing")
        time.sleep(0.02)
    return time.time() - due
