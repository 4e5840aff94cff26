"""The default client, through which ``function.delay(…)`` submits its tasks.

A test can do without a cluster: a *runner* (``LocalRunner``) then runs the submitted tasks in this process.
``local_runner`` decides where a task goes, by the first of these that applies:

1. The innermost ``using_runner`` block decides. :func:`tenure.testing.immediate` opens one with a runner, and
   :func:`using_client` opens one that chooses the default client.
2. If there is a test cluster, or the default client is a mock, the task goes to the default client.
3. A Django project in its immediate mode runs the task with its own runner.
4. The newest ``without_cluster`` block runs the task with its runner. :func:`tenure.testing.run` opens such a block.
5. The task goes to the cluster of the default client.

There are two sets of defaults: one for the time while a test cluster is in use, and one for all other times.
``_current_defaults`` chooses between them.

The module has no lock, because another thread could hold it at a ``fork``. Instead, replaceable values are kept in
lists and read with a slice, such as ``[:1]``. A slice is atomic, whereas another thread could empty the list between a
test of its length and an index. A client works in both forked processes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, TypeVar

from ._calls.project import Project
from ._http import Transport
from .aio import AsyncClient
from .client import Client
from .tasks import Call, task_of

if TYPE_CHECKING:
    from ._http.find import Place
    from ._immediate import LocalRunner
    from .submitted import Task

T = TypeVar("T")


class _Defaults:
    """The default client and runner, either outside tests or for one test cluster."""

    def __init__(self, test_place: Place | None) -> None:
        #: The addresses of the test cluster that these defaults belong to, or ``None`` outside tests.
        self.test_place = test_place
        #: The default client is the first item. Threads that race to create it may add more.
        self.clients: list[AsyncClient] = []
        #: Empty outside ``using_runner`` blocks. Otherwise its only item is the choice of the innermost block: a
        #: runner, or ``None`` for the default client.
        self.runners: list[LocalRunner | None] = []


_OUTSIDE_TESTS = _Defaults(None)

#: The defaults of the latest test cluster. The initial value is a placeholder, which the first test cluster replaces.
_in_test = _OUTSIDE_TESTS

#: The runners of the open ``without_cluster`` blocks, from the oldest to the newest.
_FALLBACK_RUNNERS: list[LocalRunner] = []


def _current_defaults() -> _Defaults:
    """Return the defaults that apply. Each test cluster begins with fresh ones, so no client leaks between tests."""
    global _in_test
    # `tenure.testing` sets `Transport.test_place` to the addresses of its test cluster while that is in use.
    if (place := Transport.test_place) is None:
        return _OUTSIDE_TESTS
    # Compare by identity, because a later test cluster may have the same addresses as an earlier one.
    if _in_test.test_place is not place:
        _in_test = _Defaults(place)
    return _in_test


def default_client() -> Client:
    """Return the client that ``function.delay(…)`` and ``tenure.django`` use, and that all threads share.

    Unless you have set one, the first call creates a :class:`tenure.Client` without arguments. During a test with
    :mod:`tenure.testing`, the default client uses the test cluster, even if another one was set before the test.
    """
    return default_async_client()._client


def set_default_client(client: Client | None) -> None:
    """Make this the default client of the process. With ``None``, the next use creates a new one."""
    _current_defaults().clients[:] = [] if client is None else [AsyncClient(client)]


@contextmanager
def using_client(client: Client) -> Iterator[None]:
    """Make this the default client of all threads during the block, for example a mock in a test."""
    clients = _current_defaults().clients
    before, clients[:] = clients[:1], [AsyncClient(client)]
    try:
        with using_runner(None):
            yield
    finally:
        clients[:] = before


@contextmanager
def using_runner(runner: LocalRunner | None) -> Iterator[None]:
    """Give the tasks of all threads to this runner during the block. ``None`` gives them to the default client."""
    runners = _current_defaults().runners
    before, runners[:] = runners[:1], [runner]
    try:
        yield
    finally:
        runners[:] = before


@contextmanager
def without_cluster(runner: LocalRunner) -> Iterator[None]:
    """Give this runner the tasks that would otherwise reach a real cluster. Blocks may end in any order."""
    _FALLBACK_RUNNERS.append(runner)
    try:
        yield
    finally:
        _FALLBACK_RUNNERS.remove(runner)


def submit(call: Call[T], options: Mapping[str, Any]) -> Task[T]:
    """Submit a task through the default client, or run it here."""
    if deferred := Project.current.submit_at_commit(call, options):
        return deferred
    if runner := local_runner():
        return runner.submit(call, options)
    _check_for_mock(call)
    return default_client().submit(call, **options)


async def submit_async(call: Call[T], options: Mapping[str, Any]) -> Task[T]:
    """The ``async`` variant of :func:`submit`."""
    if runner := local_runner():
        return await runner.submit_async(call, options)
    _check_for_mock(call)
    return await default_async_client().submit(call, **options)


def local_runner() -> LocalRunner | None:
    """Return the runner for the tasks of the default client, or ``None`` if they go to that client."""
    # The numbers refer to the list at the top of this module.
    # 1. A `using_runner` block decides, even if its choice is `None`.
    if innermost_choice := _current_defaults().runners[:1]:
        return innermost_choice[0]
    # 2. A test cluster or a mock receives the task through the default client.
    if Transport.test_place is not None or is_mocked():
        return None
    # 3. A Django project has a runner only in its immediate mode.
    if django_runner := Project.current.runner():
        return django_runner
    # 4. The newest `without_cluster` block supplies the runner.
    if newest_fallback := _FALLBACK_RUNNERS[-1:]:
        return newest_fallback[0]
    # 5. The task goes to a real cluster.
    return None


def is_mocked() -> bool:
    """Return true if the default client is a mock rather than a real client."""
    # `isinstance` would not do, because `Mock(spec=Client)` passes it.
    return any(not issubclass(type(one._client), Client) for one in _current_defaults().clients[:1])


def is_default(client: Client) -> bool:
    """Return true for the default client. This creates none."""
    return any(one._client is client for one in _current_defaults().clients[:1])


def _check_for_mock(call: Call[Any]) -> None:
    """Raise :class:`TypeError` for arguments that do not fit. A real client does this itself."""
    if is_mocked() and (function := task_of(call.kind)):
        function._parameters.check(call.args, call.kwargs)


def default_async_client() -> AsyncClient:
    """Return the asynchronous form of the default client."""
    clients = _current_defaults().clients
    while not (first := clients[:1]):
        clients.append(AsyncClient(Client()))
    return first[0]
