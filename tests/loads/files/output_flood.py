"""Floods the voters with copies of outputs, while other processes slow the disk down. An election is an error."""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator

from busy_machine import FILE_MIB, newest_epoch, overload
from checks import expect, wait_until
from client import Client
from job import Job
from options import positive

from .copies import has_copies
from .machines import TRANSFER_TIMEOUT_S, Machines


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--lines", type=positive, default=500, help="number of outputs")
    parser.add_argument("--output-kb", type=positive, default=4000, help="size of each of them, at most 16 MiB")
    parser.add_argument("--syncers", type=int, default=3, help=f"processes that write and sync {FILE_MIB} MiB")
    parser.add_argument("--spinners", type=int, default=0, help="busy processes for each processor")
    parser.add_argument("--profile", choices=("lan", "wan"), default="lan", help="timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Machines(options.binary, options.profile) as cluster, overload(cluster.folder, options):
        job = Job(cluster, "flood", options.lines, ["--", "sh", "-c", f'yes "$0" | head -c {options.output_kb}kB'])
        port, epoch, began = cluster.http_ports[0], newest_epoch(cluster), time.monotonic()
        job.upload()
        expect("the lines that are done", job.until(lambda status: status["has_ended"])["done"], options.lines)
        wait_until("all outputs have copies", lambda: has_copies(port, job.name), TRANSFER_TIMEOUT_S)
        seconds = round(time.monotonic() - began, 1)
        # An election may still be in progress.
        cluster.wait_until_writable(Client(port))
        elections = newest_epoch(cluster) - epoch
        yield {"mb": options.lines * options.output_kb / 1000, "seconds": seconds, "elections": elections}
        expect("the number of elections", elections, 0)
