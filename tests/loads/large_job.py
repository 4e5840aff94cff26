"""Times the status of a large job beside a small one, then cancels and removes it. An election is an error."""

import statistics
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator

from client import Client
from job import Job
from map_job import Workers
from options import positive

# One task runs for a day, and the others wait for it.
ENDLESS = ["-j1", "--", "sleep", "1d"]
SMALL = 100


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--tasks", type=positive, default=300_000, help="number of tasks of the large job")
    parser.add_argument("--reads", type=positive, default=1000, help="number of reads of each status")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Workers(options.binary) as cluster:
        small, large = Job(cluster, "small", SMALL, ENDLESS), Job(cluster, "large", options.tasks, ENDLESS)
        small.upload()
        began = time.monotonic()
        large.upload()
        yield {"step": "upload", "seconds": round(time.monotonic() - began, 1), "resident_mib": cluster.resident_mib()}

        master = cluster.master()
        epoch = cluster.epoch(master)
        pairs = [(status_ms(master, small), status_ms(master, large)) for _ in range(options.reads)]
        for tasks, times in zip((SMALL, options.tasks), zip(*pairs, strict=True), strict=True):
            yield {"step": "status", "tasks": tasks, "median_ms": round(statistics.median(times), 3)}

        ends = {"cancel": lambda status: status["cancelled"] == options.tasks, "rm": lambda status: not status}
        for verb, has_ended in ends.items():
            began = time.monotonic()
            large.call(verb)
            large.until(has_ended)
            seconds = round(time.monotonic() - began, 1)
            elections = max(cluster.epoch(Client(port)) for port in cluster.http_ports) - epoch
            yield {"step": verb, "seconds": seconds, "elections": elections}
            if elections:
                raise SystemExit(f"there was an election during `tenure job {verb}`")


def status_ms(client: Client, job: Job) -> float:
    began = time.perf_counter()
    client.get(f"/v1/jobs/{job.name}")
    return (time.perf_counter() - began) * 1000
