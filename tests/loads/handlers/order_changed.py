"""A later version of the order in `examples/order`: behind patches, it gains `screen` and loses `grace`."""

import importlib
from datetime import timedelta

from journal import tenure

shop = importlib.import_module("order")


def changed(number: str, items: list[str], cents: int) -> str:
    run = tenure.current()
    if run.patched("with-screen"):
        run.step("screen", screen, number)
    receipt = run.step("charge", shop.charge, number, cents, undo=shop.refund.with_args(number, run.key_of("charge")))
    parcels = run.map("pack", shop.pack, items)
    if run.signal("approval") != "yes":
        raise tenure.Fatal(f"the order {number} was not approved")
    if not run.patched("without-grace"):
        run.sleep("grace", timedelta(hours=1))
    delivery = run.step("ship", shop.ship, number, parcels, undo=shop.recall.with_args(number))
    return f"{delivery}, {receipt.cents} cents paid"


def screen(number: str) -> str:
    return f"{number} is no fraud"


order = tenure.task(name="shop.order")(changed)
