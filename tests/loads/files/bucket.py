"""Checks that large outputs outlive their workers in an S3 bucket, and that a failing bucket loses no output."""

import hashlib
import os
import shlex
import subprocess
import sys
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator
from pathlib import Path

from checks import expect, wait_until
from cluster import environment
from large_output import GROWTH_MAX_MIB, peak_mib
from map_job import CHUNK_BYTES, run
from options import positive

from .machines import TRANSFER_TIMEOUT_S, VOTERS, WORKERS, Machines
from .seaweed import Seaweed, seaweed

Figures = dict[str, object]

WITH_KEYS, WITHOUT_KEYS = WORKERS
# Both are files. Without a working store, only the small one gets a copy.
SMALL_BYTES, LARGE_BYTES = 1_000_000, 20_000_000
# A node probes its store, and repeats a refused copy, at least once a minute.
RETRY_TIMEOUT_S = 180
# Prints random bytes, given a seed and a size. SeaweedFS would compress plain text, and unpack 8 MiB for each range of
# it.
NOISE = """
import random, sys
random.seed(sys.argv[1])
for left in range(int(sys.argv[2]), 0, -1 << 20):
    sys.stdout.buffer.write(random.randbytes(min(left, 1 << 20)))
"""


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--mb", type=positive, default=500, help="size of the outputs that outlive their workers")
    parser.add_argument("--weed", default="weed", help="the program of SeaweedFS")
    parser.add_argument("--profile", choices=("lan", "wan"), default="lan", help="timers of the nodes")


def measure(options: Namespace) -> Iterator[Figures]:
    with seaweed(options.weed) as server:
        flags = dict.fromkeys((*VOTERS, WITH_KEYS), server.node_flags)
        with Machines(options.binary, options.profile, flags) as cluster:
            outputs = Outputs(cluster, server)
            yield from outputs.outlive_workers(options.mb * 1_000_000)
            yield {"fault": "away", **outputs.survive(server.stop, server.start)}
            yield {"fault": "wrong keys", **outputs.survive(server.change_keys, server.share_keys)}
            yield outputs.erase()


class Outputs:
    """The outputs of a cluster with a bucket."""

    def __init__(self, cluster: Machines, server: Seaweed) -> None:
        self.cluster, self.server = cluster, server
        # Size and hash, by task.
        self.expected: dict[str, tuple[int, str]] = {}

    def outlive_workers(self, size: int) -> Iterator[Figures]:
        # Small outputs give the sizes to compare with.
        client = min(self.read(self.make(worker, SMALL_BYTES)) for worker in WORKERS)
        before = {"client": client, **self.peaks_mib(*VOTERS, *WORKERS)}
        for worker in WORKERS:
            began = time.monotonic()
            task = self.make(worker, size)
            after = self.peaks_mib(worker)
            self.cluster.lose(worker)
            after["client"] = self.read(task)
            self.wait_until_stored()
            after |= self.peaks_mib(*VOTERS)
            growth = {name: round(after[name] - before[name], 1) for name in after}
            seconds = round(time.monotonic() - began, 1)
            yield {
                "worker_has_keys": worker == WITH_KEYS,
                "equal_bytes": size,
                "seconds": seconds,
                "growth_mib": growth,
            }
            if max(growth.values()) > GROWTH_MAX_MIB:
                raise SystemExit(f"a process has grown by more than {GROWTH_MAX_MIB} MiB")
            self.cluster.rebuild(worker)

    def survive(self, fault: Callable[[], None], repair: Callable[[], None]) -> Figures:
        """Lose the worker of a small output during a fault, and the worker of a large one after the repair."""
        fault()
        small, large = self.make(WITH_KEYS, SMALL_BYTES), self.make(WITHOUT_KEYS, LARGE_BYTES)
        self.read_without(WITH_KEYS, small)
        problems = wait_until("the store is a problem", self.problems, RETRY_TIMEOUT_S)
        repair()
        began = time.monotonic()
        self.wait_until_stored()
        wait_until("the problem has ended", lambda: not self.problems(), RETRY_TIMEOUT_S)
        seconds = round(time.monotonic() - began, 1)
        self.read_without(WITHOUT_KEYS, large)
        return {"problem": problems[0], "recovery_s": seconds}

    def erase(self) -> Figures:
        """Erase all tasks but the first."""
        kept, *erased = self.expected
        self.cluster.call(VOTERS[0], "task", "erase", *erased)
        expect("the tasks in the bucket", self.stored(), {kept})
        self.read(kept)
        return {"erased": len(erased)}

    def make(self, worker: int, size: int) -> str:
        """Run a command that prints so many bytes, and return its task as soon as it is done."""
        script = f"{shlex.join([sys.executable, '-c', NOISE])} {len(self.expected)} {size}"
        expected = run(["sh", "-c", script], Path(os.devnull), [])
        task = self.cluster.submit(worker, script)
        self.cluster.call(VOTERS[0], "task", "wait", task, "--output=json", f"--timeout={TRANSFER_TIMEOUT_S}s")
        self.expected[task] = expected
        return task

    def read(self, task: str) -> float:
        """Check the output of a task, and return the peak memory of the client in MiB."""
        size, digest, peak = 0, hashlib.sha256(), 0.0
        command = self.cluster.command("task", "wait", task)
        with subprocess.Popen(command, bufsize=0, stdout=subprocess.PIPE, env=environment()) as client:
            assert client.stdout
            while chunk := client.stdout.read(CHUNK_BYTES):
                size += len(chunk)
                digest.update(chunk)
                peak = max(peak, peak_mib(client.pid))
        expect(f"the exit code of `tenure task wait {task}`", client.returncode, 0)
        expect(f"size and hash of the output of {task}", (size, digest.hexdigest()), self.expected[task])
        return peak

    def read_without(self, worker: int, task: str) -> None:
        self.cluster.lose(worker)
        self.read(task)
        self.cluster.rebuild(worker)

    def wait_until_stored(self) -> None:
        wait_until("the bucket has all outputs", lambda: self.stored() == set(self.expected), RETRY_TIMEOUT_S)

    def stored(self) -> set[str]:
        """Return the tasks whose outputs are in the bucket. The name of an object ends with its hash."""
        objects = {(size, name.rpartition(".")[2]) for name, size in self.server.objects().items()}
        return {task for task, output in self.expected.items() if output in objects}

    def problems(self) -> list[str]:
        problems = self.cluster.master().get("/v1/problems")["problems"]
        return [problem["message"] for problem in problems if problem["code"] == "store"]

    def peaks_mib(self, *nodes: int) -> dict[str, float]:
        return {self.cluster.names[index]: peak_mib(self.cluster.processes[index].pid) for index in nodes}
