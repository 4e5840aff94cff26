"""Kills the node of a worker whose tasks wait for other tasks. Nothing hangs, and nothing runs twice.

Usage: ``python moves.py TENURE``, with the path of the binary. ``clients/python/test`` runs it.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import time

from failover import started_nodes

import tenure

RUNS: list[int] = []
GO_ON = threading.Event()


@tenure.task
def child(number: int) -> int:
    RUNS.append(number)
    GO_ON.wait()
    return 2 * number


@tenure.task
def parent(number: int) -> int:
    with tenure.Client() as client:
        return int(client.submit(child, number).result())


def main(binary: str) -> None:
    with started_nodes(binary) as nodes:
        worker = tenure.Worker([parent, child], slots=2, ttl=20.0, name="family")
        threading.Thread(target=worker.run, daemon=True).start()
        with tenure.Client() as client:
            parents = [client.submit(parent, number) for number in range(10)]
            while len(RUNS) < 2:
                time.sleep(0.01)
            listed = subprocess.run([binary, "worker", "ls", "-o", "json"], check=True, stdout=subprocess.PIPE)
            (found,) = json.loads(listed.stdout)["workers"]
            assert (found["name"], found["pid"]) == ("family", os.getpid()), found
            assert len(RUNS) == 2, "only the waiting tasks lend their slots"
            os.kill(next(node["pid"] for node in nodes if node["label"] == found["label"]), signal.SIGKILL)
            GO_ON.set()
            assert [task.result() for task in parents] == [2 * number for number in range(10)]
            assert sorted(RUNS) == list(range(10)), RUNS
        worker.stop()


if __name__ == "__main__":
    main(sys.argv[1])
