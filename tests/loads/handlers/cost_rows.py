"""The workflows of the load `workflow-costs`. Each takes its number of rounds."""

import asyncio

from journal import tenure

NAP_S = 0.01
MAP_WIDTH = 5
WINDOW_WIDTH = 8
# The length of a model's answer, and of a tool's result.
ANSWER_BYTES = 2000
RESULT_BYTES = 1000


def echo(value: object) -> object:
    return value


def text(number: int, size: int) -> str:
    return str(number).ljust(size, ".")


def steps(rounds: int) -> int:
    return len([tenure.current().step(f"step-{number}", echo, number) for number in range(rounds)])


def one_map(rounds: int) -> int:
    return len(tenure.current().map("all", child, range(rounds)))


async def gather(rounds: int) -> int:
    calls = (tenure.current().call_async(f"child-{number}", child.with_args(number)) for number in range(rounds))
    return len(await asyncio.gather(*calls))


async def window(rounds: int) -> int:
    """Keep a fixed number of children running."""
    run, semaphore = tenure.current(), asyncio.Semaphore(WINDOW_WIDTH)

    async def call(number: int) -> None:
        async with semaphore:
            await run.call_async(f"child-{number}", child.with_args(number))

    return len(await asyncio.gather(*map(call, range(rounds))))


def restarts(rounds: int) -> int:
    run = tenure.current()
    run.step("step", echo, run.restarts)
    run.sleep("nap", NAP_S)
    if run.restarts + 1 < rounds:
        run.restart(rounds)
    return int(run.restarts + 1)


def sleeps(rounds: int) -> int:
    run = tenure.current()
    for number in range(rounds):
        run.step(f"step-{number}", echo, number)
        run.sleep(f"nap-{number}", NAP_S)
    return rounds


def calls(rounds: int) -> int:
    return len([tenure.current().call(f"child-{number}", child.with_args(number)) for number in range(rounds)])


def agent(rounds: int) -> int:
    """Wait for a message, ask a model, run a tool as a child, and ask the model again."""
    run = tenure.current()
    for turn in range(rounds):
        run.signal(f"message-{turn}", of="message")
        run.step(f"plan-{turn}", text, turn, ANSWER_BYTES)
        run.call(f"tool-{turn}", child.with_args(text(turn, RESULT_BYTES)))
        run.step(f"answer-{turn}", text, turn, ANSWER_BYTES)
    return rounds


def maps(rounds: int) -> int:
    return len([tenure.current().map(f"map-{number}", child, range(MAP_WIDTH)) for number in range(rounds)])


child = tenure.task(name="echo")(echo)
TASKS = [
    tenure.task(name=function.__name__.replace("_", "-"))(function)
    for function in (
        steps,
        one_map,
        gather,
        window,
        restarts,
        sleeps,
        calls,
        agent,
        maps,
    )
]
