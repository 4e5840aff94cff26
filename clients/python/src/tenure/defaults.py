"""The default client, through which ``function.delay(…)`` submits its tasks.

The module has no lock, because another thread could hold it at a ``fork``. A client itself works in both processes.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from ._http import Transport
from .aio import AsyncClient
from .client import Client


def default_client() -> Client:
    """Return the client that ``function.delay(…)`` uses, and that all threads share.

    Unless you have set one, the first call creates a :class:`tenure.Client` without arguments. During a test with
    :mod:`tenure.testing`, the default client uses the test cluster, even if another one was set before the test.
    """
    return default_async_client()._client


def set_default_client(client: Client | None) -> None:
    """Make this the default client of the process. With ``None``, the next use creates a new one."""
    _choice().clients[:] = [] if client is None else [AsyncClient(client)]


@contextmanager
def using_client(client: Client) -> Iterator[None]:
    """Make this the default client of all threads during the block, for example a mock in a test."""
    clients = _choice().clients
    before, clients[:] = clients[:1], [AsyncClient(client)]
    try:
        yield
    finally:
        clients[:] = before


def default_async_client() -> AsyncClient:
    """Return the asynchronous form of the default client."""
    clients = _choice().clients
    while not (first := clients[:1]):
        clients.append(AsyncClient(Client()))
    return first[0]


class _Choice:
    """The default client outside tests, or for one test cluster."""

    def __init__(self, test_place: object) -> None:
        self.test_place = test_place
        #: The first one counts. Threads that race to create it may add more.
        self.clients: list[AsyncClient] = []


def _choice() -> _Choice:
    global _in_test
    if (place := Transport.test_place) is None:
        return _OUTSIDE_TESTS
    if _in_test.test_place is not place:
        _in_test = _Choice(place)
    return _in_test


_OUTSIDE_TESTS = _in_test = _Choice(None)
