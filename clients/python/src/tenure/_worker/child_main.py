"""The program of a child process."""

from __future__ import annotations

import faulthandler
import os
import selectors
import signal
import socket
import sys
import threading
import traceback
from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from .._clock import now
from .._fork import process
from ..attempts import CURRENT, Stopped
from ..tasks import TaskFunction
from . import capture, modules
from .messages import Broken, Channel, Done, Failed, Interrupt, Lease, Memory, Message, Setup
from .runner import Runner


def main(descriptor: int) -> None:
    """Import the modules of the worker, and run their functions."""
    os.set_inheritable(descriptor, False)
    channel = Channel(socket.socket(fileno=descriptor))
    _ignore_requests_to_end()
    capture.redirect(channel)
    while (first := channel.receive()) == []:
        pass
    if first is None:
        return
    setup, *orders = first
    assert isinstance(setup, Setup)
    if setup.is_alone:
        faulthandler.enable()  # Other functions would go on while it writes.
    sys.path[:], sys.argv[:] = setup.path, setup.argv
    try:
        functions = modules.load(setup.modules, setup.kinds)
    except modules.Unusable as error:
        channel.send(Broken(str(error)))
    except BaseException:
        channel.send(Broken(traceback.format_exc()))
    else:
        _ProcessRunner(channel, functions, orders, setup).run()


class _ProcessRunner(Runner):
    """A runner that has its process to itself, so that it can interrupt functions and end them."""

    def __init__(
        self,
        channel: Channel,
        functions: Mapping[str, TaskFunction[Any, Any]],
        orders: list[Message],
        setup: Setup,
    ) -> None:
        super().__init__(channel, functions, setup.async_max)
        #: The messages that have come with the setup.
        self._orders = orders
        self._measures_memory = setup.measures_memory
        self._lease = float("inf")
        self._selector = selectors.DefaultSelector()
        self._selector.register(channel.socket, selectors.EVENT_READ)

    def prepared(self) -> None:
        capture.add_logging()
        if signal.getsignal(signal.SIGUSR1) == signal.SIG_DFL:
            signal.signal(signal.SIGUSR1, self._on_interrupt)

    def receive(self) -> list[Message] | None:
        if self._orders:
            orders, self._orders = self._orders, []
            return orders
        # A supervisor that is frozen ends no function, and other workers begin when the lease has ended.
        while self.jobs and not self._selector.select(min(LOOK, self._limit() - now())):
            # A function may have kept the interpreter lock since that wait, and the lease may have been renewed.
            if now() >= self._limit() and not self._selector.select(0):
                _end_group()
        messages = super().receive()
        if messages is None:
            _end_group()
        return messages

    def _limit(self) -> float:
        """Return the end of the lease, and after it the time by which the next function must have ended."""
        if now() < self._lease:
            return self._lease
        return self._lease + min((job.start.survives for job in self.jobs.copy().values()), default=float("inf"))

    def handle(self, message: Message) -> None:
        if isinstance(message, Lease):
            self._lease = message.until
        if isinstance(message, Interrupt):
            self._interrupt(message.fence)
        super().handle(message)

    def end(self, outcome: Done | Failed) -> None:
        self.channel.send(*([Memory(_resident_memory())] if self._measures_memory else []), outcome)

    def _interrupt(self, fence: int) -> None:
        """Raise :class:`Stopped` in a function. If that hits other code, the supervisor ends the process."""
        job, main_thread = self.jobs.get(fence), threading.main_thread().ident
        thread = job.thread if job else None
        if thread is None:
            return
        with self.channel.sending:  # No message may be cut.
            if thread == main_thread and signal.getsignal(signal.SIGUSR1) == self._on_interrupt:
                signal.pthread_kill(thread, signal.SIGUSR1)  # This also ends a call that waits.
                return
            with suppress(ImportError, AttributeError):  # Only CPython can do this.
                import ctypes

                ctypes.pythonapi.PyThreadState_SetAsyncExc(ctypes.c_ulong(thread), ctypes.py_object(Stopped))

    def _on_interrupt(self, *_: object) -> None:
        attempt = CURRENT.get(None)
        job = self.jobs.get(attempt.fence) if attempt else None
        if job is not None and job.thread is not None and job.attempt.stopped.is_set():
            raise Stopped


def _ignore_requests_to_end() -> None:
    """Leave SIGTERM and SIGINT to the supervisor. systemd sends them to all processes of a service."""
    own = process()

    def ignore(kind: int, _frame: object) -> None:
        if process() != own:  # A task has forked this process, and ends it as `Pool.terminate` does.
            signal.signal(kind, signal.SIG_DFL)
            signal.raise_signal(kind)

    for kind in (signal.SIGTERM, signal.SIGINT):
        signal.signal(kind, ignore)


def _end_group() -> None:
    os.killpg(0, signal.SIGKILL)


def _resident_memory() -> int:
    try:
        with open("/proc/self/statm") as pages:
            return int(pages.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        import resource

        # Other systems tell only the peak.
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


#: Time in seconds between two looks at the lease. A wait does not count a suspend of the machine.
LOOK = 0.25
