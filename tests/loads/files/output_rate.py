"""Compares the rate of a job whose commands print 4 kB with the rate of a binary that makes no copies, in turns."""

import statistics
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from pathlib import Path

from checks import expect
from job import Job
from map_job import Workers
from options import positive

from .copies import has_copies

JOB = "rate"
COMMAND = ["printf", "%4000s"]
WARM_UP_LINES = 100


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--before", type=Path, required=True, help="the other binary, built with the same profile")
    parser.add_argument("--lines", type=positive, default=3000, help="number of commands in a round")
    parser.add_argument("--rounds", type=positive, default=5, help="number of rounds, each with new clusters")
    parser.add_argument("--min-ratio", type=float, default=0.7, help="lowest median of the ratios of the rates")
    parser.add_argument("--profile", choices=("lan", "wan"), default="lan", help="timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    if not options.before.is_file():
        raise SystemExit(f"`{options.before}` is not a file")
    ratios = []
    for number in range(1, options.rounds + 1):
        with Workers(options.before.resolve(), options.profile) as cluster:
            before = commands_per_s(cluster, options.lines)
        with Workers(options.binary, options.profile) as cluster:
            rate = commands_per_s(cluster, options.lines)
            yield {"round": number, "before_per_s": round(before), "per_s": round(rate)}
            expect("the outputs have copies when the job ends", has_copies(cluster.http_ports[0], JOB), True)
        ratios.append(rate / before)
    ratio = statistics.median(ratios)
    yield {"round": "median", "ratio": round(ratio, 2)}
    if ratio < options.min_ratio:
        raise SystemExit(f"the ratio of the rates is below {options.min_ratio}")


def commands_per_s(cluster: Workers, lines: int) -> float:
    # The first job also waits for the start of the cluster, which would bring the rates closer together.
    seconds_of_job(cluster, "warm-up", WARM_UP_LINES)
    return lines / seconds_of_job(cluster, JOB, lines)


def seconds_of_job(cluster: Workers, name: str, lines: int) -> float:
    job = Job(cluster, name, lines, ["--", *COMMAND])
    began = time.monotonic()
    job.upload()
    expect("the lines that are done", job.until(lambda status: status["has_ended"])["done"], lines)
    return time.monotonic() - began
