"""The request for a transaction whose sessions and guards may belong to another cluster.

Suppose that a program takes a lock, the cluster is rebuilt at the same address, and the program then sends a
transaction with the condition that it holds the lock. That condition must be false. But the new cluster issues the same
session ids and fencing tokens again, so a request that contains any must name their cluster in a header.

A request can name only one cluster, and every other cluster refuses the whole request. The client therefore sends it
once for each cluster that the transaction mentions, until one accepts it, and finally without naming a cluster. In each
try, the sessions and guards of the other clusters are replaced with a session that does not exist. Their conditions are
then false, and a put with such a session fails if its branch is executed.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from .._http import Transport
from .._http.bound import cluster_header
from ..errors import Lost, TenureError
from ..txn import Condition, Operation


def send_transaction(
    http: Transport, when: Sequence[Condition], then: Sequence[Operation], or_else: Sequence[Operation]
) -> Any:
    """Execute a transaction, and return the response."""

    def send(cluster: str | None) -> Any:
        body = {
            "when": [_fields_in(cluster, condition) for condition in when],
            "then": [_fields_in(cluster, step) for step in then],
            "or_else": [_fields_in(cluster, step) for step in or_else],
        }
        return http.send("POST", "/v1/txn", body, headers=cluster_header(cluster)).json()

    parts: list[Condition | Operation] = [*when, *then, *or_else]
    refusal: Lost | None = None
    for cluster in dict.fromkeys(part._cluster for part in parts if part._cluster):
        try:
            return send(cluster)
        except Lost as error:
            if _is_refused_for_session(error) and _is_other_cluster(http, cluster):
                refusal = error
            else:
                raise
    try:
        return send(None)
    except Lost as error:
        if refusal is not None and _is_refused_for_session(error):
            raise refusal from None  # The earlier refusal gives the reason. This error names only `NO_SESSION`.
        raise


def _is_refused_for_session(error: Lost) -> bool:
    """Return true if the cluster lacks a session of the request, and has certainly not executed the request.

    If an earlier try may have been executed, the conditions must not be reported as false.
    """
    return error.code == "no-session" and not error.maybe_applied


def _fields_in(cluster: str | None, part: Condition | Operation) -> Mapping[str, Any]:
    """Return the fields of a condition or a step for a request to this cluster."""
    if part._cluster in (None, cluster):
        return part._fields
    return {**(part._fields if isinstance(part, Operation) else {}), "session": NO_SESSION}


def _is_other_cluster(http: Transport, cluster: str) -> bool:
    """Return true if the nodes belong to another cluster than ``cluster``.

    The error code ``no-session`` does not prove that, because a put whose session has ended gets it, too. So this sends
    a transaction without steps, which only the wrong cluster refuses.
    """
    body = {"when": [{"session": NO_SESSION}]}
    try:
        http.send("POST", "/v1/txn", body, headers=cluster_header(cluster), repeatable=True)
    except Lost:
        return True
    except TenureError as error:
        error.maybe_applied = False  # This request changes nothing.
        raise
    return False


#: A session id that no cluster issues.
NO_SESSION = "s0"
