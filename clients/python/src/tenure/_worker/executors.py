"""The executors of a supervisor: processes, or threads of its own process.

The *supervisor* is the part of a worker that talks to the cluster, and its executors run the functions of tasks.
``Executor`` is the supervisor's end of the socket to one of them (see ``messages``). ``ExecutorThread`` and
``ExecutorProcess`` add the start and the end of the thread or the process. The *pool* is the part of the supervisor
that owns the executors.

One thread per executor runs ``_serve``. It calls ``_read``, which passes messages to the pool until the executor has
ended, and then reports that end. A process has a second thread, ``_wait``, which waits for its exit and then stops the
reader.

A process whose attempts have resources, such as a GPU, also has a *janitor*: a separate process that kills the programs
that the executor has left behind. A *survivor* is such a program that still runs after SIGKILL.
"""

from __future__ import annotations

import os
import select
import selectors
import signal
import socket
import subprocess
import sys
import threading
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol

from .._processes.cores import THREADS
from .._processes.lifeline import Tied
from .._processes.marks import Janitor, give_mark
from .._processes.runtimes import advise_memory, environment_with
from ..tasks import TaskFunction
from .messages import READ_MAX, Channel, Exit, Message, Output, Ready, Setup, frames
from .runner import Runner
from .threads import DAEMON


class Listener(Protocol):
    """The receiver of the events of an executor. The pool implements it."""

    #: The message of the first executor that was ready.
    ready: Ready | None

    def on_messages(self, executor: Executor, messages: list[Message]) -> None:
        """Handle messages of an executor."""

    def on_executor_exit(self, executor: Executor, end: str) -> None:
        """Handle the end of an executor, after its last message. ``end`` describes it, as in "has ended"."""


class Executor:
    """The connection to an executor. A message never blocks its sender, although the executor may not read for long."""

    def __init__(self, our_socket: socket.socket, listener: Listener) -> None:
        #: False until :meth:`admit`. The executor gets no message before that, so its process does not import the
        #: application yet. The pool delays that while an earlier executor still has one of this executor's GPUs.
        self.is_admitted = False
        #: Set when the pool closes. No other executor will get this executor's resources, so its end need not wait for
        #: programs that have survived SIGKILL, such as the programs of another user.
        self.is_last = threading.Event()
        self._channel = Channel(our_socket)
        our_socket.setblocking(False)  # On macOS, `send` ignores MSG_DONTWAIT.
        self._listener = listener
        #: Guards the two buffers below, and the non-blocking write in `send`. The thread that writes the backlog may
        #: wait for the socket, so it holds the channel's own lock (`_channel.sending`) instead.
        self._sending = threading.Lock()
        #: The messages that will be sent together with the next ones.
        self._staged = bytearray()
        #: The bytes that did not fit into the socket's buffer. A thread writes them as long as this is not ``None``.
        self._backlog: bytearray | None = None

    def start(self) -> None:
        """Begin to exchange messages."""
        threading.Thread(target=self._serve, name="tenure-executor", daemon=True).start()

    def admit(self) -> None:
        """Let the executor have its messages."""
        self.is_admitted = True
        self.send()

    def stage(self, *messages: Message) -> None:
        """Keep messages until the next :meth:`send`, so that the executor wakes once for all of them."""
        with self._sending:
            self._staged += frames(*messages)

    def send(self, *messages: Message) -> None:
        """Send these messages and the staged ones. Before :meth:`admit`, they are only staged."""
        if messages:
            self.stage(*messages)
        if not self.is_admitted:
            return
        with self._sending:
            data, self._staged = self._staged, bytearray()
            if not data:
                return
            if self._backlog is not None:
                self._backlog += data
                return
            try:
                rest = data[self._send_some(data) :]
            except OSError:  # The executor has ended.
                return
            if rest:
                self._backlog = rest
                threading.Thread(target=self._write_backlog, name="tenure-backlog", daemon=True).start()

    def kill(self) -> None:
        """End the executor, or at least the connection to it."""
        self.send(Exit())
        self._stop_reading()

    def _read(self) -> str:
        """Forward messages until the executor has ended, and return a description of its end."""
        with selectors.DefaultSelector() as selector:
            selector.register(self._channel.socket, selectors.EVENT_READ)
            while (messages := self._channel.receive()) is not None:
                self._listener.on_messages(self, messages)
                selector.select()
        return "has ended"

    def _serve(self) -> None:
        how_it_ended = "is lost"
        try:
            how_it_ended = self._read()
        finally:
            with suppress(OSError):
                self._channel.socket.shutdown(socket.SHUT_RDWR)
            with self._sending, self._channel.sending:
                self._channel.socket.close()
            self._listener.on_executor_exit(self, how_it_ended)

    def _write_backlog(self) -> None:
        while True:
            with self._sending:
                # Take the waiting bytes. If there are none, `None` tells `send` that this thread has ended.
                data = self._backlog
                self._backlog = bytearray() if data else None
            if not data:
                return
            with self._channel.sending, suppress(OSError):
                rest = memoryview(data)
                while rest := rest[self._send_some(rest) :]:
                    with selectors.DefaultSelector() as selector:
                        selector.register(self._channel.socket, selectors.EVENT_WRITE)
                        selector.select()

    def _send_some(self, data: bytearray | memoryview) -> int:
        """Return the number of bytes that the socket has taken."""
        try:
            return self._channel.socket.send(data)
        except BlockingIOError:
            return 0

    def _stop_reading(self) -> None:
        """End the messages after those that have arrived. A fork of the executor may keep the socket."""
        with suppress(OSError):
            self._channel.socket.shutdown(socket.SHUT_RD)


