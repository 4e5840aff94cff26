"""The life of a supervisor: it starts its executors, and registers again whenever it has lost its lease.

The *supervisor* is the part of a Python worker that talks to the cluster. Its *executors* are the processes or threads
that run the functions. A *plan* says how many executors there are and how to start them, and the *pool* holds them. A
*registration* is the worker's session with the cluster, which lasts as long as its lease is renewed.

``run`` has two nested loops. Each iteration of the outer one (``_run_executors``) starts a new set of executors, and
each iteration of the inner one (``_serve``) registers once with those executors. ``Ready`` is the message in which an
executor reports that it has started, and which task types it runs.

The supervisor replaces all executors together in two cases: to reload changed files, and when ``tenure dev`` has
started a new cluster. That cluster reuses task ids and fencing tokens, so nothing that an executor remembers may stay.
"""

from __future__ import annotations

import os
import socket
import sys
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from typing import Any

from .._base.clock import now
from .._http import OtherCluster, Transport, is_transient, may_be_starting
from .._processes.cores import thread_limits
from .._processes.sources import Watch
from ..errors import TenureError
from .executors import ExecutorProcess, Listener
from .messages import Ready, Setup
from .pool import Plan, Pool
from .registration import Registration
from .reports import Notes


class Supervisor:
    """Runs tasks in the executors of a plan. ``connect`` finds the cluster, given the settings of an executor.

    With ``reloads``, it restarts its executors when their files change, and outlives executors that cannot start.
    """

    def __init__(
        self,
        plan: Plan,
        connect: Callable[[Mapping[str, str]], Transport],
        notes: Notes,
        *,
        ttl: float,
        name: str | None,
        labels: Mapping[str, str],
        offer: Mapping[str, Any],
        reloads: bool = False,
    ) -> None:
        if min(plan.executors, plan.slots, plan.max_tasks or 1, plan.max_memory or 1) < 1:
            raise ValueError("the numbers of processes and slots, and their limits, must be at least 1")
        if plan.executors * plan.slots > SLOTS_MAX:
            raise ValueError(f"a worker may have at most {SLOTS_MAX} slots in all of its processes")
        if not plan.stop_wait >= 0:
            raise ValueError(f"`stop_wait` is {plan.stop_wait}, but must be at least 0")
        self._plan = plan
        self._connect = connect
        self._notes = notes
        self._ttl = ttl
        self._name = name
        self._labels = dict(labels)
        #: The fields of the registration that describe the worker's resources, such as its GPUs.
        self._offer = offer
        self._reloads = reloads
        #: Watches the source files that the executors have imported.
        self._sources = Watch()
        #: True once the whole worker should end. A reload only sets ``_is_stopping``.
        self._must_exit = False
        #: Set when the present executors should take no more tasks.
        self._is_stopping = threading.Event()
        self._registration: Registration | None = None
        #: Set when the cluster knows the worker.
        self.is_registered = threading.Event()

    def stop(self) -> None:
        """Take no more tasks, and end after those that run."""
        self._must_exit = True
        self._is_stopping.set()

    def abort(self) -> None:
        """Stop the tasks that run, and end."""
        self.stop()
        if self._registration is not None:
            self._registration.abort()

    def run(self) -> None:
        """Run tasks until the worker is stopped. Each round of the loop starts a new set of executors."""
        interval = RELOAD_INTERVAL if self._reloads else WATCH_INTERVAL
        with self._sources.running(self._on_change, interval) if self._plan.has_processes else nullcontext():
            while not self._must_exit:
                self._run_executors()
                self._is_stopping = threading.Event()

    def _on_change(self, files: str) -> bool:
        """Reload or warn after source files have changed. Returns true to keep watching; a warning is given once."""
        if self._reloads:
            self._notes.event(f"{files} changed; reloading after the running tasks")
            self._is_stopping.set()
        else:
            self._notes.event(f"{files} changed, but the worker runs the old code; restart it, or use --reload")
        return self._reloads

    def _run_executors(self) -> None:
        """Start executors, and run tasks in them until they must end."""
        pool = Pool(self._plan, self._notes.event)
        pool.on_sources = self._sources.add
        has_start_failed = False
        try:
            has_start_failed = not self._open(pool)
            if not has_start_failed and pool.ready is not None:
                self._serve(pool, pool.ready)
        except OtherCluster:
            self._notes.event("`tenure dev` has started a new cluster; the worker starts anew")
        finally:
            pool.close()
        # After a failed start, wait for a change of the files or for a stop. The waits are short, because a signal
        # handler runs only between two of them.
        while has_start_failed and not self._is_stopping.wait(RELOAD_INTERVAL):
            pass

    def _open(self, pool: Pool) -> bool:
        """Start the executors. Returns false if that has failed, and a change of their files may fix it."""
        try:
            pool.open(self._is_stopping)
        except TenureError as error:
            # Waiting helps only if the worker reloads, and knows at least one file to watch.
            if not (self._reloads and self._sources):
                raise
            for line in (*f"error: {error}".splitlines(), "waits for a change of the files"):
                self._notes.event(line)
            return False
        return True

    def _serve(self, pool: Pool, ready: Ready) -> None:
        """Register and run tasks, and register again after each lost lease, until the executors must end."""
        for line in ready.notes:
            self._notes.event(line)
        http = self._connect(ready.settings)
        while registration := self._register(http, self._description(ready, pool.slots), pool):
            self._registration, http = registration, registration.link.http
            self._notes.event(f"runs {', '.join(ready.kinds)} for the node at {registration.link.node}")
            self.is_registered.set()
            registration.serve(self._is_stopping)
            self._await_resources(pool)

    def _register(self, http: Transport, description: dict[str, Any], pool: Pool) -> Registration | None:
        """Return a new registration, unless the worker stops. Only the first one has a time limit."""
        deadline, last_error = now() + FIRST_NODE_TIMEOUT, None
        while not self._is_stopping.is_set():
            try:
                return Registration(http, description, pool, self._notes)
            except TenureError as error:
                if self.is_registered.is_set() and is_transient(error):
                    # The worker was registered before, so it retries without a limit. It prints each new error.
                    if str(error) != last_error:
                        self._notes.event(str(error))
                elif not may_be_starting(error) or now() >= deadline:
                    # The error does not look like a node that is still starting, or the first wait has timed out.
                    raise
                elif last_error is None:
                    self._notes.event(f"waits up to {FIRST_NODE_TIMEOUT:g} s for a node: {error}")
                last_error = str(error)
            self._is_stopping.wait(0.5)
        return None

    def _await_resources(self, pool: Pool) -> None:
        """Wait until no function holds resources, since a new registration offers all of them."""

        def holders() -> list[str]:
            with pool.changed:
                return [run.start.attempt for run in pool.runs() if run.start.resources]

        if not self._is_stopping.is_set() and (attempts := holders()):
            self._notes.event(f"registers again when the resources of {', '.join(attempts)} are free")
        while holders() and not self._is_stopping.wait(0.05):
            pass

    def _description(self, ready: Ready, slots: int) -> dict[str, Any]:
        """Return the body of the request with which the worker registers."""
        host, pid = socket.gethostname(), os.getpid()
        return {
            "kinds": ready.kinds,
            "slots": slots,
            "ttl_ms": int(self._ttl * 1000),
            "name": self._name or f"{host}:{pid}",
            "host": host,
            "pid": pid,
            "can_move": True,
            **self._offer,
            **({"labels": self._labels} if self._labels else {}),
            **ready.declared,
        }


