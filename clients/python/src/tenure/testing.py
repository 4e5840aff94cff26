"""A real cluster and workers for the tests of an application, which can kill, freeze and partition them.

With pytest, this line in ``conftest.py`` gives the fixture ``cluster``::

    cluster = tenure.testing.fixture(jobs)

On that cluster, :meth:`tenure.Task.skip` ends a workflow's sleep early. :func:`run` and :func:`signals` test a workflow
without a cluster, and :func:`immediate` tests code that calls ``delay``.
"""

from __future__ import annotations

import importlib
import os
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, TypeVar
from unittest import mock

from ._calls.project import Project
from ._defaults import using_runner, without_cluster
from ._forms.resources import Resources
from ._forms.values import dumps
from ._http import Transport
from ._immediate import ATTEMPTS, LocalRunner
from ._submission.describe import describe
from ._testing import dev
from ._testing.chaos import InjectedFault
from ._testing.cluster import Cluster
from ._testing.cluster import running as _running  # noqa: F401 - for the tests of this package
from ._testing.faults import Faults
from ._testing.functions import Tasks, functions_in, offer_for
from ._testing.workers import ClusterWorker
from ._workflows.local import inbox
from ._workflows.local.inbox import Signal
from ._workflows.local.task import FAKES
from .tasks import Call, as_task

T = TypeVar("T")


@contextmanager
def cluster(
    *tasks: Tasks,
    nodes: int = 1,
    workers: int | None = None,
    slots: int | None = None,
    processes: int | None = None,
    resources: Resources | None = None,
    program: Sequence[str | os.PathLike[str]] = (),
    ports: Sequence[str] = (),
    proxies: Mapping[str, str] | None = None,
) -> Iterator[Cluster]:
    """Start an empty cluster and a worker for these tasks, and yield a client.

    Inside the block, every :class:`tenure.Client` that does not specify a cluster uses this one, and so do programs
    that you start. Unless you pass ``processes`` or ``workers``, the functions run in threads of this process, so they
    see its mocks. The binary is ``TENURE_BINARY``, or else the ``tenure`` in this Python environment or on ``PATH``.

    The worker offers ``resources``. By default, it pretends to have everything that the tasks' decorators request,
    taken together.

    To test under faults, pass ``nodes=3`` and use :attr:`Cluster.faults`. With ``workers``, that many workers run in
    their own processes, so the test can kill and freeze them. If the block fails, the faults are printed, and the
    logs are kept.

    ``program`` is the command of a service. One copy runs beside each node, reaches only that node, and shares its
    faults. Each copy gets a free port in every environment variable of ``ports``; see :meth:`Cluster.address`.
    ``proxies`` maps environment variables to ``HOST:PORT`` or a URL, such as a database URL. Each copy gets the address
    of its own proxy there, which :meth:`Faults.run` stalls, delays, resets and refuses.
    """
    functions = functions_in(tasks)
    if workers is not None and workers < 0:
        raise ValueError(f"`workers` is {workers}, but must be at least 0")
    flags = _program_flags(program, ports, proxies or {})
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-")))
        # No test may reach the cluster that the environment names.
        base_environment = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        # The nodes are started by a `tenure dev` process.
        started = stack.enter_context(dev.running(nodes, directory, base_environment, flags))
        stack.enter_context(
            _environment({"TENURE_NODES": ",".join(started.addresses), "TENURE_CONTEXT": str(directory)})
        )
        client = stack.enter_context(Cluster(started, functions))
        # From here on, a client that names no cluster connects to this one.
        stack.enter_context(mock.patch.object(Transport, "test_place", client._http.place))
        if tasks and workers is None:
            offer = offer_for(functions, resources)
            stack.enter_context(client._worker_in_threads(functions, slots=slots, processes=processes, **offer))
        # The stack unwinds in reverse order, so the faults end before the worker and the cluster stop.
        stack.callback(client._end_faults)
        for _ in range(workers or 0):
            client.start_worker(slots=slots, processes=processes, resources=resources)
        try:
            yield client
            if program:
                client._end_programs()
        except BaseException:
            client._report_failure()
            raise


def fixture(*tasks: Tasks, scope: str = "function", **options: Any) -> Any:
    """Return a pytest fixture that yields the client from :func:`cluster`.

    The fixture is named after the variable that you assign it to.
    """

    def tenure_cluster(request: Any) -> Iterator[Cluster]:
        with cluster(*tasks, **options) as client:
            # pytest does not pass the exception of a test to its fixtures.
            failures = request.session.testsfailed
            yield client
            if request.session.testsfailed > failures:
                client._report_failure()

    return importlib.import_module("pytest").fixture(scope=scope)(tenure_cluster)


