"""Jobs for ``async`` code."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Iterable
from typing import TYPE_CHECKING, Any, TypeVar, overload

from .._calls.changes import Changes
from .._forms.resources import Resources
from .._submission.foreign import ForeignTask
from ..attempts import Wait
from ..tasks import Call
from ._uploads import AddOptions, JobSettings
from .views import JobStatus, JobTask

if TYPE_CHECKING:
    from typing_extensions import Unpack

    from ..aio import AsyncClient

A = TypeVar("A")


class AsyncJob:
    """A job, with the methods of :class:`tenure.Job` as coroutines.

    If you cancel a coroutine, its change may still take effect.
    """

    def __init__(self, client: AsyncClient, name: str) -> None:
        self.name = name
        self._job = client._client.job(name)
        self._call = client._call
        self._ready = client._ready

    @overload
    async def add(self, calls: Iterable[Call[Any]], /, **options: Unpack[AddOptions]) -> range: ...

    @overload
    async def add(
        self, kind: str | Callable[[A], object], inputs: Iterable[A], /, **options: Unpack[AddOptions]
    ) -> range: ...

    async def add(self, kind: Any, inputs: Iterable[Any] | None = None, /, **options: Unpack[AddOptions]) -> range:
        """Add tasks and return their numbers.

        Await each call before you make the next, so that every run of the program adds the tasks in the same order.
        """
        arguments = [kind] if inputs is None else [kind, inputs]
        return await self._call(lambda: self._job.add(*arguments, **options))

    async def close(self) -> JobStatus:
        """Declare that this handle has added all tasks."""
        return await self._call(self._job.close)

    async def configure(self, **settings: Unpack[JobSettings]) -> JobStatus:
        """Change the job's settings immediately. ``None`` restores a setting's default."""
        return await self._call(self._job.configure, **settings)

    async def pause(self) -> JobStatus:
        """Start no more tasks until :meth:`resume` is called. Running tasks continue."""
        return await self._call(self._job.pause)

    async def resume(self) -> JobStatus:
        """Let the tasks of a paused job start again."""
        return await self._call(self._job.resume)

    async def set_priority(self, priority: int) -> JobStatus:
        """Set the priority of all unfinished tasks, including tasks that are added or retried later."""
        return await self._call(self._job.set_priority, priority)

    async def clear_after(self) -> JobStatus:
        """Stop waiting for other jobs."""
        return await self._call(self._job.clear_after)

    async def status(self) -> JobStatus:
        """Return the progress and the settings."""
        return await self._call(self._job.status)

    async def wait(self, timeout: float | None = None) -> JobStatus:
        """Wait until the job has finished, with or without failures."""
        # Inside a task, `Wait` frees the attempt's slot. `_ready` runs the blocking polls in a thread.
        with Wait() as wait:
            [status] = [status async for status in self._ready(self._job._end(wait, timeout))]
        return status

    async def results(
        self,
        timeout: float | None = None,
        *,
        return_exceptions: bool = False,
        of: Callable[..., Any] | ForeignTask | None = None,
    ) -> AsyncIterator[Any]:
        """Yield the results in task order, each as soon as it is available."""
        with Wait() as wait:
            async for result in self._ready(self._job._results(wait, timeout, return_exceptions, of)):
                yield result

    def tasks(self, *, failed: bool = False) -> AsyncIterator[JobTask]:
        """Yield all tasks in order, or with ``failed=True`` only the failed and lost tasks."""
        return self._ready(self._job.tasks(failed=failed))

    async def retry(
        self,
        numbers: Iterable[int] | None = None,
        *,
        lost: bool = False,
        resources: Resources | None = None,
        **changes: Unpack[Changes],
    ) -> int:
        """Rerun the failed and cancelled tasks, or the tasks with these numbers. Returns how many will run."""
        return await self._call(self._job.retry, numbers, lost=lost, resources=resources, **changes)

    async def cancel(self, reason: str = "") -> JobStatus:
        """Cancel all unfinished tasks."""
        return await self._call(self._job.cancel, reason)

    async def remove(self) -> bool:
        """Cancel the job and remove it with its results. Returns false if it did not exist."""
        return await self._call(self._job.remove)
