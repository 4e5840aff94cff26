"""Counts the instructions of a node for a task, a write and a read, and compares them with the recorded ones."""

import re
import shutil
import subprocess
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

from checks import expect
from client import HOST, Client
from cluster import NODES, Tenure, environment, spawn

RECORDED = Path(__file__).parents[2] / "docs/reference/performance.md"
BATCH = 200
KEYS = 1000
# 255 bytes, and JSON for the client that reads them.
VALUE = b'"' + b"x" * 253 + b'"'


class CountedNodes(Tenure):
    """Nodes under callgrind. That is about fifty times slower, so they have long timers."""

    dumps = 0

    def __init__(self, binary: Path, size: int) -> None:
        self.size = size
        super().__init__(binary)

    def start(self, index: int, stack: ExitStack) -> subprocess.Popen[bytes]:
        callgrind = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={self.folder}/dump.%p"]
        node = [str(self.binary), *self.arguments(index, self.folder / str(index)), "--profile=wan", f"--slots={BATCH}"]
        return spawn(callgrind + node, self.folder / f"{index}.log", stack)

    def wait_for_newest_version(self) -> None:
        for port in self.http_ports:
            run(str(self.binary), "status", "--exit-when-ready", f"--node={HOST}:{port}")

    def instructions(self) -> dict[int, int]:
        """Return the instructions of all threads of each node since the last call, by its HTTP port."""
        self.dumps += 1
        return {port: self.dump(process.pid) for port, process in zip(self.http_ports, self.processes, strict=True)}

    def dump(self, pid: int) -> int:
        run("callgrind_control", "--dump", str(pid))
        (total,) = re.findall(r"(?m)^totals: (\d+)", (self.folder / f"dump.{pid}.{self.dumps}").read_text())
        return int(total)


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--max-ratio", type=float, default=1.05, help="most that a count may be of the recorded one")
    parser.add_argument(
        "--nodes",
        type=int,
        choices=(1, NODES),
        default=1,
        help="with several, print the counts of the leader and the mean of its followers, and compare none",
    )


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    if not shutil.which("valgrind"):
        raise SystemExit("this load needs valgrind")
    loads: dict[str, Callable[[Client], int]] = {
        "a task in a batch": partial(run_tasks, 20, BATCH),
        "a task alone": partial(run_tasks, 300, 1),
        "a write": partial(visit_keys, "PUT", VALUE),
        "a read": partial(visit_keys, "GET", None),
    }
    dearer = []
    with CountedNodes(options.binary, options.nodes) as nodes:
        nodes.wait_for_newest_version()
        leader = nodes.master().connection.port
        epoch = nodes.epoch(Client(leader))
        run_tasks(2, BATCH, Client(leader))
        nodes.instructions()
        for name, load in loads.items():
            operations = load(Client(leader))
            counts = nodes.instructions()
            each = counts.pop(leader) // operations
            if counts:
                yield {"operation": name, "leader": each, "follower": sum(counts.values()) // len(counts) // operations}
                continue
            ratio = each / recorded(name)
            yield {"operation": name, "instructions": each, "ratio_to_recorded": round(ratio, 3)}
            if ratio > options.max_ratio:
                dearer.append(name)
        expect("the epoch after the loads", nodes.epoch(Client(leader)), epoch)
    expect("the operations that cost more than recorded", dearer, [])


def run_tasks(batches: int, size: int, client: Client) -> int:
    for _ in range(batches):
        last = client.post("/v1/tasks:batch", {"tasks": [{"kind": "tenure.noop"}] * size})["tasks"][-1]["id"]
        expect(f"the state of {last}", client.get(f"/v1/tasks/{last}?wait=50s")["state"], "done")
    return batches * size


def visit_keys(method: str, value: bytes | None, client: Client) -> int:
    for number in range(KEYS):
        client.request(method, f"/v1/kv/k{number}", value)
    return KEYS


def recorded(operation: str) -> int:
    """Return the count that the manual gives."""
    (count,) = re.findall(rf"(?m)^\| {operation} \| ([\d,]+) \|$", RECORDED.read_text())
    return int(count.replace(",", ""))


def run(*command: str) -> None:
    subprocess.run(command, check=True, capture_output=True, env=environment())
