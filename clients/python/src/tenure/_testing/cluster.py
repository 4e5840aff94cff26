"""The client that a test gets, through which it also reaches the cluster's nodes and workers.

``Dev`` is the process ``tenure dev`` that runs the nodes. It can also run a copy of the *program* under test beside
each node. The ``Timeline`` records the injected faults, and is printed if the test fails. A worker runs either in its
own process (``start_worker``), where faults can hit it, or in threads of the test process (``_worker_in_threads``).
"""

from __future__ import annotations

import os
import socket
import sys
import time
from collections.abc import Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from typing import Any

from .._forms.resources import Resources
from .._worker.modules import sources_of
from .._worker.offer import offer_of
from ..client import Client
from ..submitted import Task
from ..tasks import TaskFunction, by_kind
from ..worker import Worker
from . import POLL, TIMEOUT
from .dev import Dev
from .faults import Faults
from .functions import Tasks, functions_in, offer_for
from .timeline import Timeline
from .worker_main import Settings
from .workers import ClusterWorker


class Cluster(Client):
    """A client for a test cluster that can also inject faults. :func:`tenure.testing.cluster` creates it."""

    def __init__(self, dev: Dev, functions: list[TaskFunction[Any, Any]]) -> None:
        super().__init__(dev.addresses)
        self._dev = dev
        self._functions = functions
        self._timeline = Timeline()
        #: Kills, freezes and partitions nodes.
        self.faults = Faults(dev, self._http, self._timeline)
        #: The workers in the order in which they were first started, including stopped ones.
        self.workers: list[ClusterWorker] = []

    def address(self, node: int, variable: str) -> str:
        """Return ``HOST:PORT`` at which the program beside a node listens, for one of the cluster's ``ports``."""
        if variable not in self._dev.ports[node]:
            raise ValueError(f"the cluster was started without ports=[{variable!r}]")
        return self._dev.ports[node][variable]

    def start_worker(
        self,
        *tasks: Tasks,
        slots: int | None = None,
        processes: int | None = None,
        resources: Resources | None = None,
        labels: Mapping[str, str] | None = None,
        ttl: float = 10.0,
    ) -> ClusterWorker:
        """Start a worker in its own process, and wait until it has registered. It ends with the cluster.

        By default, it runs the tasks that the cluster was given. It imports their modules, so it does not see the mocks
        of the test. ``ttl`` is its lease in seconds, after which the tasks of a frozen worker are retried.
        """
        functions = functions_in(tasks) if tasks else self._functions
        known, offer = by_kind(functions), offer_for(functions, resources)
        self._check_kinds(set(known))
        settings = Settings(
            name=f"w{len(self.workers) + 1}",
            nodes=list(self.nodes),
            modules=sources_of(known),
            kinds=sorted(known),
            path=[str(directory) for directory in sys.path],
            argv=[str(word) for word in sys.argv],
            slots=slots,
            processes=processes,
            ttl=ttl,
            labels=dict(labels or {}),
            offer=offer_of(offer["resources"], offer.get("gpu_ids")),
        )
        worker = ClusterWorker(settings.name, settings.kinds, self._timeline, settings)
        worker._start()
        self.workers.append(worker)
        return worker

    def worker_of(self, task: Task[Any], timeout: float = TIMEOUT) -> ClusterWorker:
        """Wait until a task is assigned to one of :attr:`workers` that is neither stopped nor paused, and return it.

        The task's function may not have started yet. Raises :class:`RuntimeError` if the task has finished, and
        :class:`TimeoutError` after ``timeout`` seconds.
        """
        deadline = time.monotonic() + timeout
        while not (status := task.status())["is_final"]:
            # The workers of all attempts so far. The last one has the current attempt.
            names = [event.get("worker_name") for event in status["history"] if event["event"] == "assigned"]
            for worker in self.workers:
                if status["state"] == "assigned" and names[-1:] == [worker.name] and worker._is_active():
                    return worker
            if time.monotonic() > deadline:
                raise TimeoutError(f"no running worker of the test has received {task.id} within {timeout:g} s")
            time.sleep(POLL)
        raise RuntimeError(f"{task.id} has no worker, because it has already finished ({status['state']})")

    @contextmanager
    def _worker_in_threads(self, functions: list[TaskFunction[Any, Any]], **options: Any) -> Iterator[None]:
        """Run a worker inside this process during the block."""
        name = f"{socket.gethostname()}:{os.getpid()}"
        with running(Worker(functions, client=self, name=name, **options)):
            self.workers.append(ClusterWorker(name, list(by_kind(functions)), self._timeline))
            try:
                yield
            finally:
                self.faults._end()

    def _end_programs(self) -> None:
        """Shut down the program under test beside each node. Raise an error if a copy has failed, or fails to stop."""
        if not self._dev.has_failed:
            self.faults._end()
            self._dev.order("end")
            # The test's `with` statement is above `cluster` and its context manager.
            self._dev.give_warnings(stacklevel=4)

    def _report_failure(self) -> None:
        """Print the faults, and keep the logs."""
        self._timeline.print()
        print(f"tenure: the logs of the nodes are in {self._dev.keep_logs()}", file=sys.stderr, flush=True)

    def _end_faults(self) -> None:
        """Kill the worker processes, and let the nodes recover."""
        with ExitStack() as stack:
            stack.callback(self.faults._end)
            for worker in self.workers:
                stack.callback(worker._end)

    def _check_kinds(self, kinds: set[str]) -> None:
        """Check that a new worker process has task types, and shares none with a worker in threads."""
        if not kinds:
            raise ValueError("the worker has no tasks; pass task functions or their modules")
        for worker in self.workers:
            # Only a worker in threads has no settings.
            if worker._settings is None and (shared := kinds.intersection(worker._kinds)):
                raise ValueError(
                    f"a worker in threads of the test process also runs `{min(shared)}`, so faults of another worker "
                    "could miss that task; pass workers=0 to cluster() or fixture()"
                )


@contextmanager
def running(worker: Worker) -> Iterator[None]:
    """Run a worker from its registration until the end of the block, which stops its functions."""
    supervisor = worker._supervisor
    with ThreadPoolExecutor(1, thread_name_prefix="tenure-worker") as thread:
        outcome = thread.submit(worker.run)
        try:
            while not supervisor.is_registered.wait(POLL):
                if outcome.done():
                    outcome.result()
            yield
        finally:
            supervisor.abort()
    outcome.result()
