"""Copies the output of an executor to the supervisor's streams in whole lines, since ``print`` writes in parts.

An *executor* is a process that runs attempts for the supervisor. Several attempts may print at the same time, and their
parts would otherwise mix within one line. An attempt is identified by its fencing token, ``fence``.
"""

from __future__ import annotations

import threading
from contextlib import suppress

from ..._base.clock import now
from ..capture import write_all


class Lines:
    """The unfinished lines of one executor."""

    def __init__(self) -> None:
        #: The time of the first byte and all bytes, by fence and stream.
        self._unfinished: dict[tuple[int, int], tuple[float, bytes]] = {}
        self._has_timer = False

    def write(self, fence: int, stream: int, data: bytes) -> None:
        """Show the lines that these bytes complete."""
        with WRITING:
            since, rest = self._unfinished.pop((fence, stream), (now(), b""))
            # `end` is the position after the last line break, or 0 if the data has none.
            if end := max(data.rfind(b"\n"), data.rfind(b"\r")) + 1:
                _show(stream, rest + data[:end])
                since, rest = now(), b""
            rest += data[end:]
            if len(rest) >= REST_MAX:
                _show(stream, rest)
            elif rest:
                self._unfinished[fence, stream] = since, rest
                self._set_timer()

    def flush(self, fence: int | None = None) -> None:
        """Show the unfinished lines of an attempt, or all."""
        if self._unfinished:
            with WRITING:
                self._show_unfinished([key for key in self._unfinished if fence in (None, key[0])])

    def _show_unfinished(self, keys: list[tuple[int, int]]) -> None:
        for fence, stream in keys:
            _show(stream, self._unfinished.pop((fence, stream))[1])

    def _set_timer(self) -> None:
        """Start a timer for the oldest unfinished line. A write may block, so the pool's timers must not do it."""
        if self._unfinished and not self._has_timer:
            self._has_timer = True
            oldest = min(since for since, _ in self._unfinished.values())
            timer = threading.Timer(oldest + REST_TIME - now(), self._on_timer)
            timer.name, timer.daemon = "tenure-lines", True
            timer.start()

    def _on_timer(self) -> None:
        with WRITING:
            self._show_unfinished([key for key, (since, _) in self._unfinished.items() if since + REST_TIME <= now()])
            self._has_timer = False
            self._set_timer()


def _show(stream: int, data: bytes) -> None:
    with suppress(OSError):  # The terminal is gone, or the disk is full.
        write_all(stream, data)


#: Held during a write to either stream, since both may be one pipe.
WRITING = threading.Lock()

#: Size in bytes and age in seconds at which an unfinished line is shown.
REST_MAX = 64 * 1024
REST_TIME = 1.0
