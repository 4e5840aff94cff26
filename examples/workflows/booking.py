"""A trip that books the hotel that answers first. If it is rejected, its undo task cancels the booking by its id."""

import asyncio
import queue

import tenure
from _checks import TIMEOUT, asleep_at
from tenure import testing

CANCELLED: "queue.Queue[str]" = queue.Queue()


@tenure.task
async def trip() -> str:
    run = tenure.current()
    offers = [asyncio.create_task(run.step_async(hotel, ask, hotel)) for hotel in ("Grand", "Station")]
    hotel = await next(iter(asyncio.as_completed(offers)))
    for offer in offers:
        offer.cancel()
    booking: str = await run.step_async("book", book, hotel, undo=cancel.with_args(run.key_of("book")))
    if not await run.signal_async("approval"):
        raise tenure.Fatal("not approved")
    return booking


async def ask(hotel: str) -> str:
    if hotel == "Grand":
        await asyncio.sleep(3600)
    return hotel


def book(hotel: str) -> str:
    return f"{hotel}-4711"


@tenure.task
def cancel(key: str) -> None:
    # A step that was interrupted has no value, but may have booked. The hotel then finds the booking by its key.
    CANCELLED.put(tenure.current().undone_value(default=key))


if __name__ == "__main__":
    with testing.cluster(trip, cancel) as client:
        approved, rejected = client.submit(trip), client.submit(trip)
        asleep_at(approved, "approval")
        approved.signal("approval", True)
        assert approved.result(TIMEOUT) == "Station-4711"

        rejected.signal("approval", False)
        assert CANCELLED.get(timeout=TIMEOUT) == "Station-4711"
