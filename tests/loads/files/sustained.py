"""Runs tasks at full speed for a long time, and then reads their results from the archive."""

import itertools
import random
import statistics
import time
from argparse import ArgumentParser, Namespace
from array import array
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import Any

from checks import expect, wait_until
from client import Client, RefusalError, RequestError
from cluster import NODES, Tenure
from options import positive

CALLERS = 3
LOOKUPS = 500
RESTARTS = 3


class Nodes(Tenure):
    def __init__(self, binary: Path, profile: str) -> None:
        super().__init__(binary)
        self.profile = profile

    def arguments(self, index: int, data: Path) -> list[str]:
        return [*super().arguments(index, data), "--slots=64", f"--profile={self.profile}"]

    def crash(self, index: int) -> None:
        self.processes[index].kill()
        self.processes[index].wait()
        self.processes[index] = self.start(index, self.stack)

    def restart(self, index: int) -> float:
        """Kill a node, and return the seconds until it is ready again."""
        self.crash(index)
        began, client = time.monotonic(), Client(self.http_ports[index])
        wait_until("the node is ready", lambda: status(client).get("ready"))
        return time.monotonic() - began

    def wait_until_ready(self) -> None:
        wait_until("all nodes are ready", lambda: all(status(Client(port)).get("ready") for port in self.http_ports))

    def with_role(self, role: str) -> int:
        roles = [status(Client(port)).get("role") for port in self.http_ports]
        return roles.index(role)


class Stream:
    """Batches of tasks that return their inputs. The input follows from the number of the batch."""

    def __init__(self, cluster: Nodes, size: int) -> None:
        self.ports, self.size = cluster.http_ports, size
        self.width = max(1, min(256, 800_000 // (size + 100)))
        self.numbers = itertools.count()
        # The ids of the tasks of each finished batch, by its number.
        self.finished: dict[int, Sequence[int]] = {}

    def count(self) -> int:
        return len(self.finished) * self.width

    def text(self, number: int) -> str:
        return random.Random(number).randbytes(self.size // 2).hex()

    def run(self, is_over: Callable[[], bool]) -> None:
        clients = [Client(port) for port in self.ports]
        while not is_over():
            self.run_batch(clients, next(self.numbers))

    def run_batch(self, clients: list[Client], number: int) -> None:
        task = {"kind": "tenure.echo", "payload": self.text(number)}
        batch = {"tasks": [task | {"once_key": f"batch-{number}"}] + [task] * (self.width - 1)}
        ids = [int(it["id"][1:]) for it in ask(clients, lambda it: it.post("/v1/tasks:batch", batch))["tasks"]]
        path = f"/v1/tasks/t{ids[-1]}?wait=30s"
        wait_until("a batch ends", lambda: ask(clients, lambda it: it.get(path))["is_final"])
        self.finished[number] = array("Q", ids)

    def check(self, numbers: list[int]) -> None:
        """Read every result of these batches."""
        client = Client(random.choice(self.ports))
        for number in numbers:
            output = f'"{self.text(number)}"'
            for task in self.finished[number]:
                expect(f"the result of t{task} is right", client.get(f"/v1/tasks/t{task}")["output"] == output, True)


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--seconds", type=positive, default=900, help="greatest length of the run")
    parser.add_argument("--tasks", type=positive, default=10**9, help="number of tasks after which the run ends")
    parser.add_argument("--bytes", type=positive, default=16, help="size of each result")
    parser.add_argument("--kill-at", type=positive, nargs="*", default=[], help="task counts at which the master dies")
    parser.add_argument("--read", type=positive, default=20_000, help="number of results to check")
    parser.add_argument("--profile", choices=["lan", "wan"], default="lan", help="the timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Nodes(options.binary, options.profile) as cluster:
        cluster.wait_until_ready()
        restarts = {"without_tasks_s": restart_seconds(cluster)}
        stream, client = Stream(cluster, options.bytes), Client(cluster.http_ports[0])
        # Finished tasks begin to move to disk at an eighth of the quota.
        stream.run(lambda: stream.count() >= options.tasks // 4 or share_of_quota(client) > 0.115)
        restarts["without_archive_s"] = restart_seconds(cluster)
        yield from run(cluster, stream, options)
        cluster.wait_until_ready()
        yield {"step": "archive", **Client(cluster.http_ports[0]).get("/v1/status")["archive"]}
        yield look_up(cluster, stream)
        yield {"step": "restart", **restarts, "with_archive_s": restart_seconds(cluster)}

        numbers = random.sample(list(stream.finished), min(len(stream.finished), -(-options.read // stream.width)))
        with ThreadPoolExecutor(CALLERS) as pool:
            list(pool.map(stream.check, [numbers[first::CALLERS] for first in range(CALLERS)]))
        yield {"step": "read", "right": len(numbers) * stream.width, "resident_mib": max(cluster.resident_mib())}


def run(cluster: Nodes, stream: Stream, options: Namespace) -> Iterator[dict[str, object]]:
    """Yield the rate and the greatest resident memory of each minute."""
    deadline, kills = time.monotonic() + float(options.seconds), sorted(options.kill_at)
    callers: list[Future[None]] = []

    def is_over() -> bool:
        has_failed = any(caller.done() for caller in callers)
        return has_failed or time.monotonic() >= deadline or stream.count() >= int(options.tasks)

    with ThreadPoolExecutor(CALLERS) as pool:
        callers += [pool.submit(stream.run, is_over) for _ in range(CALLERS)]
        while not is_over():
            began, before, peak = time.monotonic(), stream.count(), 0
            while time.monotonic() < began + 60 and not is_over():
                time.sleep(0.2)
                peak = max(peak, *cluster.resident_mib())
                if kills and stream.count() >= kills[0]:
                    cluster.crash(cluster.with_role("leader"))
                    kills.pop(0)
            rate = round((stream.count() - before) / (time.monotonic() - began))
            yield {"step": "run", "tasks": stream.count(), "per_second": rate, "resident_mib": peak}
        for caller in callers:
            caller.result()


def look_up(cluster: Nodes, stream: Stream) -> dict[str, object]:
    """Return the median times of lookups in the older half of the tasks."""
    client, older = Client(cluster.http_ports[0]), sorted(stream.finished)[: len(stream.finished) // 2 + 1]

    def median_ms(path: Callable[[int], str]) -> float:
        times = []
        for number in random.choices(older, k=LOOKUPS):
            began = time.monotonic()
            found = client.get(path(number))
            times.append(time.monotonic() - began)
            expect("the state of a task", found.get("tasks", [found])[0]["state"], "done")
        return round(statistics.median(times) * 1000, 2)

    by_id = median_ms(lambda number: f"/v1/tasks/t{random.choice(stream.finished[number])}")
    return {"step": "look up", "by_id_ms": by_id, "by_key_ms": median_ms(lambda it: f"/v1/tasks?once_key=batch-{it}")}


def share_of_quota(client: Client) -> float:
    quota = client.get("/v1/quota")
    return float(quota["taken_bytes"] / quota["quota_bytes"])


def restart_seconds(cluster: Nodes) -> float:
    return round(statistics.median(cluster.restart(cluster.with_role("follower")) for _ in range(RESTARTS)), 2)


def ask(clients: list[Client], request: Callable[[Client], Any]) -> Any:
    """Send a request to one node after the other, until one answers. A refusal fails the load."""
    for client in clients * NODES:
        try:
            return request(client)
        except RefusalError:
            raise
        except RequestError as error:
            if "the cluster is full" in str(error):
                raise
    return request(clients[0])


def status(client: Client) -> Any:
    with suppress(RequestError):
        return client.get("/v1/status")
    return {}
