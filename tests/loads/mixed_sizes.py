"""Runs sleeping commands of mixed sizes on unequal nodes, and checks their own records against the offers."""

import random
import time
from argparse import ArgumentParser, Namespace
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from client import TIMEOUT_S, Client
from job import Job
from job_faults import until_done
from map_job import Workers
from options import positive

RUNS = ["timed", "failover"]
GIB = 1 << 30
OFFERS = [
    Counter(cpus=4, memory=12 * GIB),
    Counter(cpus=8, memory=16 * GIB, gpus=2),
    Counter(cpus=16, memory=48 * GIB, gpus=4),
]

# Each attempt writes one file: a line at its start, and one at its end.
SCRIPT = """
exec >>"$1/$2 $TENURE_ATTEMPT"
echo "$EPOCHREALTIME ${TENURE_NODES##*:} $TENURE_TASK_CPUS $TENURE_TASK_MEMORY $CUDA_VISIBLE_DEVICES"
sleep "$3"
echo "$EPOCHREALTIME"
"""


@dataclass
class Task:
    amounts: Counter[str]
    seconds: float


@dataclass
class Record:
    """The account that an attempt gives of itself."""

    task: int
    node: int
    amounts: Counter[str]
    devices: list[str]
    start: float
    #: None if the command was killed.
    end: float | None


class UnequalNodes(Workers):
    slots = 16

    def arguments(self, index: int, data: Path) -> list[str]:
        offer = OFFERS[index]
        gpus = "--gpu-ids=" + ",".join(devices_of(index)) if offer["gpus"] else "--gpus=0"
        return [*super().arguments(index, data), f"--cpus={offer['cpus']}", f"--memory={offer['memory'] // GIB}G", gpus]

    def wait_for_offers(self) -> None:
        client, deadline = Client(self.http_ports[0]), time.monotonic() + TIMEOUT_S
        while sum("resources" in node for node in client.get("/v1/members")["members"]) < self.size:
            if time.monotonic() > deadline:
                raise SystemExit("the nodes do not offer their resources")
            time.sleep(0.05)


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--only", nargs="+", choices=RUNS, default=RUNS, help="runs; the second one kills the master")
    parser.add_argument("--tasks", type=positive, default=2000, help="number of commands")
    parser.add_argument("--seed", type=int, default=1, help="seed of their sizes and durations")
    parser.add_argument("--max-ratio", type=float, default=1.2, help="limit of time / lower bound in the timed run")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    dice = random.Random(options.seed)
    tasks = [draw_task(dice) for _ in range(options.tasks)]
    bound = lower_bound(tasks)
    for run in options.only:
        kills_master = run == "failover"
        seconds, attempts = run_job(options.binary, tasks, kills_master)
        times = {"seconds": round(seconds, 1), "lower_bound": round(bound, 1), "ratio": round(seconds / bound, 3)}
        yield {"killed": "master" if kills_master else None, "tasks": len(tasks), "attempts": attempts, **times}
        if not kills_master and seconds > options.max_ratio * bound:
            raise SystemExit(f"the job has taken more than {options.max_ratio} times its lower bound")


def devices_of(node: int) -> list[str]:
    return [f"GPU-{node}{number}" for number in range(OFFERS[node]["gpus"])]


def draw_task(dice: random.Random) -> Task:
    [cpus], [gpus] = dice.choices([1, 2, 4, 8], [50, 28, 17, 5]), dice.choices([0, 1, 2], [85, 11, 4])
    memory = cpus * dice.choice([GIB // 2, GIB, 2 * GIB, 3 * GIB])
    return Task(+Counter(cpus=cpus, memory=memory, gpus=gpus), round(dice.uniform(0.2, 1.0), 3))


def lower_bound(tasks: list[Task]) -> float:
    """Return the seconds that the job takes if its scarcest resource is never idle, and a start costs nothing."""
    offered = sum(OFFERS, Counter[str]())
    busy = [sum(task.amounts[name] * task.seconds for task in tasks) / amount for name, amount in offered.items()]
    return max(*busy, *(task.seconds for task in tasks))


def run_job(binary: Path, tasks: list[Task], kills_master: bool) -> tuple[float, int]:
    """Run and check the job. Return the seconds from its creation to its end, and the number of attempts."""
    with UnequalNodes(binary) as cluster:
        job, folder = Job(cluster, "mixed", 0, []), cluster.folder / "records"
        folder.mkdir()
        cluster.wait_for_offers()
        began, killed_at = time.monotonic(), {}
        upload(cluster.master(), job.name, tasks, folder)
        if kills_master:
            until_done(job, len(tasks) // 3)
            master = cluster.master_index()
            killed_at[master] = time.time()
            cluster.crash(master)
        until_done(job, len(tasks))
        seconds = time.monotonic() - began
        records = [read_record(file, cluster.http_ports) for file in folder.iterdir() if file.stat().st_size]
    check_tasks(tasks, records)
    for node in range(len(OFFERS)):
        check_node(node, [record for record in records if record.node == node], killed_at.get(node, 0.0))
    return seconds, len(records)


def upload(client: Client, name: str, tasks: list[Task], folder: Path) -> None:
    """Create the job over HTTP, since `tenure map` gives all tasks the same size."""
    path, described = f"/v1/jobs/{name}", []
    for index, task in enumerate(tasks):
        command = ["bash", "-c", SCRIPT, "bash", str(folder), str(index), str(task.seconds)]
        described.append({"kind": "exec", "payload": {"command": command}, "resources": task.amounts})
    client.put(path, b"{}")
    for first in range(0, len(tasks), 500):
        client.post(f"{path}/tasks", {"first": first + 1, "tasks": described[first : first + 500]})
    client.post(f"{path}/close", {"total": len(tasks)})


def read_record(file: Path, ports: list[int]) -> Record:
    first, *last = file.read_text().splitlines()
    start, port, cpus, memory, visible = first.split(" ")
    devices = visible.split(",") if visible else []
    amounts = Counter(cpus=int(cpus), memory=int(memory), gpus=len(devices))
    # Bash writes the decimal sign of the locale.
    began, *ended = (float(text.replace(",", ".")) for text in (start, *last))
    return Record(int(file.name.split()[0]), ports.index(int(port)), amounts, devices, began, max(ended, default=None))


def check_tasks(tasks: list[Task], records: list[Record]) -> None:
    """Check that each task has run to its end, and that each attempt has got its amounts."""
    if missing := set(range(len(tasks))) - {record.task for record in records if record.end}:
        raise SystemExit(f"{len(missing)} tasks have no complete record")
    for record in records:
        if record.amounts != tasks[record.task].amounts:
            raise SystemExit(f"{record} has asked for {tasks[record.task].amounts}")


def check_node(node: int, records: list[Record], killed_at: float) -> None:
    """Check the offer at each start. A device counts as a resource of which the node has one."""
    offer = OFFERS[node] + Counter(devices_of(node))
    running: list[Record] = []
    for record in sorted(records, key=lambda record: record.start):
        running = [*(other for other in running if (other.end or killed_at) > record.start), record]
        used = sum((other.amounts + Counter(other.devices) for other in running), Counter[str]())
        if excess := used - offer:
            raise SystemExit("\n".join([f"node {node} exceeds its offer by {dict(excess)}:", *map(str, running)]))
