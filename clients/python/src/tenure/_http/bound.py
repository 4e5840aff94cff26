"""Requests on behalf of a session, which only the cluster that has opened the session may serve.

Suppose that a client holds the session ``s42``, and the cluster is replaced by a new one at the same addresses. The new
cluster may give ``s42`` to another client, whose session the first client must not use. So each request names the
cluster, and any other cluster refuses it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .transport import Hangup, Reply, Transport


class SessionTransport:
    """Names the cluster in each request, because a rebuilt cluster gives the id of the session to another client."""

    def __init__(self, http: Transport, opened: Reply) -> None:
        self._http = http.pinned()
        self._http.prepare_failover()
        self._cluster = cluster_header(opened.headers.get(CLUSTER_ID))

    @property
    def timeout(self) -> float:
        """The default timeout of a request, in seconds."""
        return self._http.timeout

    @property
    def is_closed(self) -> bool:
        """True if the client was closed."""
        return self._http._is_closed

    def send(
        self,
        method: str,
        path: str,
        body: bytes | dict[str, Any] | None = None,
        *,
        headers: Mapping[str, str] | None = None,
        **options: Any,
    ) -> Reply:
        """Send a request as :meth:`Transport.send` does."""
        return self._http.send(method, path, body, headers={**self._cluster, **(headers or {})}, **options)

    def renew(self, session: str, timeout: float) -> Reply:
        """Renew a session through the node that responds first."""
        return self._http.send_hedged("PUT", f"/v1/sessions/{session}", headers=self._cluster, timeout=timeout)

    def hang_up_on_close(self, wait: Hangup) -> None:
        """Let the closing of the client end a wait."""
        self._http.hang_up_on_close(wait)


class SessionId(str):
    """The id of a session in the body of a request, with the cluster that the request must name."""

    cluster: str | None = None

    @classmethod
    def of(cls, session: Any) -> SessionId:
        id = cls(session.id)
        id.cluster = cluster_of(session)
        return id


def cluster_of(session: object) -> str | None:
    """Return the id of the cluster that has opened a ``Session`` or an ``AsyncSession``, if its node has named it."""
    # An `AsyncSession` keeps its blocking session in `_session`.
    http = getattr(getattr(session, "_session", session), "_http", None)
    return http._cluster.get(CLUSTER_ID) if isinstance(http, SessionTransport) else None


def cluster_header(cluster: str | None) -> dict[str, str]:
    """Return the header that makes every other cluster refuse a request with the code ``no-session``."""
    return {CLUSTER_ID: cluster} if cluster else {}


#: The header in which a node names its cluster, and in which a client sends that name back.
CLUSTER_ID = "x-cluster-id"
