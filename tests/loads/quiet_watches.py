"""Counts the changes of a quiet prefix that watches get as events, and not as `resync`, while other keys are busy."""

import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator

from client import Streams
from cluster import Tenure
from options import positive

WATCHES = 10
QUIET_KEYS = 1_000
BUSY_KEYS = 50_000
KEYS_PER_TRANSACTION = 100
QUIET_PERIOD_S = 3


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--rate", type=positive, default=10_000, help="changes of other keys per second")
    parser.add_argument(
        "--changes", type=positive, default=6, help=f"changes of the quiet prefix, one every {QUIET_PERIOD_S} s"
    )


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Tenure(options.binary) as cluster:
        master = cluster.master()
        for first in range(0, QUIET_KEYS, KEYS_PER_TRANSACTION):
            master.put_all(batch("quiet/", first), "x")
        streams = Streams(cluster.http_ports, "/v1/kv?watch&snapshot&prefix=quiet/", WATCHES)
        streams.expect(WATCHES, "snapshot")
        streams.events.clear()

        began, busy_changes = time.monotonic(), 0
        for change in range(1, options.changes + 1):
            while time.monotonic() < began + change * QUIET_PERIOD_S:
                master.put_all(batch("busy/", busy_changes % BUSY_KEYS), "x")
                busy_changes += KEYS_PER_TRANSACTION
                streams.read_until(began + busy_changes / options.rate)
            master.put("/v1/kv/quiet/000001", str(change).encode())
        rate = busy_changes / (time.monotonic() - began)
        streams.expect(WATCHES * options.changes, "put", "resync")
        yield {
            "other_changes_per_s": round(rate),
            "expected_events": WATCHES * options.changes,
            "events": streams.events["put"],
            "resyncs": streams.events["resync"],
        }


def batch(prefix: str, first: int) -> list[str]:
    return [f"{prefix}{index:06}" for index in range(first, first + KEYS_PER_TRANSACTION)]
