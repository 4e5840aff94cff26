"""Measures the package with three nodes on this machine, and prints the medians of five rounds.

Usage: ``TENURE_BINARY=… python speed.py``, with the package installed.
"""

from __future__ import annotations

import statistics
import time
from collections.abc import Callable, Sequence

import tenure.testing


@tenure.task
def empty(number: int) -> int:
    return number


@tenure.task
def compute(number: int) -> int:
    return sum(step % 7 for step in range(2_000_000)) + number


def seconds(function: Callable[[int], int], inputs: Sequence[int], *, rounds: int = 5) -> float:
    """Return the median time of a ``map``."""
    times = []
    with tenure.Executor() as executor:
        for _ in range(rounds):
            begin = time.perf_counter()
            list(executor.map(function, inputs))
            times.append(time.perf_counter() - begin)
    return statistics.median(times)


def main() -> None:
    with tenure.testing.cluster(empty, nodes=3, processes=2, slots=128):
        print(f"empty tasks per second: {3000 / seconds(empty, range(3000)):.0f}")
        print(f"one task, there and back: {1000 * seconds(empty, [1], rounds=200):.1f} ms")
    times = []
    for processes in (1, 2):
        with tenure.testing.cluster(compute, nodes=3, processes=processes):
            times.append(seconds(compute, range(20)))
    print(f"two processes compute {times[0] / times[1]:.2f} times as fast as one")


if __name__ == "__main__":
    main()
