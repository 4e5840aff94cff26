"""A real cluster and a worker for the tests of a Django project."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from .. import testing
from .._forms.resources import Resources
from .._testing.functions import offer_for
from .._worker import modules
from ..testing import children, sent, signals
from ._tasks import known_queues, labels_of, make_functions


@contextmanager
def cluster(*, slots: int = 1, resources: Resources | None = None) -> Iterator[testing.Cluster]:
    """Start an empty cluster and a worker for all of the project's tasks, like :func:`tenure.testing.cluster`.

    The tasks run in threads of this process, so they use the test database. They see only committed data, so use a
    ``TransactionTestCase``.
    """
    make_functions()
    functions = list(modules.find((), None).values())
    offer = offer_for(functions, resources)
    with testing.cluster() as client:
        labels = labels_of(*known_queues())
        with client._worker_in_threads(functions, slots=slots, labels=labels, **offer):
            yield client


__all__ = ["children", "cluster", "sent", "signals"]
