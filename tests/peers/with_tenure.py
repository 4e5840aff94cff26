"""Three nodes of Tenure. The load `keys` needs `wrk`."""

import os
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import measure
import tenure
from client import HOST
from cluster import NODES
from workflows import Workflows


class Nodes(Workflows):
    slots = measure.COMMAND_SLOTS // NODES


@tenure.task
def echo(number: int) -> int:
    return number


def increment(number: int) -> int:
    return number + 1


@tenure.task
def count_up(number: int) -> int:
    for step in range(measure.STEPS):
        number = tenure.current().step(f"step-{step}", increment, number)
    return number


@contextmanager
def ready_nodes() -> Iterator[Nodes]:
    with Nodes(Path(os.environ["TENURE_BINARY"])) as nodes:
        subprocess.check_call(nodes.command("status", "--exit-when-ready"))
        yield nodes


@contextmanager
def client_with_workers(processes: int, *options: str) -> Iterator[tenure.Client]:
    with ready_nodes() as nodes:
        os.environ["TENURE_NODES"] = ",".join(f"{HOST}:{port}" for port in nodes.http_ports)
        for _ in range(processes):
            subprocess.Popen([sys.executable, "-m", "tenure", "worker", __name__, "--quiet", *options])
        nodes.wait_for_kind("echo")
        with tenure.Client() as client:
            yield client


def keys() -> measure.Figures:
    with ready_nodes() as nodes:
        url = f"http://{HOST}:{nodes.master().connection.port}/v1/kv/k"
        return measure.keys(measure.Request("PUT", url, measure.VALUE), measure.Request("GET", url))


def commands() -> measure.Figures:
    with ready_nodes() as nodes:
        return measure.lines(lambda count: nodes.command("map", f"--job=lines-{count}", "--", "true"))


def tasks(slots: str = "--slots=4") -> measure.Figures:
    with client_with_workers(measure.WORKER_PROCESSES, slots) as client, tenure.Executor(client=client) as executor:
        return measure.tasks(lambda numbers: list(executor.map(echo, numbers)))


def tasks_in_threads() -> measure.Figures:
    return tasks("--slots=8")


def workflows() -> measure.Figures:
    with client_with_workers(1, "--slots=8") as client:
        return measure.workflows(lambda start: client.submit(count_up, start).result())
