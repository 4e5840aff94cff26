"""Measures the cost of one more member in a group whose members all watch the whole group."""

import statistics
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator

from client import Streams
from cluster import Tenure
from options import positive

GROUP = "/v1/groups/load"
JOINS = 5
SESSION_TTL_MS = 600_000


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--members", type=positive, default=700, help="size of the group")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Tenure(options.binary) as cluster:
        master = cluster.master()
        session = master.post("/v1/sessions", {"ttl_ms": SESSION_TTL_MS})["session"]
        for index in range(options.members):
            master.post(GROUP, {"session": session, "value": f"member {index}"})
        streams = Streams(cluster.http_ports, f"{GROUP}?watch", options.members)
        streams.expect(options.members, "right")

        costs, delays = [], []
        for _ in range(JOINS):
            streams.events.clear()
            used, began = cluster.processor_seconds(), time.monotonic()
            master.post(GROUP, {"session": session, "value": "new member"})
            streams.expect(options.members, "right")
            delays.append(time.monotonic() - began)
            costs.append(cluster.processor_seconds() - used)
        yield {
            "members": options.members,
            "processor_ms": round(statistics.median(costs) * 1000),
            "until_all_know_ms": round(statistics.median(delays) * 1000),
        }
