"""Counts the instructions of one node for a task, a write and a read, and compares them with the recorded ones."""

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
from cluster import Tenure, environment, spawn

RECORDED = Path(__file__).parents[2] / "docs/reference/performance.md"
BATCH = 200
KEYS = 1000
# 255 bytes, and JSON for the client that reads them.
VALUE = b'"' + b"x" * 253 + b'"'


class CountedNode(Tenure):
    """One node under callgrind. That is about fifty times slower, so it has long timers."""

    size = 1
    dumps = 0

    def start(self, index: int, stack: ExitStack) -> subprocess.Popen[bytes]:
        callgrind = ["valgrind", "--tool=callgrind", f"--callgrind-out-file={self.folder}/dump"]
        node = [str(self.binary), *self.arguments(index, self.folder / "data"), "--profile=wan", f"--slots={BATCH}"]
        return spawn(callgrind + node, self.folder / "node.log", stack)

    def wait_for_newest_version(self) -> None:
        run(str(self.binary), "status", "--exit-when-ready", f"--node={HOST}:{self.http_ports[0]}")

    def instructions(self) -> int:
        """Return the instructions of all threads since the last call."""
        run("callgrind_control", "--dump", str(self.processes[0].pid))
        self.dumps += 1
        (total,) = re.findall(r"(?m)^totals: (\d+)", (self.folder / f"dump.{self.dumps}").read_text())
        return int(total)


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--max-ratio", type=float, default=1.05, help="most that a count may be of the recorded one")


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
    with CountedNode(options.binary) as node:
        node.wait_for_newest_version()
        run_tasks(2, BATCH, node.master())
        node.instructions()
        for name, load in loads.items():
            operations = load(Client(node.http_ports[0]))
            each = node.instructions() // operations
            ratio = each / recorded(name)
            yield {"operation": name, "instructions": each, "ratio_to_recorded": round(ratio, 3)}
            if ratio > options.max_ratio:
                dearer.append(name)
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
