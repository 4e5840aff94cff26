"""Sends one large output through a node that does not have it, and measures how much each process grows."""

import hashlib
import json
import os
import re
import subprocess
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from pathlib import Path

from client import HOST
from cluster import Tenure, environment
from map_job import CHUNK_BYTES, run
from options import positive

GROWTH_MAX_MIB = 64


class OneWorker(Tenure):
    def arguments(self, index: int, data: Path) -> list[str]:
        return [*super().arguments(index, data), *(["--allow-exec"] if index == 0 else [])]


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--mb", type=positive, default=500, help="size of the output")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with OneWorker(options.binary) as cluster:
        # A small output gives the sizes to compare with. It exceeds a pipe, so its client can be measured.
        before, _ = transfer(cluster, 4 * CHUNK_BYTES)
        after, seconds = transfer(cluster, options.mb * 1_000_000)
    growth = {name: round(after[name] - before[name], 1) for name in after}
    yield {"equal_bytes": options.mb * 1_000_000, "seconds": round(seconds, 1), "growth_mib": growth}
    if max(growth.values()) > GROWTH_MAX_MIB:
        raise SystemExit(f"a process has grown by more than {GROWTH_MAX_MIB} MiB")


def transfer(cluster: OneWorker, size: int) -> tuple[dict[str, float], float]:
    """Run a command that prints so many bytes. Return the peak memory of each process, and the seconds."""
    command = ["sh", "-c", f"seq inf | head -c {size}"]
    _, expected = run(command, Path(os.devnull), [])
    submit = [str(cluster.binary), f"--node={HOST}:{cluster.http_ports[1]}", "submit", "exec", "--queue", "--wait"]
    payload = json.dumps({"command": command})
    digest, peaks, began = hashlib.sha256(), {"client": 0.0}, time.monotonic()
    with subprocess.Popen([*submit, payload], bufsize=0, stdout=subprocess.PIPE, env=environment()) as client:
        assert client.stdout
        while chunk := client.stdout.read(CHUNK_BYTES):
            digest.update(chunk)
            peaks["client"] = max(peaks["client"], peak_mib(client.pid))
    if client.returncode or digest.hexdigest() != expected:
        raise SystemExit(f"the output of {size} bytes has not arrived whole; the exit code is {client.returncode}")
    for name, process in zip(("worker", "asked node", "third node"), cluster.processes, strict=True):
        peaks[name] = peak_mib(process.pid)
    return peaks, time.monotonic() - began


def peak_mib(pid: int) -> float:
    """Return the greatest resident memory that a process has had, or 0 if it has ended."""
    found = re.search(r"VmHWM:\s*(\d+) kB", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) / 1024 if found else 0
