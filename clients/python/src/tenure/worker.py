"""A worker that runs inside an application."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from ._forms.resources import Resources
from ._worker import modules
from ._worker.executors import ExecutorThread
from ._worker.offer import offer_of
from ._worker.pool import Plan
from ._worker.reports import Notes
from ._worker.signals import draining
from ._worker.supervisor import SLOTS, STOP_WAIT, Supervisor, process_plan
from .client import Client
from .tasks import by_kind


class Worker:
    """A worker that runs the given task functions.

    Without ``processes``, the functions run in threads of this process, up to ``slots`` concurrently. The worker can
    ask such a function to stop, but cannot force it. In this mode, the worker does not capture output or kill programs,
    and it works with gevent if you apply the monkey patches before you import this package.

    With ``processes``, the worker starts that many executor processes, which import the functions' modules. Each
    process has ``slots`` threads, one by default. A process is replaced after ``max_tasks`` tasks, or when it uses more
    than ``max_memory`` bytes. Before a process is killed to stop a function, its other functions get up to
    ``stop_wait`` seconds to finish.

    ``resources`` are totals for all of the worker's processes, and ``gpu_ids`` lists its GPUs. Environment variables
    such as ``CUDA_VISIBLE_DEVICES`` are set for a task only with ``processes``. A task that runs in a thread must read
    ``tenure.current().gpu_ids`` instead.

    ``note`` is called with log lines about the worker and about failures.
    """

    def __init__(
        self,
        functions: Iterable[Callable[..., Any]],
        *,
        slots: int | None = None,
        processes: int | None = None,
        max_tasks: int | None = None,
        max_memory: int | None = None,
        stop_wait: float = STOP_WAIT,
        client: Client | None = None,
        ttl: float = 10.0,
        name: str | None = None,
        labels: Mapping[str, str] | None = None,
        resources: Resources | None = None,
        gpu_ids: Iterable[str | int] | None = None,
        note: Callable[[str], None] = lambda line: None,
    ) -> None:
        known, offer = by_kind(functions), offer_of(resources or {}, gpu_ids)
        if processes is not None:
            limits: dict[str, Any] = {"slots": slots, "max_tasks": max_tasks, "max_memory": max_memory}
            sources = modules.sources_of(known)
            plan = process_plan(sources, sorted(known), processes=processes, stop_wait=stop_wait, **limits)
        elif max_tasks is None and max_memory is None:
            # A thread of this process takes the place of a single executor process.
            plan = Plan(
                lambda listener, *_: ExecutorThread(known, listener), False, 1, SLOTS if slots is None else slots
            )
        else:
            raise ValueError("`max_tasks` and `max_memory` need `processes`")
        if processes is None and "gpus" in offer.get("resources", ()):
            logging.getLogger("tenure").warning(
                "tasks in threads see all GPUs; give the worker `processes`, or use only `tenure.current().gpu_ids`"
            )
        http, notes = (client or Client())._http, Notes(event=note, routine=lambda line: None)
        self._supervisor = Supervisor(plan, lambda _: http, notes, ttl=ttl, name=name, labels=labels or {}, offer=offer)

    def stop(self) -> None:
        """Stop accepting tasks. :meth:`run` returns once the running tasks have finished."""
        self._supervisor.stop()

    def run(self) -> None:
        """Run tasks until :meth:`stop` is called.

        In the main thread, SIGTERM, SIGHUP and Ctrl-C call :meth:`stop`, unless the application handles them itself.
        """
        if modules.is_loading:
            raise RuntimeError('child processes import this module; run the worker under `if __name__ == "__main__":`')
        with draining(self.stop, owns_process=False):
            self._supervisor.run()
