"""An order as one task with steps. It resumes after any crash, and is refunded unless it reaches its end."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta

import payments
import tenure


@dataclass
class Receipt:
    payment: str
    cents: int


@tenure.task(name="shop.order")
def order(number: str, items: list[str], cents: int) -> str:
    run = tenure.current()
    # The undo task is recorded before the charge, so it knows the payment only by its key.
    receipt = run.step("charge", charge, number, cents, undo=refund.with_args(number, run.key_of("charge")))
    parcels = run.map("pack", pack, items)
    if run.signal("approval", timeout=timedelta(days=3)) != "yes":
        raise tenure.Fatal(f"the order {number} was not approved")
    run.sleep("grace", timedelta(hours=1))  # The customer may still cancel.
    delivery = run.step("ship", ship, number, parcels, undo=recall.with_args(number))
    return f"{delivery}, {receipt.cents} cents paid"


def charge(number: str, cents: int) -> Receipt:
    # This runs again if the worker dies before the receipt is stored. With the same key, the customer pays once.
    payment = payments.charge(number, cents, key=tenure.current().step_key)
    return Receipt(payment, cents)


@tenure.task(name="shop.refund")
def refund(number: str, key: str) -> None:
    payments.refund(number, key=key)


@tenure.task(name="shop.pack")
def pack(item: str) -> str:
    return f"box of {item}"


def ship(number: str, parcels: list[str]) -> str:
    return f"{number} shipped: {', '.join(parcels)}"


@tenure.task(name="shop.recall")
def recall(number: str) -> None:
    print(f"the carrier returns the parcels of {number}, if it has any")
