"""The services that an attempt gets from the code that runs it.

In this package, the *host* of an attempt is that code: a worker, a test without a cluster, or a direct call.
Suppose that a task's function stores a checkpoint. Its ``Attempt`` calls :meth:`Host.save`, which a worker implements
with a request to the cluster. In a direct call of the function, the host is ``NO_HOST``, which does nothing.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from .._forms.values import dumps

if TYPE_CHECKING:
    from .._workflows.workflow import Workflow
    from ..attempts import Attempt


class Host:
    """The interface to a worker, or to a test without a cluster. The defaults suit a direct call of a function."""

    def save(self, state: Any) -> None:
        """Store a checkpoint."""

    def undo(self, kind: Any, args: Sequence[Any], options: Mapping[str, Any]) -> None:
        """Record an undo task."""

    def write(self, offset: int, line: bytes) -> None:
        """Add a line to the log of the task."""

    def lend(self, is_waiting: bool) -> None:
        """Lend the attempt's slot to other tasks while it waits for them, or take the slot back."""

    def has_lease(self) -> bool:
        """Return true if the attempt may begin the code of a step."""
        return True

    def is_draining(self) -> bool:
        """Return true if the task should continue on another worker."""
        return False

    def has_retry(self, attempt: Attempt) -> bool:
        """Return true if another attempt can follow a failure."""
        return False

    async def prefetch_retry(self, attempt: Attempt) -> None:
        """Fetch the result of :meth:`has_retry` in advance, so that it does not block the event loop."""

    def open_steps(self, attempt: Attempt) -> Workflow | None:
        """Return the engine that stores the task's steps. It is opened lazily, so tasks without steps pay nothing."""
        return None

    def pass_time(self, names: Sequence[str], seconds: float) -> None:
        """In a test, let ``seconds`` of simulated time pass for these waiting steps. A real worker does nothing."""

    def asyncio_tasks(self, attempt: Attempt) -> Iterable[asyncio.Task[Any]]:
        """Return the asyncio tasks that the function has started."""
        return ()


@dataclass
class Callbacks(Host):
    """The host of an ``Attempt`` that an application has created itself. It calls the constructor's callbacks."""

    on_save: Callable[[bytes], None] | None
    on_undo: Callable[..., None] | None
    on_write: Callable[[int, bytes], None] | None

    def save(self, state: Any) -> None:
        if self.on_save is not None:
            self.on_save(dumps(state).encode())

    def undo(self, kind: Any, args: Sequence[Any], options: Mapping[str, Any]) -> None:
        if self.on_undo is not None:
            self.on_undo(kind, args, **options)

    def write(self, offset: int, line: bytes) -> None:
        if self.on_write is not None:
            self.on_write(offset, line)


NO_HOST = Host()
