"""Long waits, as generators of short steps.

A wait for a task may take hours, and consists of many HTTP requests that each wait briefly at a node. It is written
once, as a generator, for both blocking and ``async`` callers. Such a generator yields ``PENDING`` between two requests.
Blocking code skips these values. A coroutine runs each step in a pooled thread, so a wait neither occupies a thread for
its whole duration nor continues after it is cancelled.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import AsyncIterator, Callable, Generator, Iterator
from concurrent.futures import Executor
from enum import Enum
from itertools import islice
from typing import Any, Final, TypeVar, Union

from ..errors import Unavailable
from .transport import LONG_POLL, Transport

T = TypeVar("T")


class Pending(Enum):
    """The type of a step without a value."""

    PENDING = 0


PENDING: Final = Pending.PENDING

Steps = Iterator[Union[T, Pending]]


def ready(steps: Steps[T]) -> Iterator[T]:
    """Run the steps in this thread, and yield their values."""
    return (value for value in steps if not isinstance(value, Pending))


async def ready_in(pool: Executor, steps: Steps[T]) -> AsyncIterator[T]:
    """Run the steps in the threads of a pool, and yield their values."""
    # `step` is a list with the next value. It is empty at the end, because a future cannot carry `StopIteration`.
    while step := await asyncio.wrap_future(pool.submit(lambda: list(islice(steps, 1)))):
        if not isinstance(step[0], Pending):
            yield step[0]


def end_of(timeout: float | None) -> float:
    """Return the time of the monotonic clock at which a timeout in seconds ends."""
    return math.inf if timeout is None else time.monotonic() + timeout


def poll(
    http: Transport, path: str, is_met: Callable[[Any], object], end: float, *, soon: bool = False
) -> Generator[Pending, None, Any]:
    """Read a document until it meets a condition or the deadline ``end`` has passed, and return it.

    ``end`` is a time of the monotonic clock. At that time, the last document is returned even if it does not meet the
    condition. With ``soon``, the first request waits only for a moment. If the cluster becomes unavailable, requests
    are retried for ``OUTAGE_TIMEOUT`` seconds.
    """
    failing_since: float | None = None
    while True:
        left = max(0.0, end - time.monotonic())
        # `wait` is the time for which the node may hold the request. An outage is tolerated only if this client has
        # reached the cluster before (`has_responded`). So the client's very first request asks for no wait, and
        # establishes that immediately.
        wait = min(left, MOMENT if soon else WAIT) if http.has_responded else 0.0
        target = f"{path}{'&' if '?' in path else '?'}wait={int(wait * 1000)}ms"
        try:
            # Without a master, the node does not respond. The request then times out at most two seconds after the
            # caller's deadline.
            document = http.send("GET", target, wait=wait, timeout=min(30.0, left - wait + 2.0)).json()
        except Unavailable:
            # A restarting node will come back, and the tasks continue without it.
            now = time.monotonic()
            failing_since = failing_since or now
            if not http.has_responded or now - failing_since > OUTAGE_TIMEOUT or now >= end:
                raise
            time.sleep(0.2)
        else:
            failing_since, soon = None, False
            if is_met(document) or time.monotonic() >= end:
                return document
        yield PENDING


#: Time in seconds for which one request waits. It is short, because a program cannot exit until the thread of a
#: cancelled coroutine has finished its request.
WAIT = LONG_POLL

#: The shortest wait in seconds. A node gathers results into larger pages only for a request that waits.
MOMENT = 0.005

#: Time in seconds after which a wait fails if no node responds.
OUTAGE_TIMEOUT = 60.0
