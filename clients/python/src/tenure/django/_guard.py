"""The guard that keeps the tasks of a test from real workers, which use the real database."""

from __future__ import annotations

from .._http import Transport
from ..errors import TenureError
from ._settings import configured, is_testing


def guard_real_cluster(http: Transport) -> None:
    """Raise an error if a test is about to submit or change work outside of its test cluster."""
    nodes, test_place = http.place.nodes, Transport.test_place
    if not is_testing() or (test_place and set(nodes) <= set(test_place.nodes)):
        return
    if configured().IMMEDIATE is not False:
        raise TenureError(f"a test must not submit work to the cluster at {', '.join(nodes)}", code="usage", hint=HINT)


HINT = (
    "use `delay`, tenure.django.submit_on_commit or tenure.django.testing.cluster(); "
    "if that cluster is meant for tests, set TENURE['IMMEDIATE'] to False"
)
