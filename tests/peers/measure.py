"""The loads, which are the same for each tool."""

import re
import statistics
import subprocess
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import NamedTuple

from checks import expect

Figures = dict[str, float]

VALUE = "v" * 256
CONNECTIONS = 128
COMMAND_SLOTS = 6
WORKER_PROCESSES = 2
CALLERS = 8
STEPS = 3

TASKS = 3000
NODE_TASKS = 10_000
WORKFLOWS = 600
WARM_UP = 100
ROUND_TRIPS = 50

# wrk calls this Lua function at the end of a run. Its latencies are in microseconds.
PERCENTILES = """
function done(summary, latency)
    print(string.format("Percentiles: %f %f", latency:percentile(50), latency:percentile(99)))
end
"""


class Request(NamedTuple):
    method: str
    url: str
    body: str = ""


def seconds(run: Callable[[int], object], count: int) -> float:
    began = time.perf_counter()
    run(count)
    return time.perf_counter() - began


def rate(run: Callable[[int], object], count: int = TASKS) -> Figures:
    """Measure a function that does the given number of operations."""
    run(WARM_UP)
    return {"per_s": count / seconds(run, count)}


def round_trip(run: Callable[[int], object]) -> Figures:
    return {"one_ms": 1000 * statistics.median(seconds(run, 1) for _ in range(ROUND_TRIPS))}


def requests(request: Request, connections: int) -> Figures:
    """Repeat a request on each connection. Return the rate, and the median and 99th percentile of the latency."""
    Path("request.lua").write_text(f"wrk.method, wrk.body = [[{request.method}]], [[{request.body}]]\n{PERCENTILES}")
    command = ["wrk", "-t1", f"-c{connections}", "-d4s", "--script=request.lua", request.url]
    report = subprocess.check_output(command, text=True)
    expect("the errors of wrk", re.findall(r"Non-2xx.*|Socket errors.*", report), [])
    (per_s,) = re.findall(r"Requests/sec: +(\S+)", report)
    ((p50_us, p99_us),) = re.findall(r"Percentiles: (\S+) (\S+)", report)
    return {"per_s": float(per_s), "p50_ms": float(p50_us) / 1000, "p99_ms": float(p99_us) / 1000}


def keys(write: Request, read: Request) -> Figures:
    """Measure the writes and reads of one key.

    The latency under full load mostly reflects the rate, so the writes are also measured one at a time.
    """
    loaded, alone = requests(write, CONNECTIONS), requests(write, 1)
    return {
        "writes_per_s": loaded["per_s"],
        "write_p99_ms": loaded["p99_ms"],
        "one_write_p50_ms": alone["p50_ms"],
        "one_write_p99_ms": alone["p99_ms"],
        "reads_per_s": requests(read, CONNECTIONS)["per_s"],
    }


def lines(command_for: Callable[[int], list[str]]) -> Figures:
    """Measure a program that runs a command for each line of its input. `command_for` gets the number of lines."""
    return rate(lambda count: subprocess.run(command_for(count), input=b"line\n" * count, check=True))


def tasks(echo_all: Callable[[list[int]], list[int]]) -> Figures:
    """Measure a function that passes each number through a task."""

    def run(count: int) -> None:
        numbers = list(range(count))
        expect("the results", echo_all(numbers), numbers)

    return rate(run) | round_trip(run)


def workflows(count_up: Callable[[int], int]) -> Figures:
    """Measure a workflow in which each step adds 1 to a number."""

    def run(start: int) -> None:
        expect("the result", count_up(start), start + STEPS)

    with ThreadPoolExecutor(CALLERS) as callers:
        return rate(lambda count: list(callers.map(run, range(count))), WORKFLOWS) | round_trip(run)
