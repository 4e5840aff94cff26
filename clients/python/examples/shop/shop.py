"""A web service that hands CPU-bound work to workers. ``check.py`` runs it, and kills processes meanwhile.

tenure worker shop.py
gunicorn --preload --workers 2 --threads 4 shop:application
curl 'localhost:8000/receipts?order=7'
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable
from dataclasses import asdict, dataclass
from typing import Any
from urllib.parse import parse_qs

import tenure

# With `--preload`, gunicorn forks its processes after this line.
client = tenure.Client()


@dataclass(frozen=True)
class Receipt:
    order: int
    checksum: int


@tenure.task
def receipt(order: int, *, rounds: int = 300_000) -> Receipt:
    """Compute in Python, which uses one core in each process."""
    checksum = order
    for _ in range(rounds):
        checksum = (checksum * 1_103_515_245 + 12_345) % 2**31
    tenure.current().add("receipts")  # This counts once, together with the result.
    return Receipt(order, checksum)


@tenure.task
def report() -> None:
    """Publish the number of receipts. The lock keeps an older number from replacing a newer one."""
    with client.lock("report", wait=30):
        client.kv.put("report", str(client.counter("receipts").value))


def add_schedule() -> None:
    client.schedule("report", report, every=1, priority=1)


def application(request: dict[str, Any], respond: Callable[[str, list[tuple[str, str]]], object]) -> Iterable[bytes]:
    order = parse_qs(request["QUERY_STRING"]).get("order", [""])[0]
    if not order.isdecimal():
        respond("400 Bad Request", [("Content-Type", "text/plain")])
        return [b"`order` must be a number\n"]
    # A repeated request gets the result of the first one.
    made = client.submit(receipt, int(order), key=f"receipt/{order}").result(timeout=100)
    respond("200 OK", [("Content-Type", "application/json")])
    return [json.dumps(asdict(made)).encode()]