def run(call: Call[T], *, attempts: int = ATTEMPTS) -> T:
    """Run ``function.with_args(…)`` in this thread, without a cluster, and return its result or raise its error.

    As on a cluster, a workflow starts from the top after each wait, and is retried, but no time passes. If it fails,
    its steps' undo tasks and its failure hook run. The tasks that it has spawned run after it has finished, and their
    failures are only logged. A task without steps runs once. Effects are not applied. If it calls ``delay``, that
    task runs as in :func:`immediate`, unless the test has a cluster or has replaced the default client.

    Raises :class:`tenure.Fatal` if a task would pause, or has not finished after ``attempts`` attempts.
    """
    with without_cluster(runner := LocalRunner(attempts)):
        result: T = runner.run(call, describe(call))
        return result


async def run_async(call: Call[T], *, attempts: int = ATTEMPTS) -> T:
    """The ``async`` variant of :func:`run`. ``async`` functions run in this event loop, and others in a thread."""
    # `describe` returns the task as it would be submitted to a cluster, with its input and its options.
    new_task = describe(call)
    with without_cluster(runner := LocalRunner(attempts)):
        result: T = await runner.wait(lambda finish: runner.task(call, new_task, finish).run())
        return result


@contextmanager
def immediate() -> Iterator[None]:
    """Make ``delay`` and :meth:`tenure.Call.submit` run their task as :func:`run` does, in all threads.

    They return when the task has finished. Its handle has the status and the result, and an error of the task is logged
    instead of being raised. Options that need a cluster, such as ``key``, ``start`` and ``timeout``, have no effect.

    Every task has the id ``t0``, and the methods of a client still need a cluster. Unlike on a worker, the task sees
    the context variables of its caller, such as Flask's request, and the hooks of ``around_attempt`` do not run.
    """
    # A runner runs tasks in this process. A Django project may bring its own.
    with using_runner(Project.current.runner() or LocalRunner()):
        yield


@contextmanager
def signals(values: Mapping[str, Any] | None = None, /, **named: Any) -> Iterator[None]:
    """Provide these signals to every workflow that runs without a cluster in the block. Other signals time out."""
    given = {**(values or {}), **named}
    # `PLAIN` has one signal for each name, as opposed to the queued signals of `sent`.
    with mock.patch.dict(inbox.PLAIN, {name: Signal(name, dumps(value)) for name, value in given.items()}):
        yield


@contextmanager
def sent(name: str, /, *values: Any) -> Iterator[None]:
    """Queue these signals for every workflow that runs without a cluster, as :meth:`tenure.Task.send` does.

    They are queued after the signals of enclosing blocks. Without values, one signal with the value ``None`` is queued.
    The usual limits on queued signals apply.
    """
    queue = inbox.QUEUED + [Signal(name, dumps(value)) for value in values or [None]]
    inbox.check_queue(queue)
    with mock.patch.object(inbox, "QUEUED", queue):
        yield


@contextmanager
def children(fakes: Mapping[Any, Callable[..., Any]], /) -> Iterator[None]:
    """Replace child, spawned and undo tasks with these functions, in every workflow that runs without a cluster.

    Each key is a task type or a task function.
    """
    by_kind = {kind if isinstance(kind, str) else as_task(kind).kind: fake for kind, fake in fakes.items()}
    with mock.patch.dict(FAKES, by_kind):
        yield


def _program_flags(program: Sequence[Any], ports: Sequence[str], proxies: Mapping[str, str]) -> list[str]:
    """Return the arguments with which ``tenure dev`` runs a program."""
    if isinstance(program, str) or isinstance(ports, str):
        raise TypeError('`program` and `ports` are lists, as in program=[sys.executable, "app.py"], ports=["PORT"]')
    if not program and (ports or proxies):
        raise ValueError("`ports` and `proxies` need a `program`")
    flags = [f"--port={name}" for name in ports] + [f"--proxy={name}={target}" for name, target in proxies.items()]
    return [*flags, "--", *map(os.fspath, program)] if program else []


@contextmanager
def _environment(values: Mapping[str, str]) -> Iterator[None]:
    """Set these environment variables, and hide the credentials of any real cluster, until the block ends."""
    with mock.patch.dict(os.environ, values):
        for name in ("TENURE_TOKEN", "TENURE_CA"):
            os.environ.pop(name, None)
        yield


__all__ = [
    "Cluster",
    "ClusterWorker",
    "Faults",
    "InjectedFault",
    "Tasks",
    "children",
    "cluster",
    "fixture",
    "immediate",
    "run",
    "run_async",
    "sent",
    "signals",
]
