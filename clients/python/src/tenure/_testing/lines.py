"""Reads the output of a child process with a time limit."""

from __future__ import annotations

import os
import selectors
import time
from typing import IO


class Lines:
    """The lines of a pipe. No other code may read from that pipe."""

    def __init__(self, pipe: IO[bytes] | None) -> None:
        assert pipe is not None
        self._pipe = pipe
        self._unread = b""

    def next(self, deadline: float) -> bytes:
        """Return the next line. The result is empty at the end of the pipe, and after the monotonic ``deadline``."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._pipe, selectors.EVENT_READ)
            while b"\n" not in self._unread:
                if not selector.select(deadline - time.monotonic()) or not (data := os.read(self._pipe.fileno(), 8192)):
                    return b""
                self._unread += data
        line, _, self._unread = self._unread.partition(b"\n")
        return line + b"\n"
