"""The messages between a supervisor and its executor, and the socket that carries them.

The *supervisor* is the part of a worker that talks to the cluster. An *executor* is a process or thread in which it
runs the functions of tasks. Both identify an attempt by its fencing token, ``fence``.

For a typical attempt, the supervisor sends :class:`Start`, and the executor responds with :class:`Output` while the
function runs, and then with one outcome: :class:`Done`, :class:`Failed` or :class:`Suspension`.

The *lease* is the time for which the worker may keep working without a response from the cluster. A *hook* here is a
function that the application has registered with the worker, for example to run when a process starts.

To end a function early, the supervisor first sends :class:`Stop`, then :class:`Interrupt`, and finally kills the
process. The messages come first in this file, and their encoding and :class:`Channel` at its end.
"""

from __future__ import annotations

import marshal
import signal
import socket
import struct
import threading
from typing import Any, NamedTuple, Union

# ---- from the supervisor ----


class Setup(NamedTuple):
    """The first message to an executor process. It says which code to load and how to run it."""

    #: Names of modules, or paths of their files.
    modules: list[str]
    #: The kinds to run. ``None`` means all that the modules have.
    kinds: list[str] | None
    #: The values for ``sys.path`` and ``sys.argv`` in the executor.
    path: list[str]
    argv: list[str]
    #: True if the executor sends :class:`Memory` before each outcome.
    measures_memory: bool
    #: The number of ``async`` functions that may wait without a slot.
    async_max: int
    #: True if the process is meant for one function at a time.
    is_alone: bool = False
    #: A number that all programs started by the executor inherit, so that they can be found (``_processes/marks.py``).
    mark: int | None = None
    #: The number of processes of the worker.
    executors: int = 1
    #: True if the executor compares the declared schedules with those of the cluster.
    checks_schedules: bool = False


class Start(NamedTuple):
    """Run an attempt."""

    fence: int
    task: str
    attempt: str
    kind: str
    #: The idempotency key of the task.
    once_key: str
    payload: bytes
    checkpoint: bytes | None
    #: The way in which the previous attempt has ended, if there was one.
    previous: dict[str, Any] | None
    #: Time in seconds for which the attempt may continue after the end of the lease: the option ``survive_outage``.
    survives: float = 0.0
    #: Its time limit in seconds, or zero.
    timeout: float = 0.0
    headers: dict[str, str] | None = None
    #: The task that has submitted this one.
    parent: str | None = None
    #: The scheduled time of the run, if a schedule has submitted it.
    planned_at: str | None = None
    #: True if the task runs again if the worker gives this attempt back to the cluster.
    may_repeat: bool = False
    resources: dict[str, int] | None = None
    gpu_ids: tuple[str, ...] = ()
    #: The environment variables that tell libraries about these resources.
    env: dict[str, str] | None = None
    #: True if the task has stored steps, which the attempt must read.
    has_steps: bool = False
    #: The common prefix of the idempotency keys that the task's steps send to other systems.
    step_key: str | None = None
    #: True if a step of its parent has submitted it.
    is_child: bool = False
    #: True if it is the undo task of a step.
    undoes_step: bool = False
    #: The number of times that the task has restarted itself.
    restarts: int = 0
    #: For an undo task, the task and the step whose effect it reverses.
    undoes: dict[str, str] | None = None
    #: True if the task was ever paused, so that a client may have replaced its input.
    was_paused: bool = False
    #: True if an earlier attempt has ended its process, possibly at another worker.
    has_crashed: bool = False


class Lease(NamedTuple):
    """A renewed lease. After the time ``until``, only attempts with the option ``survive_outage`` may still run.

    The executor responds with the progress and the awaited tasks of its attempts.
    """

    until: float
    #: True if the worker is stopping, so that a task with steps should continue on another one.
    is_draining: bool = False


class Stop(NamedTuple):
    """Ask a function to stop."""

    fence: int


