"""A socket with a time limit that distinguishes a slow network from a frozen node.

A large upload over a slow connection may take minutes, whereas a frozen node should be given up after seconds. So the
limit counts from the last progress, which is a byte that arrives at either end. A proxy or a tunnel may accept a large
request immediately, and forward it slowly. For such a request, a sign of life on another connection counts, too. The
``tenure`` command follows the same rules.

A ``Line`` serves one exchange of a request and its response, and counts all times from the start of that exchange.
``_time_left`` computes the deadline, which is ``limit`` plus the time ``gained`` by progress. With a limit of 5 s and a
large upload whose last byte moved after 40 s, the deadline is at 45 s. ``_call_with_limit`` waits in short intervals.
Between them, ``_check_progress`` looks for three reasons to move the deadline:

1. The kernel's send queue has changed, so bytes are still leaving.
2. A proxy may still be forwarding the request, and the node responds to a probe on another connection.
3. The request has been sent, and the node shows that it reaches the master, so a commit is probably just slow.
"""

from __future__ import annotations

import socket
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from typing import TypeVar

if sys.platform == "linux":
    import fcntl
    import termios

A = TypeVar("A")
R = TypeVar("R")


class Line:
    """A socket whose calls fail after ``limit`` seconds without progress.

    ``is_alive(timeout)`` probes the node on another connection. ``has_master(timeout)`` checks in the same way that the
    node reaches the master. Such a node is probably just waiting for a slow commit. So the limit restarts after each
    successful check, up to a total of ``longest`` seconds. That requires that the request has left the send queue,
    because a check on another connection says nothing about a connection that a NAT has dropped.
    """

    def __init__(
        self,
        connection: socket.socket,
        limit: float,
        is_alive: Callable[[float], bool],
        has_master: Callable[[float], bool] | None = None,
        longest: float = 0.0,
    ) -> None:
        self._has_master, self._longest = has_master, longest
        #: The deadline after the last contact with the master, in seconds since the start of the exchange.
        self._extended_to = 0.0
        self._connection = connection
        self._limit = limit
        self._is_alive = is_alive
        self._begin = time.monotonic()
        #: The numbers of bytes to send, and of bytes received.
        self._to_send = self._received = 0
        #: The bytes in the kernel's send queue at the last check.
        self._send_queue_bytes: int | None = None
        #: The times of the last byte and of the last sign of life, in seconds since the start of the exchange.
        self._progress_at = self._alive_at = 0.0

    @property
    def gained(self) -> float:
        """The time in seconds for which the transfer has made progress. It does not count towards any timeout.

        Each ``RATE_MIN`` bytes earn at most one second, so a trickle cannot extend the limit forever.
        """
        # This is the time of the last progress, capped by what the transferred bytes have earned.
        return min(max(self._progress_at, self._alive_at), (self._to_send + self._received) // RATE_MIN)

    def sendall(self, data: bytes) -> None:
        self._to_send += len(data)
        rest = memoryview(data)
        del data  # Error trackers show local variables, and the HTTP headers may contain the token.
        while rest:
            rest = rest[self._call_with_limit(self._connection.send, rest[:WRITE_MAX]) :]

    def recv(self, size: int) -> bytes:
        data = self._call_with_limit(self._connection.recv, size)
        self._received += len(data)
        return data

    def _call_with_limit(self, function: Callable[[A], R], argument: A) -> R:
        # Even if no time is left, one short call is made. It finds a response that has arrived while this thread was
        # not running.
        while True:
            left = self._time_left()
            timeout = max(0.001, round(min(left, self._limit / CHECKS_PER_LIMIT, CHECK_INTERVAL_MAX), 3))
            if timeout != self._connection.gettimeout():  # A change is a system call.
                self._connection.settimeout(timeout)
            try:
                result = function(argument)
            except socket.timeout as error:
                if left <= 0 or error.errno:  # An error number means that the kernel has dropped the connection.
                    raise
                self._check_progress()
            else:
                self._progress_at = self._elapsed()
                return result

    def _check_progress(self) -> None:
        """Check for progress that the socket calls do not show: a shrinking send queue, or a sign of life."""
        before, self._send_queue_bytes = self._send_queue_bytes, _unacknowledged(self._connection)
        if before not in (None, self._send_queue_bytes):
            self._progress_at = self._elapsed()

        # A proxy may still be forwarding the request, until the slowest proxy would have finished a request of this
        # size, but only for a limited time after the last progress. In that case, probe the node once a quarter of the
        # limit has passed.
        left = self._time_left()
        buffered_until = min(self._to_send // BUFFERED_RATE_MIN, self._progress_at + BUFFERED_MAX)
        may_be_buffered = self._elapsed() < buffered_until
        if may_be_buffered and 0 < left <= 0.75 * self._limit and self._is_alive(left):
            self._alive_at = self._elapsed()

        # After half of the limit, a node that reaches the master gets more time, unless the deadline is already at
        # `longest`, apart from rounding errors. After one failed check, the node is not asked again.
        left = self._time_left()
        is_check_due = 0 < left <= self._limit / 2 and self._elapsed() + left < self._longest - 0.001
        if self._has_master and is_check_due and not self._send_queue_bytes:
            if self._has_master(left):
                self._extended_to = min(self._elapsed() + self._limit, self._longest)
            else:
                self._has_master = None

    def _elapsed(self) -> float:
        return time.monotonic() - self._begin

    def _time_left(self) -> float:
        return max(self._limit + self.gained, self._extended_to) - self._elapsed()


def _unacknowledged(connection: socket.socket) -> int:
    """Return the bytes in the send queue, if they are known. The kernel accepts megabytes before it sends them."""
    if sys.platform == "linux":
        with suppress(OSError):
            return int.from_bytes(fcntl.ioctl(connection, termios.TIOCOUTQ, bytes(4)), sys.byteorder)
    return 0


#: The slowest transfer that counts as progress, in bytes per second. Many transfers may share the bandwidth.
RATE_MIN = 1024

#: The slowest rate at which a proxy forwards a request, in bytes per second, and the longest time in seconds for which
#: it buffers one.
BUFFERED_RATE_MIN = 8 * 1024
BUFFERED_MAX = 60.0

#: Number of progress checks within a time limit, and the longest time between two in seconds.
CHECKS_PER_LIMIT = 8
CHECK_INTERVAL_MAX = 1.0

#: Size of one write in bytes. With TLS, a write returns only when it is complete.
WRITE_MAX = 64 * 1024
