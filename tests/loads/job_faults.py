"""Compares `tenure job attach` with `xargs`, after two clients, the master, a worker and then all nodes were killed."""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator

from cluster import NODES
from job import Job
from map_job import Workers, run
from options import positive

COMMAND = ["echo", "line"]


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--lines", type=positive, default=100_000, help="number of lines")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Workers(options.binary) as cluster:
        job = Job(cluster, "faults", options.lines, ["--", *COMMAND])
        expected = run(["xargs", "-n1", *COMMAND], job.source, [])
        began = time.monotonic()

        # A small job may outrun a fault, so each one is printed with the progress that it has met.
        client = job.start_client()
        job.until(lambda status: status.get("total", 0) > 0, pause_s=0.001)
        client.kill()
        client.wait()
        yield {"killed": "uploading client", "uploaded": job.until(bool)["total"]}

        faults = {
            "attached client": job.start_client().kill,
            "master": lambda: cluster.crash(cluster.master_index()),
            "worker": lambda: cluster.crash((cluster.master_index() + 1) % NODES),
            "all nodes": cluster.crash_all,
        }
        for step, (name, fault) in enumerate(faults.items(), 1):
            yield {"killed": name, "done": until_done(job, options.lines * step // (len(faults) + 1))}
            fault()

        until_done(job, options.lines)
        if (found := job.call("attach")) != expected:
            raise SystemExit(f"size and hash of the output are {found}, but {expected} with xargs")
        yield {"lines": options.lines, "equal_bytes": found[0], "seconds": round(time.monotonic() - began, 1)}


def until_done(job: Job, count: int) -> int:
    """Wait until the upload has ended and at least so many tasks are done. Return their number."""
    return int(job.until(lambda status: status["is_closed"] and status["done"] >= count)["done"])