class Interrupt(NamedTuple):
    """Raise the exception ``Stopped`` in a function that has not reacted to :class:`Stop`."""

    fence: int


class Abandon(NamedTuple):
    """End an attempt whose step has timed out, but whose code is still blocked.

    The executor leaves that code running. Its process is not killed, because other attempts still need it.
    """

    fence: int


class Ping(NamedTuple):
    """Ask which functions are still able to run. The executor responds with :class:`Alive`."""


class Answer(NamedTuple):
    """The response to a :class:`Request`."""

    number: int
    #: The problem document of its error, if it has failed.
    problem: dict[str, Any] | None
    value: Any = None


class Aborted(NamedTuple):
    """Call the application's *abort hooks* for a task.

    They run when a task has ended permanently because of a stop, a crash or a refused result.
    """

    #: The task's last :class:`Start` as a plain tuple, since a message has only plain data.
    start: tuple[Any, ...]
    #: The task's final state, and the reason for it.
    state: str
    message: str


class Exit(NamedTuple):
    """No more attempts follow."""


# ---- from the executor ----


class Ready(NamedTuple):
    """The executor has called the application's start hooks, and can run these task types."""

    kinds: list[str]
    #: The executor's environment variables that begin with ``TENURE_``. A module may have set them.
    settings: dict[str, str]
    #: The fields ``defaults``, ``modules`` and ``safeguards`` of the registration, each by kind.
    declared: dict[str, dict[str, Any]]
    #: Warnings about the application, which the worker prints once.
    notes: list[str]
    has_abort_hooks: bool = False


class Broken(NamedTuple):
    """The executor cannot start."""

    reason: str


class Sources(NamedTuple):
    """The executor has imported these source files of the application since its last such message."""

    files: list[str]


class Output(NamedTuple):
    """Output of the attempt with this fencing token. Zero stands for an unknown attempt."""

    fence: int
    data: bytes
    #: The file descriptor, such as 1 for stdout, to which the supervisor also writes the output, if any.
    stream: int | None


class Progress(NamedTuple):
    """The progress that an attempt has reported."""

    fence: int
    fraction: float | None
    text: str


class Waiting(NamedTuple):
    """An attempt begins or ceases to wait for other tasks."""

    fence: int
    is_waiting: bool
    is_async: bool = False


class Suspended(NamedTuple):
    """An ``async`` function waits, and needs no slot until it ends. This is unrelated to :class:`Suspension`."""

    fence: int


class Awaited(NamedTuple):
    """The tasks that an attempt waits for have changed. The oldest comes first."""

    fence: int
    tasks: tuple[str, ...]


class Alive(NamedTuple):
    """The response to :class:`Ping`: the threads or the event loop of these attempts can run."""

    fences: list[int]


class Request(NamedTuple):
    """A request that the supervisor passes on to the node, such as a checkpoint or an undo task.

    With the verb ``PLACE``, it instead asks the supervisor for the cluster's address. The :class:`Answer` has the same
    ``number``.
    """

    fence: int
    number: int
    verb: str
    body: dict[str, Any]


class Done(NamedTuple):
    """A function has returned."""

    fence: int
    output: bytes
    effects: list[Any]
    #: True if a failure of the task could undo steps.
    has_steps: bool = False


class Failed(NamedTuple):
    """A function has no result."""

    fence: int
    message: str
    retry: bool = True
    trace: str = ""
    #: Time in milliseconds before the next attempt, in place of the backoff.
    delay_ms: int | None = None
    #: True if the function has ended its process.
    has_crashed: bool = False


class Suspension(NamedTuple):
    """A function has stopped, because its task waits for the end of a step, pauses or restarts."""

    fence: int
    step: str
    #: The reason, if the task pauses.
    pause: str | None
    #: Further fields for the report to the node.
    details: dict[str, Any]


class Overdue(NamedTuple):
    """A step has ended the attempt, but the function's code is still running, so the supervisor has to stop it."""

    fence: int
    #: The outcome that counts once the function is stopped, in the form of :func:`pack`.
    outcome: bytes