class ExecutorThread(Executor):
    """Runs functions in this process."""

    def __init__(self, functions: Mapping[str, TaskFunction[Any, Any]], listener: Listener) -> None:
        ours, theirs = socket.socketpair()
        super().__init__(ours, listener)

        def run() -> None:
            with theirs:
                Runner(Channel(theirs), functions).run()
                with suppress(OSError):
                    theirs.shutdown(socket.SHUT_RDWR)

        threading.Thread(target=run, name="tenure-task", daemon=DAEMON).start()


class ExecutorProcess(Executor):
    """Runs functions in a new interpreter. A fork would copy the threads' locks, and is not safe on macOS.

    ``env`` has the environment variables for the resources of its attempts. ``limits`` has default variables, such as
    ``OMP_NUM_THREADS``, that limit the threads of libraries. They apply unless the user or ``env`` has set that number.
    """

    def __init__(
        self, setup: Setup, listener: Listener, env: Mapping[str, str] | None, limits: Mapping[str, str]
    ) -> None:
        ours, theirs = socket.socketpair()
        flags = subprocess._args_from_interpreter_flags()  # type: ignore[attr-defined]
        command = [sys.executable, *flags, "-c", _PROGRAM, str(Path(__file__).parents[2]), str(theirs.fileno())]
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "bufsize": 0}
        variables = environment_with(env) if env else None
        # `THREADS` is OMP_NUM_THREADS. If it is set, none of the defaults applies.
        if limits and THREADS not in (inherited := variables or os.environ):
            variables = {**limits, **inherited}
        with theirs:
            try:
                # A `Tied` process has its own process group, and does not outlive this process.
                self._tied = Tied(command, signal.SIGKILL, pass_fds=[theirs.fileno()], env=variables, **pipes)
            except OSError:
                ours.close()
                raise
        advise_memory(self._tied.process.pid, env or {})
        # Programs that a task starts could keep its resources. So the executor gets a *mark*, a number that they
        # inherit, by which the janitor finds and kills them when this executor has ended (see `_processes/marks.py`).
        mark = give_mark(self._tied.process.pid) if env else None
        try:
            self._janitor = Janitor(self._tied.process.pid, mark) if mark else None
        except OSError:
            with ours, self._tied.process:
                self._tied.kill()
                self._tied.wait()
            raise
        super().__init__(ours, listener)
        self.send(setup._replace(mark=mark))

    def kill(self) -> None:
        self._tied.kill()

    def _read(self) -> str:
        process = self._tied.process
        assert process.stdout is not None and process.stderr is not None
        waiter = threading.Thread(target=self._wait, name="tenure-wait", daemon=True)
        waiter.start()
        # Each pipe of the executor, with the supervisor's own descriptor that shows its output.
        pipes = {process.stdout.fileno(): 1, process.stderr.fileno(): 2}
        events = select.poll()
        for source in (self._channel.socket.fileno(), *pipes):
            events.register(source, select.POLLIN)
        try:
            with process.stdout, process.stderr:
                while self._read_once(events, pipes):
                    pass
                waiter.join(EXIT_TIME)  # The socket is closed before the interpreter has ended.
        finally:
            self.kill()
            waiter.join()
        return f"has exited with code {process.returncode}" if process.returncode >= 0 else _killed(-process.returncode)

    def _read_once(self, events: select.poll, pipes: Mapping[int, int]) -> bool:
        """Pass on what has arrived. Returns false at the end of the messages."""
        has_messages = any(source not in pipes for source, _ in events.poll())
        messages = self._channel.receive() if has_messages else []
        # Read the pipes last, but pass their data on first, so that a function's output comes before its outcome.
        written: list[Message] = []
        for source, _ in events.poll(0):
            if source in pipes and (data := os.read(source, READ_MAX)):
                # A pipe does not tell which attempt has written, and the fencing token 0 stands for that.
                written.append(Output(fence=0, data=data, stream=pipes[source]))
            elif source in pipes:
                events.unregister(source)
        self._listener.on_messages(self, written + (messages or []))
        return messages is not None

    def _wait(self) -> None:
        if self._janitor:
            self._wait_with_descendants(self._janitor)
        else:
            self._tied.wait()
        self._stop_reading()

    def _wait_with_descendants(self, janitor: Janitor) -> None:
        """Wait until the process and its survivors have ended. A survivor that stays for long is reported."""
        notice = threading.Timer(SURVIVOR_TIME, self._report_survivor, [janitor])

        def kill_descendants() -> None:
            notice.start()
            janitor.finish()

        # `wait` calls this function as soon as the process itself has exited.
        self._tied.wait(kill_descendants)
        while janitor.survivor() and not self.is_last.is_set():
            self.is_last.wait(SURVIVOR_PAUSE)
        notice.cancel()
        notice.join()

    def _report_survivor(self, janitor: Janitor) -> None:
        if pid := janitor.survivor():
            text = f"[tenure: process {pid} has not ended at SIGKILL; its task keeps its resources until it ends]\n"
            self._listener.on_messages(self, [Output(fence=0, data=text.encode(), stream=2)])


def _killed(number: int) -> str:
    try:
        name = signal.Signals(number).name
    except ValueError:
        name = str(number)
    return f"was killed by signal {name}" + (", perhaps for lack of memory" if number == signal.SIGKILL else "")


#: The code with which an executor starts. Its arguments are the directory that contains this package, and the
#: descriptor of its socket. It removes the current directory (an empty entry) from `sys.path`, so that the files of the
#: application do not hide modules of Python while this package is imported.
_PROGRAM = (
    "import sys; sys.path[:] = [sys.argv[1], *filter(None, sys.path)]; "
    "from tenure._worker.executor_main import main; main(int(sys.argv[2]))"
)

#: Time in seconds in which a process must end after it was told to, or has closed its socket.
EXIT_TIME = 5.0

#: Time in seconds after which a program that has survived SIGKILL is named, and between two checks for it.
SURVIVOR_TIME = 2.0
SURVIVOR_PAUSE = 0.5
