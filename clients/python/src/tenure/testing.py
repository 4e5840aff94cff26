"""A real cluster and a worker for the tests of an application.

With pytest, this line in ``conftest.py`` gives the fixture ``cluster``::

    cluster = tenure.testing.fixture(jobs)

There, :meth:`tenure.Task.skip` ends a sleep of a workflow. :func:`run` and :func:`signals` test one without a cluster.
"""

from __future__ import annotations

import asyncio
import importlib
import json
import os
import shutil
import signal
import subprocess
import sysconfig
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from contextvars import copy_context
from pathlib import Path
from types import ModuleType
from typing import Any, TypeVar, Union
from unittest import mock

from ._forms.resources import Resources, amounts_of
from ._forms.values import dumps
from ._http import Transport
from ._processes.lifeline import Tied
from ._submission.describe import describe
from ._worker.modules import functions_of
from ._workflows.local import inbox
from ._workflows.local.attempts import ResumingTask
from ._workflows.local.inbox import Signal
from ._workflows.local.loop import LocalLoop
from ._workflows.local.task import FAKES
from .client import Client
from .errors import TenureError
from .tasks import Call, TaskFunction, as_task
from .worker import Worker

T = TypeVar("T")

#: A function, a module with functions, or the name of one.
Tasks = Union[Callable[..., Any], ModuleType, str]


@contextmanager
def cluster(
    *tasks: Tasks,
    nodes: int = 1,
    slots: int | None = None,
    processes: int | None = None,
    resources: Resources | None = None,
) -> Iterator[Client]:
    """Start an empty cluster and a worker for these tasks, and yield a client.

    Inside the block, every :class:`tenure.Client` that does not specify a cluster uses this one, and so do programs
    that you start. Unless you pass ``processes``, the functions run in threads of this process, so they see its mocks.
    The binary is ``TENURE_BINARY``, or else the ``tenure`` in this Python environment or on ``PATH``.

    The worker offers ``resources``. By default, it pretends to have everything that the tasks' decorators request,
    taken together.
    """
    functions = _functions(tasks)
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-")))
        # No test may reach the cluster that the environment names.
        others = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
        addresses = stack.enter_context(_nodes(nodes, folder, others))
        stack.enter_context(_environment({"TENURE_NODES": ",".join(addresses), "TENURE_CONTEXT": str(folder)}))
        client = stack.enter_context(Client(addresses))
        _wait_for_version(client)
        stack.enter_context(mock.patch.object(Transport, "test_place", client._http.place))
        if tasks:
            offer = _offer_for(functions, resources)
            stack.enter_context(_running(Worker(functions, slots=slots, processes=processes, client=client, **offer)))
        yield client


def fixture(*tasks: Tasks, scope: str = "function", **options: Any) -> Any:
    """Return a pytest fixture that yields the client from :func:`cluster`.

    The fixture is named after the variable that you assign it to.
    """

    def tenure_cluster() -> Iterator[Client]:
        with cluster(*tasks, **options) as client:
            yield client

    return importlib.import_module("pytest").fixture(scope=scope)(tenure_cluster)


def run(call: Call[T], *, attempts: int = 100_000) -> T:
    """Run ``function.with_args(…)`` in this thread, without a cluster, and return its result or raise its error.

    As on a cluster, a workflow starts from the top after each wait, and is retried, but no time passes. If it fails,
    its steps' undo tasks and its failure hook run. A task without steps runs once. Effects are not applied.

    Raises :class:`tenure.Fatal` if a task would pause, or has not finished after ``attempts`` attempts.
    """
    with closing(LocalLoop()) as loop:
        result: T = ResumingTask(call, describe(call), loop.finish, attempts=attempts).run()
        return result


async def run_async(call: Call[T], *, attempts: int = 100_000) -> T:
    """The ``async`` variant of :func:`run`. ``async`` functions run in this event loop, and others in a thread."""
    loop = asyncio.get_running_loop()

    def finish(coroutine: Coroutine[Any, Any, Any]) -> Any:
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()

    # Many runs at once would occupy all threads of the loop, which the code of their steps needs.
    thread = ThreadPoolExecutor(1, thread_name_prefix="tenure-test")
    running = thread.submit(copy_context().run, ResumingTask(call, describe(call), finish, attempts=attempts).run)
    thread.shutdown(wait=False)
    result: T = await asyncio.wrap_future(running)
    return result


