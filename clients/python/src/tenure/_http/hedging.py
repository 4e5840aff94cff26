"""Hedged requests, which go to further nodes while the first node has not responded yet.

Suppose that a client suddenly reaches only the last of three nodes. If it asked one node after the other, the two
silent nodes would use up nearly all of its lease.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Sequence
from queue import Empty, SimpleQueue
from typing import TypeVar

T = TypeVar("T")


def hedged(ask: Callable[[str], T], nodes: Sequence[str], spread: float) -> Iterator[tuple[str, T | Exception]]:
    """Call ``ask`` for each node in its own thread, and yield each node with its result or error when its call ends.

    The calls begin in order, evenly spread over ``spread`` seconds, or earlier if a call has ended. No further call
    begins once the caller has stopped iterating.
    """
    outcomes: SimpleQueue[tuple[str, T | Exception]] = SimpleQueue()

    def call(node: str) -> None:
        try:
            outcomes.put((node, ask(node)))
        except Exception as error:
            outcomes.put((node, error))

    running = 0
    for node in nodes:
        try:
            threading.Thread(target=call, args=(node,), name="tenure-hedge", daemon=True).start()
        except RuntimeError:  # The interpreter is shutting down, or the process may have no more threads.
            call(node)
        try:
            outcome = outcomes.get(timeout=max(0.0, spread) / len(nodes))
        except Empty:
            running += 1
        else:
            yield outcome
    for _ in range(running):
        yield outcomes.get()
