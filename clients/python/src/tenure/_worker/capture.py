"""Sends what a function prints or logs to the supervisor, with the fencing token of its attempt.

This runs in each executor process of a worker. Several functions may print there at the same time, and each line
belongs in the log of its own attempt. The *supervisor* is the parent process, which talks to the cluster.

``redirect`` replaces stdout and stderr with a ``_Stream``. Each write looks up the calling attempt in the context
variable ``CURRENT``, and goes over the ``Channel`` to the supervisor, for which the fencing token identifies the
attempt. ``add_logging`` covers the records of ``logging`` that would not reach these streams.

Output of C code and of other programs goes to the pipes of the process, which the supervisor reads, too.
"""

from __future__ import annotations

import io
import logging
import os
import sys
import warnings
from collections.abc import Iterator
from typing import Any, TextIO

from .._attempt.context import CURRENT
from .._fork import process
from .messages import READ_MAX, Channel, Output


def redirect(channel: Channel) -> None:
    """Replace ``sys.stdout`` and ``sys.stderr``. Call this before imported modules store references to them."""
    # A task that forgets to await a step skips it. By default, Python would show that warning only to the first task.
    warnings.filterwarnings("always", r"coroutine 'Step\w+\.\w+_async' was never awaited", RuntimeWarning, append=True)
    for name, descriptor in (("stdout", 1), ("stderr", 2)):
        stream = _text(_Stream(channel, descriptor))
        setattr(sys, name, stream)
        # A module may put its own wrapper around `sys.stdout.buffer`. Without this second reference, our stream would
        # then be garbage collected, which closes the buffer.
        setattr(sys, f"__{name}__", stream)


def add_logging() -> None:
    """Make each record of ``logging`` appear exactly once in the output of its attempt."""
    root = logging.getLogger()
    if not root.handlers:
        root.setLevel(min(root.level, logging.INFO))
    loggers = [logger for logger in root.manager.loggerDict.values() if isinstance(logger, logging.Logger)]
    # Each record propagates up to exactly one of these loggers.
    for topmost in (root, *(logger for logger in loggers if not logger.propagate)):
        topmost.addHandler(_AttemptHandler())


class _AttemptHandler(logging.Handler):
    """Takes the records that no other handler prints."""

    def __init__(self) -> None:
        super().__init__()
        self.setFormatter(logging.Formatter("%(levelname)s %(name)s: %(message)s"))

    def emit(self, record: logging.LogRecord) -> None:
        others = [handler for handler in _handlers_of(record) if not isinstance(handler, _AttemptHandler)]
        if any(_writes_to_captured_stream(handler) and record.levelno >= handler.level for handler in others):
            return
        try:
            line = self.format(record)
        except (TypeError, ValueError):  # The arguments do not fit the message.
            self.handleError(record)
            return
        # Without other handlers, write to stderr, which reaches both the attempt's log and the worker's own output. If
        # the application has handlers of its own, such as a file, add the record only to the attempt's log.
        if not others:
            sys.stderr.write(f"{line}\n")
        elif attempt := CURRENT.get(None):
            attempt.log(line)


def _handlers_of(record: logging.LogRecord) -> Iterator[logging.Handler]:
    logger: logging.Logger | None = logging.getLogger(record.name)
    while logger is not None:
        yield from logger.handlers
        logger = logger.parent if logger.propagate else None


def _writes_to_captured_stream(handler: logging.Handler) -> bool:
    return isinstance(getattr(getattr(handler, "stream", None), "buffer", None), _Stream)


class _Stream(io.RawIOBase):
    """Standard output or standard error."""

    def __init__(self, channel: Channel, descriptor: int) -> None:
        self._channel = channel
        self._descriptor = descriptor
        # The identity of this process, by which `write` notices a fork.
        self._process = process()
        self.name = "<stdout>" if descriptor == 1 else "<stderr>"

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._descriptor

    def write(self, data: Any) -> int:
        whole, attempt = bytes(data), CURRENT.get(None)
        for first in range(0, len(whole), READ_MAX):
            part = whole[first : first + READ_MAX]
            # A forked process must not use the channel of its parent, so it writes to the pipe.
            if process() == self._process:
                fence = attempt.fence if attempt else 0  # Zero marks output that belongs to no known attempt.
                self._channel.send(Output(fence, part, self._descriptor))
            else:
                write_all(self._descriptor, part)
        return len(whole)


def write_all(descriptor: int, data: bytes) -> None:
    """Write all of these bytes."""
    while data:
        data = data[os.write(descriptor, data) :]


def _text(stream: Any) -> TextIO:
    return io.TextIOWrapper(stream, encoding="utf-8", errors="backslashreplace", write_through=True)