def process_plan(
    modules: Sequence[str],
    kinds: Sequence[str] | None,
    *,
    processes: int | None,
    slots: int | None,
    max_tasks: int | None,
    max_memory: int | None,
    stop_wait: float,
    checks_schedules: bool = False,
) -> Plan:
    """Return the plan for processes that import these modules. Without ``processes``, there is one with threads."""
    path, argv = [os.path.abspath(directory) for directory in sys.path], [str(word) for word in sys.argv]
    # With `processes` but without `slots`, a process has one slot, and further `async` functions may wait in it.
    async_max = ASYNC_MAX if processes is not None and slots is None else 0
    wanted = None if kinds is None else list(kinds)
    # `Setup` is the first message to each executor, which measures its memory only if there is a limit.
    setup = Setup(list(modules), wanted, path, argv, max_memory is not None, async_max, executors=processes or 1)
    limits = thread_limits(processes) if processes else {}

    def launch(listener: Listener, is_alone: bool, env: Mapping[str, str] | None) -> ExecutorProcess:
        # The worker prints only the notes of its first executor, so an executor checks the schedules only if no other
        # executor is ready yet. `is_alone` says that the process runs one function at a time.
        executor_setup = setup._replace(is_alone=is_alone, checks_schedules=checks_schedules and listener.ready is None)
        return ExecutorProcess(executor_setup, listener, env, limits)

    default_slots = SLOTS if processes is None else 1
    return Plan(
        launch=launch,
        has_processes=True,
        executors=1 if processes is None else processes,
        slots=default_slots if slots is None else slots,
        max_tasks=max_tasks,
        max_memory=max_memory,
        stop_wait=stop_wait,
    )


#: Time in seconds for which a worker waits for its first node.
FIRST_NODE_TIMEOUT = 60.0

#: Time in seconds between two checks of the source files: for a reload, and for a warning.
RELOAD_INTERVAL = 0.25
WATCH_INTERVAL = 1.0

#: The default of :attr:`Plan.stop_wait`, in seconds. The wait needs a limit: another function in the same process may
#: need a lock that the stopped function holds, and then never ends.
STOP_WAIT = 3600

#: Number of slots of a worker that was given neither slots nor processes.
SLOTS = 4

#: Number of ``async`` functions that wait in a process, if the worker was given no slots.
ASYNC_MAX = 100

#: Number of slots that a node allows.
SLOTS_MAX = 4096
