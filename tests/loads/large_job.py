"""Times the status of a large job and a small one, then cancels, retries and removes it. An election is an error."""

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
# The quota that clients and a running task may take meanwhile.
SLACK_BYTES = 100_000


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--tasks", type=positive, default=300_000, help="number of tasks of the large job")
    parser.add_argument("--reads", type=positive, default=1000, help="number of reads of each status")
    parser.add_argument("--profile", choices=["lan", "wan"], default="lan", help="the timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Workers(options.binary, options.profile) as cluster:
        small, large = Job(cluster, "small", SMALL, ENDLESS), Job(cluster, "large", options.tasks, ENDLESS)
        small.upload()
        taken_before = taken_bytes(cluster.master())
        began = time.monotonic()
        large.upload()
        yield {"step": "upload", "seconds": round(time.monotonic() - began, 1), "resident_mib": cluster.resident_mib()}

        master = cluster.master()
        epoch = cluster.epoch(master)
        pairs = [(status_ms(master, small), status_ms(master, large)) for _ in range(options.reads)]
        for tasks, times in zip((SMALL, options.tasks), zip(*pairs, strict=True), strict=True):
            yield {"step": "status", "tasks": tasks, "median_ms": round(statistics.median(times), 3)}

        # After the retry, the removal finds all tasks unfinished. The name is free immediately, and the tasks are
        # removed later.
        ends = {
            "cancel": lambda status: status["has_ended"] and status["cancelled"] == options.tasks,
            "retry": lambda status: status["waiting"] + status["running"] == options.tasks,
            "rm --force": lambda status: not status and taken_bytes(master) < taken_before + SLACK_BYTES,
        }
        for verb, has_ended in ends.items():
            began = time.monotonic()
            large.call(*verb.split())
            large.until(has_ended)
            seconds = round(time.monotonic() - began, 1)
            elections = max(cluster.epoch(Client(port)) for port in cluster.http_ports) - epoch
            yield {"step": verb, "seconds": seconds, "elections": elections}
            if elections:
                raise SystemExit(f"there was an election during `tenure job {verb}`")


def taken_bytes(client: Client) -> int:
    return int(client.get("/v1/quota")["taken_bytes"])


def status_ms(client: Client, job: Job) -> float:
    began = time.perf_counter()
    client.get(f"/v1/jobs/{job.name}")
    return (time.perf_counter() - began) * 1000
