"""An application of the Python package of the previous release, and the module of its worker.

It reads the number of a round from each line of its input, and prints that number when the round has succeeded.
"""

import importlib
import os
import sys
from typing import Any

# The package exists only while the test runs, so mypy cannot read it.
tenure = importlib.import_module("tenure")

TIMEOUT_S = 60


def add_one(number: int) -> int:
    attempt = tenure.current()
    attempt.undo("tenure.noop")
    attempt.checkpoint(number)
    attempt.add("results")
    return number + 1


successor = tenure.task(add_one)


def run_round(client: Any, number: int) -> None:
    first = client.submit(successor, number, tenant="python", one_per="python", priority=1)
    second = client.submit(successor, number=-number, after=[first])
    client.schedule("python", successor, 2 * number, cron="7 3 29 2 *", tenant="python", overlap="parallel")
    third = client.schedules.run("python")
    assert [task.result(TIMEOUT_S) for task in (first, second, third)] == [number + 1, 1 - number, 2 * number + 1]
    assert client.counter("results").value == 3 * number
    assert client.actor("demo.account", "python").call({"deposit": 1}) == number
    with client.lock("python", wait=TIMEOUT_S, ttl=TIMEOUT_S):
        client.kv.put("python", str(number))
        assert client.kv.get("python").text == str(number)


def main() -> None:
    nodes = os.environ["TENURE_NODES"].split(",")
    clients = [tenure.Client(nodes[first:] + nodes[:first], timeout=TIMEOUT_S) for first in range(len(nodes))]
    for number in map(int, sys.stdin):
        run_round(clients[number % len(clients)], number)
        print(number, flush=True)


if __name__ == "__main__":
    main()
