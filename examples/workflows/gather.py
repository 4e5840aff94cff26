"""Two steps and a child that run side by side."""

import asyncio
import threading

import tenure
from _checks import TIMEOUT
from tenure import testing

# Each of the three continues only when the other two run as well.
TOGETHER = threading.Barrier(3, timeout=TIMEOUT)


@tenure.task
async def order(item: str) -> str:
    run = tenure.current()
    mail, invoice, box = await asyncio.gather(
        run.step_async("mail", send, "mail"),
        run.step_async("invoice", send, "invoice"),
        run.call_async("pack", pack.with_args(item)),
    )
    return f"{mail}, {invoice}, {box}"


def send(letter: str) -> str:
    TOGETHER.wait()
    tenure.current().add("letters")
    return f"{letter} sent"


@tenure.task
def pack(item: str) -> str:
    TOGETHER.wait()
    return f"box of {item}"


if __name__ == "__main__":
    with testing.cluster(order, pack, slots=2) as client:
        assert client.submit(order, "tea").result(TIMEOUT) == "mail sent, invoice sent, box of tea"
        assert client.counter("letters").value == 2
