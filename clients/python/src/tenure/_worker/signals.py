"""The signals that ask a worker to end: SIGTERM, SIGINT and SIGHUP.

The first signal *drains* the worker: it takes no new tasks, and lets the running ones finish. A second signal ends the
program. A worker *owns* its process if the process exists only to run it. Otherwise the worker is part of an
application, which may have signal handlers of its own.
"""

from __future__ import annotations

import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from .._fork import process


@contextmanager
def draining(stop: Callable[[], None], *, owns_process: bool) -> Iterator[None]:
    """Let the first signal in the block call ``stop``, and the second one end the program.

    A worker that does not own its process leaves the handlers of the application alone. Only the main thread can handle
    signals, so this does nothing in other threads. SIGHUP never counts as the second signal, because a terminal that
    closes sends it twice.
    """
    defaults = (signal.SIG_DFL, signal.default_int_handler)
    previous_handlers = {
        kind: signal.getsignal(kind) for kind in _ending_signals() if owns_process or signal.getsignal(kind) in defaults
    }

    def drain() -> None:
        # The next SIGTERM or SIGINT ends the program: directly, or through the handler that was installed before.
        for kind, handler in previous_handlers.items():
            if kind in ENDING:
                signal.signal(kind, _die if owns_process or handler == signal.SIG_DFL else handler)
        stop()

    try:
        for kind in previous_handlers:
            _handle(kind, drain)
    except ValueError:  # This is not the main thread. Under eventlet, `threading` cannot tell.
        previous_handlers.clear()
    try:
        yield
    finally:
        for kind, handler in previous_handlers.items():
            # `getsignal` returns None for a handler that was not installed from Python.
            signal.signal(kind, handler or signal.SIG_DFL)


def leave_to_supervisor() -> None:
    """Ignore the signals in an executor. systemd sends them to all processes of a service."""
    for kind in _ending_signals():
        _handle(kind, lambda: None)


def _ending_signals() -> tuple[signal.Signals, ...]:
    """Return the signals that end a worker. Under ``nohup``, SIGHUP stays ignored."""
    hangup = getattr(signal, "SIGHUP", None)
    return (*ENDING, hangup) if hangup and signal.getsignal(hangup) != signal.SIG_IGN else ENDING


def _handle(kind: int, action: Callable[[], None]) -> None:
    """Call ``action`` when this process gets the signal.

    A forked process inherits the handler, but dies of the signal as usual. ``Pool.terminate`` of ``multiprocessing``
    relies on that.
    """
    installing_process = process()
    signal.signal(kind, lambda *_: action() if process() == installing_process else _die(kind))


def _die(kind: int, _frame: object = None) -> None:
    signal.signal(kind, signal.SIG_DFL)
    signal.raise_signal(kind)
    os._exit(128 + kind)  # The first process of a container gets no signal that it does not handle.


ENDING = (signal.SIGTERM, signal.SIGINT)
