"""A worker that an application starts by itself."""

from __future__ import annotations

import logging
import weakref
from collections.abc import Callable, Iterable, Mapping
from typing import Any

from ._forms.resources import Resources
from ._worker import modules
from ._worker.children import ChildThread
from ._worker.offer import offer_of
from ._worker.pool import Plan
from ._worker.reports import Notes
from ._worker.signals import draining
from ._worker.supervisor import SLOTS, STOP_WAIT, Supervisor, process_plan
from .client import Client
from .tasks import SERVED, by_kind


class Worker:
    """Runs the tasks of these functions.

    Without ``processes``, they run in threads of this process, at most ``slots`` at the same time. Such a function can
    only be asked to stop. With ``processes``, so many children import the modules of the functions, and each has
    ``slots`` threads, by default one. A child is renewed after ``max_tasks`` tasks, or above ``max_memory`` bytes.
    Before a child is killed to stop a function, its other functions get up to ``stop_wait`` seconds to finish.

    The worker offers the ``resources`` once, for all of its processes. ``gpu_ids`` names its GPUs. Only with
    ``processes`` does a task get variables such as ``CUDA_VISIBLE_DEVICES``. In a thread, it must read
    ``tenure.current().gpu_ids``.

    ``note`` gets lines about the worker and about failures.

    Without ``processes``, the worker captures no output and kills no programs. It then works with gevent, if the
    patches precede the import of this package.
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
            limits = {"slots": slots, "max_tasks": max_tasks, "max_memory": max_memory}
            plan = process_plan(
                modules.sources_of(known),
                sorted(known),
                takes_all=False,
                processes=processes,
                stop_wait=stop_wait,
                **limits,
            )
        elif max_tasks is None and max_memory is None:
            plan = Plan(lambda listener, *_: ChildThread(known, listener), False, 1, SLOTS if slots is None else slots)
        else:
            raise ValueError("`max_tasks` and `max_memory` need `processes`")
        if processes is None and "gpus" in offer.get("resources", ()):
            logging.getLogger("tenure").warning(
                "tasks in threads see all GPUs; give the worker `processes`, or use only `tenure.current().gpu_ids`"
            )
        http, notes = (client or Client())._http, Notes(event=note, routine=lambda line: None)
        self._supervisor = Supervisor(plan, lambda _: http, notes, ttl=ttl, name=name, labels=labels or {}, offer=offer)
        SERVED[id(self)] = known
        self._forget = weakref.finalize(self, SERVED.pop, id(self))

    def stop(self) -> None:
        """Take no more tasks. :meth:`run` returns when those that run have ended."""
        self._supervisor.stop()

    def run(self) -> None:
        """Run tasks until :meth:`stop` is called.

        In the main thread, SIGTERM and Ctrl-C call it, unless the application has its own handlers for them.
        """
        if modules.is_loading:
            raise RuntimeError('child processes import this module; run the worker under `if __name__ == "__main__":`')
        try:
            with draining(self.stop, owns_process=False):
                self._supervisor.run()
        finally:
            self._forget()
