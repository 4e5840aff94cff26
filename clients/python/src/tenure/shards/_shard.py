"""One shard that this process holds."""

from __future__ import annotations

import math
import threading
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from .._base.clock import now
from ..errors import Lost
from ..sessions import LOSS_HINT

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._membership import ShardMembership


class Shard:
    """A shard that this process holds. The next holder begins only when it is released or lost.

    Leaving its ``with`` block releases it, and raises :class:`Lost` if it may have been lost meanwhile. A holder that
    has seen the loss is not told again.
    """

    def __init__(self, member: ShardMembership, number: int, fence: int) -> None:
        self._member = member
        #: The number of the shard, counted from zero.
        self.number = number
        #: A number that is greater than that of every earlier holder. A storage system can refuse lower ones.
        self.fence = fence
        self._revoked = threading.Event()
        self._ended = threading.Event()
        self._knows_of_end = False

    def __repr__(self) -> str:
        return f"Shard(number={self.number}, fence={self.fence})"

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is None and not self._knows_of_end and self._member.session._is_own():
                self.check()
        finally:
            self.release()

    @property
    def valid_for(self) -> float:
        """The time in seconds for which the shard is certainly held. Zero, for good, if it may be lost."""
        left = 0.0 if self._ended.is_set() else self._member._valid_for()
        self._knows_of_end = left == 0.0
        return left

    @property
    def is_revoked(self) -> bool:
        """True if the work must stop. Unless the shard is lost, the holder can still save its work under the fence."""
        return self.valid_for == 0.0 or self._revoked.is_set()

    def check(self) -> None:
        """Raise :class:`Lost` if the shard may be lost."""
        if self.valid_for == 0.0:
            raise Lost(f"shard {self.number} may be lost", code="lost", hint=LOSS_HINT)

    def wait_revoked(self, timeout: float | None = None) -> bool:
        """Wait until the shard shall move or is lost. Returns false after ``timeout`` seconds."""
        self._wait(self._revoked, timeout)
        return self.is_revoked

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the shard is lost or released. Returns false after ``timeout`` seconds."""
        self._wait(self._ended, timeout)
        return self.valid_for == 0.0

    def release(self) -> None:
        """Tell the cluster that the work has stopped. A shard that was not revoked comes back with a new fence."""
        self._knows_of_end = True
        self._member._release(self)

    def _wait(self, event: threading.Event, timeout: float | None) -> None:
        for span in spans(self._member._valid_for, timeout):
            if event.wait(span):
                return

    def _end(self) -> None:
        self._ended.set()
        self._revoked.set()


def spans(valid_for: Callable[[], float], timeout: float | None) -> Iterator[float]:
    """Yield times to wait, in seconds, until a lease or the timeout has ended."""
    end = math.inf if timeout is None else now() + timeout
    while (span := min(valid_for(), end - now(), SPAN_MAX)) > 0:
        yield span


#: The longest wait without a look at the lease, in seconds. A wait does not count a suspend of the machine.
SPAN_MAX = 1.0
