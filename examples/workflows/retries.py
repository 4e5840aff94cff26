"""Steps with their own retries and time limit. The order catches their last errors, and continues without them."""

import asyncio

import tenure
from _checks import TIMEOUT
from tenure import testing

TRIES: list[str] = []


@tenure.task
async def order() -> list[str]:
    run, missing = tenure.current(), []
    try:
        await run.with_options(retries=2, backoff=0.05, retry_on=OSError).step_async("mail", send_mail)
    except ConnectionError:
        missing.append("mail")
    try:
        await run.with_options(retries=0, timeout=0.1).step_async("advice", ask_slow_service)
    except TimeoutError:
        missing.append("advice")
    return missing


async def send_mail() -> None:
    TRIES.append(tenure.current().step_key)
    raise ConnectionError("the mail server is down")


async def ask_slow_service() -> None:
    await asyncio.sleep(3600)


if __name__ == "__main__":
    with testing.cluster(order) as client:
        assert client.submit(order, key="order-7", retries=0).result(TIMEOUT) == ["mail", "advice"]
        assert TRIES == ["order-7/mail"] * 3
