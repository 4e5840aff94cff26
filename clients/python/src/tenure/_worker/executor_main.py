"""The program of an executor process, in which a worker's supervisor runs the functions of tasks.

The *supervisor* is the worker's main process, which talks to the cluster and holds the worker's lease. It starts the
executors, and exchanges messages with each over a socket, the *channel*.

``main`` receives the ``Setup`` message, imports the application, and then runs attempts until it is told to exit. The
message loop is in the base class ``Runner``, which calls the methods that are overridden here: ``prepared`` after the
application's start hooks, ``receive`` and ``handle`` for the supervisor's messages, and ``end`` with the outcome of
each attempt. A ``Job`` is one running attempt, and is unrelated to the cluster's jobs.

Suppose that an attempt with GPUs starts a program, and returns without waiting for it. That program may still use the
GPUs when the next attempt gets them. To detect this, an executor for attempts with resources has a *mark*: a number
that the programs which it starts inherit. During an attempt with GPUs, new programs get ``mark + 1`` instead. If
``end`` still finds a process with that number, the executor reports it and exits.
"""

from __future__ import annotations

import faulthandler
import os
import selectors
import signal
import socket
import sys
import threading
import time
import traceback
from types import ModuleType

from .._attempt.context import CURRENT
from .._base.clock import now
from .._processes.marks import marked, set_mark
from .._processes.sources import Imports
from ..errors import Stopped
from . import capture, modules, programs, schedules, signals
from .job import Job
from .messages import (
    Alive,
    Broken,
    Channel,
    Interrupt,
    Leftovers,
    Memory,
    Message,
    Outcome,
    Ping,
    Setup,
    Sources,
    Start,
)
from .runner import Runner
from .work import Work, raise_stopped


def main(descriptor: int) -> None:
    """Import the modules of the worker, and run their functions. ``descriptor`` is the socket to the supervisor."""
    os.set_inheritable(descriptor, False)
    channel = Channel(socket.socket(fileno=descriptor))
    signals.leave_to_supervisor()  # Ignore signals such as SIGTERM: the supervisor decides when an executor ends.
    capture.redirect(channel)  # Capture what the functions print.

    # Wait for the `Setup`. `receive` returns the messages that have arrived, or `None` if the supervisor has ended.
    while (first := channel.receive()) == []:
        pass
    if first is None:
        return
    setup, *early_messages = first
    assert isinstance(setup, Setup)
    if setup.is_alone:
        # Print tracebacks at a crash. With several slots, other functions would keep running during that output.
        faulthandler.enable()
    sys.path[:], sys.argv[:] = setup.path, setup.argv

    # `Sources` tells the supervisor which files of the application this process has imported.
    imports = Imports(setup.modules)
    try:
        loaded = modules.load(setup.modules)
        channel.send(Sources(imports.new_files()))
        _ProcessRunner(channel, loaded, early_messages, setup, imports).run()
    except BaseException as error:
        reason = str(error) if isinstance(error, modules.Unusable) else traceback.format_exc()
        channel.send(Sources(imports.files_after(error)), Broken(reason))


