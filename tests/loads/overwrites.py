"""Samples the memory of the nodes while values of 1 MB are overwritten without a pause, beside a large state."""

import itertools
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from client import Client
from cluster import Tenure
from options import positive

MEGABYTE = 1_000_000
KEYS_PER_KEPT_MB = 100
WRITERS = 4
KEYS_PER_WRITER = 5
SAMPLES = 4


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--kept-mb", type=positive, default=300, help="size of the data that does not change")
    parser.add_argument("--seconds", type=positive, default=60, help="time of writing")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Tenure(options.binary) as cluster, ThreadPoolExecutor(WRITERS) as pool:
        master = cluster.master()
        for megabyte in range(options.kept_mb):
            keys = [f"kept/{megabyte}/{index}" for index in range(KEYS_PER_KEPT_MB)]
            master.put_all(keys, "x" * (MEGABYTE // KEYS_PER_KEPT_MB))
        yield {"kept_mb": options.kept_mb, "resident_mib": cluster.resident_mib()}
        for _ in range(SAMPLES):
            clients = [cluster.master() for _ in range(WRITERS)]
            began = time.monotonic()
            written_mb = sum(pool.map(partial(overwrite, began + options.seconds / SAMPLES), clients, range(WRITERS)))
            rate = written_mb / (time.monotonic() - began)
            status = cluster.master().get("/v1/status")
            yield {
                "written_mb_per_s": round(rate),
                "resident_mib": cluster.resident_mib(),
                "entries_after_snapshot": status["commit"] - status["snapshot"],
            }


def overwrite(until: float, client: Client, writer: int) -> int:
    """Write until this moment, and return the number of megabytes."""
    value, keys, written = b"x" * MEGABYTE, itertools.cycle(range(KEYS_PER_WRITER)), 0
    while time.monotonic() < until:
        client.put(f"/v1/kv/changing/{writer}/{next(keys)}", value)
        written += 1
    return written