@contextmanager
def signals(values: Mapping[str, Any] | None = None, /, **named: Any) -> Iterator[None]:
    """Provide these signals to every workflow that runs without a cluster in the block. Other signals time out."""
    given = {**(values or {}), **named}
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
    """Replace child tasks and undo tasks with these functions, in every workflow that runs without a cluster.

    Each key is a task type or a task function.
    """
    by_kind = {kind if isinstance(kind, str) else as_task(kind).kind: fake for kind, fake in fakes.items()}
    with mock.patch.dict(FAKES, by_kind):
        yield


def _functions(tasks: tuple[Tasks, ...]) -> list[TaskFunction[Any, Any]]:
    given = [importlib.import_module(one) if isinstance(one, str) else one for one in tasks]
    modules = [one for one in given if not callable(one)]
    return [*map(as_task, filter(callable, given)), *functions_of(*modules)]


def _offer_for(functions: list[TaskFunction[Any, Any]], resources: Resources | None) -> dict[str, Any]:
    if resources is not None:
        return {"resources": resources}
    total: Counter[str] = Counter()
    for function in functions:
        total.update(amounts_of(function._declared.get("resources", {})))
    total["memory"] += total["memory"] // 8  # The cluster rounds the memory of a task up by so much at most.
    return {"resources": total, "gpu_ids": range(total["gpus"])}


def _binary() -> str:
    found = os.environ.get("TENURE_BINARY") or shutil.which("tenure", path=sysconfig.get_path("scripts"))
    binary = shutil.which(found or "tenure")
    if binary is None:
        hint = "install the wheel that has it, add it to PATH, or name it in TENURE_BINARY"
        raise TenureError(f"the program `{found or 'tenure'}` was not found", code="config", hint=hint)
    return binary


@contextmanager
def _nodes(count: int, folder: Path, environment: Mapping[str, str]) -> Iterator[list[str]]:
    """Run ``tenure dev``, and yield the addresses of its nodes."""
    command = [_binary(), "dev", "-n", str(count), "-o", "json"]
    own = {**environment, "TENURE_CONTEXT": str(folder), "TMPDIR": str(folder)}
    with open(folder / "log", "wb") as log:
        dev = Tied(command, signal.SIGTERM, stdout=subprocess.PIPE, stderr=log, env=own)
    assert dev.process.stdout is not None
    limit = threading.Timer(TIMEOUT, dev.kill)
    limit.start()
    try:
        text = b""
        while not text.endswith(b"\n}\n") and (line := dev.process.stdout.readline()):
            text += line
        limit.cancel()
        started = json.loads(text) if text.endswith(b"\n}\n") else {}
        if "nodes" not in started:
            said = text.decode(errors="replace") + (folder / "log").read_text(errors="replace")
            raise TenureError(f"the cluster did not start: {said[-2000:]}", code="config")
        yield [node["http"] for node in started["nodes"]]
    finally:
        limit.cancel()
        dev.process.terminate()
        try:
            dev.process.communicate(timeout=TIMEOUT)
        finally:
            dev.kill()
            dev.wait()


def _wait_for_version(client: Client) -> None:
    """Wait until the cluster has all features. A new one begins with the first version, and then raises it."""
    end = time.monotonic() + TIMEOUT
    while (client.status().get("version") or 0) < VERSION:
        if time.monotonic() > end:
            raise TenureError(f"the cluster has not reached version {VERSION}", code="config", hint="upgrade `tenure`")
        time.sleep(0.01)


@contextmanager
def _environment(values: Mapping[str, str]) -> Iterator[None]:
    with mock.patch.dict(os.environ, values):
        for name in ("TENURE_TOKEN", "TENURE_CA"):
            os.environ.pop(name, None)
        yield


@contextmanager
def _running(worker: Worker) -> Iterator[None]:
    """Run a worker from its registration until the end of the block, which stops its functions."""
    supervisor = worker._supervisor
    with ThreadPoolExecutor(1, thread_name_prefix="tenure-worker") as thread:
        running = thread.submit(worker.run)
        try:
            while not supervisor.is_registered.wait(0.01):
                if running.done():
                    running.result()
            yield
        finally:
            supervisor.abort()
    running.result()


#: The cluster version that this package is made for.
VERSION = 9

#: Time in seconds in which the cluster must start, and end.
TIMEOUT = 60.0

__all__ = ["children", "cluster", "fixture", "run", "run_async", "sent", "signals"]
