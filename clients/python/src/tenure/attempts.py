"""The attempt that a function runs in."""

from __future__ import annotations

import asyncio
import json
import threading
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, Protocol, TypeVar

from ._fork import PerProcess
from ._forms.values import dumps, from_json
from .errors import TenureError

if TYPE_CHECKING:
    from .tasks import Call, TaskFunction

T = TypeVar("T")


class Fatal(TenureError):
    """Raised by a task: another attempt would fail, too."""

    def __init__(self, message: str) -> None:
        super().__init__(message, code="invalid")


class Stopped(TenureError):
    """The attempt has lost its right to run. A child process raises this in a function that goes on."""

    def __init__(self) -> None:
        super().__init__("the attempt was stopped", code="lost")


class SavesCheckpoints(Protocol):
    def __call__(self, data: bytes) -> None: ...


class Attempt:
    """The attempt that a function runs in: see :func:`current`."""

    def __init__(
        self,
        *,
        task: str,
        attempt: str,
        fence: int,
        once_key: str,
        checkpoint: bytes | None = None,
        save: SavesCheckpoints | None = None,
        previous: Mapping[str, Any] | None = None,
        undo: Callable[[str | TaskFunction[Any, Any] | Call[Any], Sequence[Any]], None] | None = None,
        write: Callable[[int, bytes], None] | None = None,
    ) -> None:
        #: The id of the task, such as ``t42``.
        self.task = task
        #: The id of the attempt, such as ``t42#1``.
        self.attempt = attempt
        #: A number that is larger than that of every earlier attempt. A storage system can refuse lower ones.
        self.fence = fence
        #: A key that is the same in all attempts of the task, for systems that refuse a second write.
        self.once_key = once_key
        #: The ``number``, ``end``, ``node`` and ``message`` of the last attempt that may have begun, if there is one.
        self.previous = previous
        #: Set when the attempt has lost its right to run. A long function should look at it.
        self.stopped = threading.Event()
        #: Changes that are written together with the result, exactly once.
        self.effects: list[dict[str, Any]] = []
        #: Called when the attempt has lost its right to run.
        self.on_stop: Callable[[], object] | None = None
        #: The last reported progress: a fraction from 0 to 1, and a text.
        self.reported: tuple[float | None, str] | None = None
        #: Its waits in progress. While there are any, its slot is lent.
        self._waits: set[Wait] = set()
        self._counting = PerProcess(threading.Lock)
        self._on_wait: Callable[[bool], object] | None = None
        self._checkpoint = checkpoint
        self._save = save
        self._undo = undo
        self._write = write
        self._writing = PerProcess(threading.Lock)
        self._written = 0

    def stop(self) -> None:
        """Note that the attempt has lost its right to run. An ``async`` function is cancelled."""
        self.stopped.set()
        if self.on_stop is not None:
            self.on_stop()

    def _set_wait(self, wait: Wait, *, lasts: bool) -> None:
        with self._counting.get():
            was_waiting = bool(self._waits)
            if lasts:
                self._waits.add(wait)
            else:
                self._waits.discard(wait)
            if self._on_wait is not None and was_waiting != bool(self._waits):
                self._on_wait(not was_waiting)

    def _oldest_awaited(self) -> str | None:
        number = min((wait.number for wait in self._waits.copy() if wait.number), default=0)
        return f"t{number}" if number else None

    def resume(self, default: T) -> T:
        """Return the last checkpoint of an earlier attempt, or ``default``."""
        return default if self._checkpoint is None else from_json(json.loads(self._checkpoint), self._checkpoint)

    def checkpoint(self, state: Any) -> None:
        """Store a state from which the next attempt can continue.

        If the attempt must stop, this raises :class:`Stopped`. The state still counts, unless another attempt may have
        begun.
        """
        try:
            if self._save is not None:
                self._save(dumps(state).encode())
        except TenureError:
            if not self.stopped.is_set():
                raise
        if self.stopped.is_set():
            raise Stopped

    async def checkpoint_async(self, state: Any) -> None:
        """Do the same in an ``async`` function, without blocking the others."""
        await asyncio.to_thread(self.checkpoint, state)

    def undo(self, kind: str | TaskFunction[Any, Any] | Call[Any], *args: Any) -> None:
        """Record a task that runs if this attempt ends without a result. Call this before the side effect."""
        if self.stopped.is_set():
            raise Stopped
        if self._undo is not None:
            self._undo(kind, args)

    def log(self, text: str) -> None:
        """Add a line to the output that ``tenure task logs`` shows."""
        line = f"{text}\n".encode("utf-8", "replace")
        with self._writing.get():
            offset, self._written = self._written, self._written + len(line)
            if self._write is not None:
                self._write(offset, line)

    def progress(self, fraction: float | None, text: str = "") -> None:
        """Report the part of the work that is done, from 0 to 1. It is shown with the task within seconds."""
        self.reported = (fraction, text)

    def put(self, key: str, value: str) -> None:
        """Set a key when the result is recorded."""
        self.effects.append({"put": key, "value": value})

    def delete(self, key: str) -> None:
        """Remove a key when the result is recorded."""
        self.effects.append({"delete": key})

    def add(self, counter: str, by: int = 1) -> None:
        """Add to a counter when the result is recorded."""
        self.effects.append({"add": counter, "by": by})


CURRENT: ContextVar[Attempt] = ContextVar("tenure_attempt")


def current() -> Attempt:
    """Return the attempt that runs the calling function. Outside of a worker, this is an attempt that nobody sees."""
    attempt = CURRENT.get(None)
    if attempt is None:
        attempt = Attempt(task="t0", attempt="t0#1", fence=0, once_key="t0")
        CURRENT.set(attempt)
    return attempt


class Wait:
    """A wait for a task. The attempt, by default the calling one, lends its slot until :meth:`end`."""

    __slots__ = ("_attempt", "number")

    def __init__(self, task: str = "", attempt: Attempt | None = None) -> None:
        self.name(task)
        self._attempt = attempt or CURRENT.get(None)
        if self._attempt is not None:
            self._attempt._set_wait(self, lasts=True)

    def __enter__(self) -> Wait:
        return self

    def __exit__(self, *_: object) -> None:
        self.end()

    @property
    def is_reported(self) -> bool:
        """True if an attempt waits, which needs the name of the task from the start."""
        return self._attempt is not None

    def name(self, task: str) -> None:
        """Note the id of the task. The future of an executor has none until its task is recorded."""
        digits = task.removeprefix("t")
        #: The number in the id, or zero.
        self.number = int(digits) if digits.isdecimal() else 0

    def end(self, *_: object) -> None:
        """Take the slot back."""
        if self._attempt is not None:
            self._attempt._set_wait(self, lasts=False)
