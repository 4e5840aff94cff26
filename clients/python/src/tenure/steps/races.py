"""The sources and the outcome of :meth:`tenure.Attempt.first`."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

from ._coroutines import blocking

if TYPE_CHECKING:
    from .._workflows.records import Record
    from .._workflows.workflow import Workflow

T_co = TypeVar("T_co", covariant=True)


class First(NamedTuple):
    """The signal, child or timer that came first."""

    #: Its name, or ``None`` after the timeout.
    name: str | None
    #: The value of the signal, or the result of the child.
    value: Any


class Started(Generic[T_co]):
    """A handle for a child task or a timer, from :meth:`tenure.Attempt.start` or :meth:`tenure.Attempt.timer`."""

    def __init__(self, name: str, workflow: Workflow, read: Callable[[Record], T_co]) -> None:
        #: The name of its step.
        self.name = name
        self._workflow = workflow
        self._read = read

    def result(self) -> T_co:
        """Wait for the child task or timer. Returns the child's result, or raises :class:`tenure.ChildFailed`."""
        return blocking(self._workflow.result(self))

    async def result_async(self) -> T_co:
        """The ``async`` variant of :meth:`result`."""
        return await self._workflow.result(self, is_async=True)