class Leftovers(NamedTuple):
    """The attempt whose outcome is the next message has left programs running.

    The attempt counts as running until the executor process has ended, and these programs with it.
    """


class Memory(NamedTuple):
    """The resident memory of the process in bytes, when a function has ended."""

    size: int


#: The end of a function.
Outcome = Union[Done, Failed, Suspension]

#: The verb of a request that the supervisor answers itself, with the cluster of the worker.
PLACE = "place"

Message = Union[
    Setup,
    Start,
    Lease,
    Stop,
    Interrupt,
    Answer,
    Exit,
    Ready,
    Broken,
    Output,
    Progress,
    Waiting,
    Suspended,
    Awaited,
    Request,
    Done,
    Failed,
    Suspension,
    Memory,
    Leftovers,
    Overdue,
    Aborted,
    Ping,
    Alive,
    Abandon,
    Sources,
]
_TYPES: tuple[Any, ...] = Message.__args__  # type: ignore[attr-defined]
_NUMBERS = {cls: number for number, cls in enumerate(_TYPES)}
_LENGTH = struct.Struct("I")


def pack(message: Message) -> bytes:
    """Return the bytes of a message. Both sides are the same interpreter, and this format has only plain data."""
    return marshal.dumps((_NUMBERS[type(message)], *message))


def unpack(body: bytes | bytearray) -> Any:
    number, *fields = marshal.loads(body)
    return _TYPES[number](*fields)


def frames(*messages: Message) -> bytes:
    """Return the bytes of messages, each after its length."""
    return b"".join([_LENGTH.pack(len(body)) + body for body in map(pack, messages)])


class Channel:
    """One end of a socket. Any thread may send, and one thread receives."""

    def __init__(self, end: socket.socket) -> None:
        end.setblocking(True)  # The application may have set a default time limit.
        self.socket = end
        #: Held while a message is written.
        self.sending = threading.RLock()
        self._received = bytearray()

    def send(self, *messages: Message) -> None:
        """Send messages. They are lost if the other side has ended, which :meth:`receive` reports."""
        data = frames(*messages)
        with self.sending:
            try:
                if len(data) > ATOMIC_WRITE_MAX and threading.current_thread() is threading.main_thread():
                    self._send_without_signals(data)
                else:
                    self.socket.sendall(data)
            except OSError as error:
                if error.errno is None:
                    raise  # A signal handler of the application has raised it.

    def _send_without_signals(self, data: bytes) -> None:
        """Send bytes. A signal would cut the write, and its handler could send another message, or raise an error."""
        # Blocking an empty set only reads the current mask. The numbers 1 to 31 are all standard signals.
        blocked = signal.pthread_sigmask(signal.SIG_BLOCK, ())
        try:
            signal.pthread_sigmask(signal.SIG_BLOCK, range(1, 32))
            self.socket.sendall(data)
        finally:
            signal.pthread_sigmask(signal.SIG_SETMASK, blocked)

    def receive(self) -> list[Message] | None:
        """Wait for bytes, and return the messages that they complete. Returns ``None`` if the other side has ended."""
        try:
            data = self.socket.recv(READ_MAX)
        except BlockingIOError:  # The supervisor's end of the socket is non-blocking.
            return []
        except OSError:
            return None
        if not data:
            return None
        self._received += data
        messages, at = [], 0
        while at + _LENGTH.size <= len(self._received):
            end = at + _LENGTH.size + _LENGTH.unpack_from(self._received, at)[0]
            if end > len(self._received):
                break
            messages.append(unpack(self._received[at + _LENGTH.size : end]))
            at = end
        del self._received[:at]
        return messages


#: Maximum number of bytes in one read. It is the capacity of a pipe.
READ_MAX = 64 * 1024

#: A write of at most this many bytes reaches the socket whole or not at all, so a signal cannot cut it.
ATOMIC_WRITE_MAX = 2048