class _ProcessRunner(Runner):
    """A runner that has its process to itself, so that it can interrupt functions and end them."""

    owns_process = True

    def __init__(
        self, channel: Channel, loaded: list[ModuleType], early_messages: list[Message], setup: Setup, imports: Imports
    ) -> None:
        super().__init__(channel, {}, setup.async_max, setup.executors)
        self._modules = loaded
        self._setup = setup
        self._imports = imports
        #: The messages that have come with the setup.
        self._early_messages = early_messages
        #: True once this process has got an attempt with GPUs.
        self._has_gpus = False
        self._selector = selectors.DefaultSelector()
        self._selector.register(channel.socket, selectors.EVENT_READ)

    def prepared(self) -> None:
        # Tasks are looked up only after the start hooks, because a hook may import further ones.
        self._functions = modules.find(self._modules, self._setup.kinds)
        # Collect the warnings about the application, which the supervisor prints.
        if self._setup.checks_schedules:
            self._notes += schedules.notes()

        capture.add_logging()  # Log records appear in the output of their attempt.
        self._report_imports()
        programs.follow()  # Track the programs that attempts start, so that they can be stopped.
        # `_interrupt` uses SIGUSR1 for the main thread, unless the application has taken that signal.
        if signal.getsignal(signal.SIGUSR1) == signal.SIG_DFL:
            signal.signal(signal.SIGUSR1, self._on_interrupt)

    def receive(self) -> list[Message] | None:
        if self._early_messages:
            early_messages, self._early_messages = self._early_messages, []
            return early_messages

        # Wait for a message: `select` returns a non-empty list when one has arrived. Meanwhile, enforce the lease here,
        # too: a frozen supervisor stops no function, and other workers start the same tasks when the lease has ended.
        while self.jobs and not self._selector.select(min(LEASE_CHECK_INTERVAL, self._kill_deadline() - now())):
            # A function may have held the interpreter lock since the `select` above, and a renewal may have arrived
            # meanwhile. So check for messages once more.
            if now() >= self._kill_deadline() and not self._selector.select(0):
                _kill_process_group()
        messages = super().receive()
        if messages is None:
            _kill_process_group()
        return messages

    def _kill_deadline(self) -> float:
        """Return the time at which this process must kill itself, unless the lease is renewed.

        That is the end of the lease. Once it has passed, the shortest ``survive_outage`` of the attempts is added.
        """
        # `_uplink` has what the supervisor has told this process, such as the latest lease.
        if now() < (until := self._uplink.lease.until):
            return until
        return until + min((job.start.survives for job in self.jobs.copy().values()), default=float("inf"))

    def handle(self, message: Message) -> None:
        if self._setup.mark and isinstance(message, Start) and message.gpu_ids:
            self._has_gpus = True  # Such an attempt is alone in its process.
            _mark_new_programs(self._setup.mark + 1)
        if isinstance(message, Interrupt) and (job := self.jobs.get(message.fence)):
            # Suppose that a step has ended the attempt by exceeding its time limit, but its code still runs. Only the
            # end of this process is sure to stop that code. So `hands_over` tells the other tasks with steps to
            # continue in another process.
            has_runaway_step = job.state.ending.error is not None and bool(job.state.steps.running)
            self._uplink.hands_over |= has_runaway_step
            threading.Thread(target=self._interrupt, args=(job,), name="tenure-interrupt", daemon=True).start()
        if isinstance(message, Ping):
            self._answer_ping()
        super().handle(message)

    def _answer_ping(self) -> None:
        """Tell the supervisor which attempts are still able to run.

        The attempts that run in threads are reported immediately. The report for ``async`` attempts is sent by their
        event loop, so it is missing if that loop is blocked.
        """
        jobs, loop = self.jobs.copy(), self._loop
        self.channel.send(Alive([fence for fence, job in jobs.items() if job.thread is not None or loop is None]))
        if loop is not None:
            loop.loop.call_soon_threadsafe(self.channel.send, Alive(list(jobs)))

    def end(self, outcome: Outcome) -> None:
        self._report_imports()  # A function may import modules when it runs.
        # Return to the ordinary mark. Any process that still has `mark + 1` was started by this attempt.
        if self._has_gpus and (mark := self._setup.mark):
            _mark_new_programs(mark)
            if any(marked(mark + 1)):
                threading.Thread(
                    target=self._report_and_exit, args=(outcome,), name="tenure-leave", daemon=True
                ).start()
                return
        memory_reports = [Memory(_resident_memory())] if self._setup.measures_memory else []
        self.channel.send(*memory_reports, outcome)

    def _report_imports(self) -> None:
        if files := self._imports.new_files():
            self.channel.send(Sources(files))

    def _report_and_exit(self, outcome: Outcome) -> None:
        """Send the outcome of an attempt that has left programs running, and kill this process if it does not exit.

        The supervisor orders the exit, which may hang while it waits for these programs. They are killed only after
        this process, because a process pool would replace its workers, or wait for their locks.
        """
        self.channel.send(Leftovers(), outcome)
        time.sleep(LEFTOVERS_EXIT_TIME)
        os.kill(os.getpid(), signal.SIGKILL)

    def _interrupt(self, job: Job) -> None:
        """Interrupt a function, and the threads, coroutines and programs that it has started (its *work*).

        The interrupt is the exception ``Stopped``. If that hits other code, the supervisor ends the process.
        """
        work = Work.of(job.attempt)
        # The programs are listed before the interrupt, so that those which the function starts to clean up may finish.
        started = work.programs()
        has_handler = signal.getsignal(signal.SIGUSR1) == self._on_interrupt
        with self.channel.sending:  # An interrupt must not hit a thread in the middle of sending a message.
            work.interrupt()
            if (thread := job.thread) is not None:
                if has_handler and thread == threading.main_thread().ident:
                    signal.pthread_kill(thread, signal.SIGUSR1)  # This also ends a call that waits.
                else:
                    raise_stopped(thread)
        if started:
            work.end_programs(started)

    def _on_interrupt(self, *_: object) -> None:
        """Handle SIGUSR1: raise ``Stopped`` in the main thread, but only if it still runs a stopped attempt."""
        attempt = CURRENT.get(None)
        job = self.jobs.get(attempt.fence) if attempt else None
        if job is not None and job.thread is not None and job.attempt.stopped.is_set():
            raise Stopped


def _mark_new_programs(mark: int) -> None:
    """Set the mark that programs inherit from this process or its fork server."""
    for pid in (os.getpid(), *programs.helpers()):
        set_mark(pid, mark)


def _kill_process_group() -> None:
    os.killpg(0, signal.SIGKILL)


def _resident_memory() -> int:
    try:
        with open("/proc/self/statm") as pages:
            return int(pages.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    except OSError:
        import resource

        # Other systems tell only the peak.
        return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * (1 if sys.platform == "darwin" else 1024)


#: Time in seconds for the exit after an attempt that has left programs. The attempt is reported after it.
LEFTOVERS_EXIT_TIME = 1.0

#: Time in seconds between two checks of the lease. One long wait would not count the time for which the
#: machine is suspended.
LEASE_CHECK_INTERVAL = 0.25
