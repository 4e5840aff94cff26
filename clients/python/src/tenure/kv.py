"""The key-value store of a cluster."""

from __future__ import annotations

import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ._forms.fields import decoded, millis
from ._http import Reply, Transport, escape
from .errors import NotFound

if TYPE_CHECKING:
    from datetime import timedelta

    from .sessions import Session


@dataclass(frozen=True)
class Value:
    """The value of a key."""

    key: str
    value: bytes
    #: The revision of the last write. Pass it to ``put`` for a compare-and-set.
    revision: int

    @property
    def text(self) -> str:
        """The value, decoded as a UTF-8 string."""
        return self.value.decode()


@dataclass(frozen=True)
class Change:
    """A change of a key."""

    key: str
    revision: int
    #: The new value, or ``None`` if the key was removed.
    value: bytes | None


class Kv:
    """The key-value store of a cluster."""

    def __init__(self, http: Transport) -> None:
        self._http = http

    def get(self, key: str) -> Value | None:
        """Return a key's value and revision, or ``None`` if the key does not exist."""
        try:
            reply = self._http.send("GET", f"/v1/kv/{escape(key)}")
        except NotFound:
            return None
        return Value(key, reply.body, _revision(reply))

    def put(
        self,
        key: str,
        value: str | bytes,
        *,
        revision: int | None = None,
        absent: bool = False,
        session: Session | None = None,
        ttl: float | timedelta | None = None,
    ) -> int:
        """Set a key and return its new revision.

        With ``revision``, the key must currently have that revision. With ``absent``, it must not exist. Otherwise,
        :class:`Conflict` is raised. The key is removed when its ``session`` ends, or after ``ttl`` seconds.
        """
        headers = {"Content-Type": "application/octet-stream"}
        if revision is not None:
            headers["If-Match"] = str(revision)
        if absent:
            headers["If-None-Match"] = "*"
        options = [f"session={session.id}"] if session else []
        options += [f"ttl={millis(ttl)}ms"] if ttl is not None else []
        path = f"/v1/kv/{escape(key)}" + ("?" + "&".join(options) if options else "")
        body = value.encode() if isinstance(value, str) else value
        return int(self._http.send("PUT", path, body, headers=headers).json()["revision"])

    def delete(self, key: str, *, revision: int | None = None) -> bool:
        """Remove a key. Returns false if it did not exist."""
        headers = {} if revision is None else {"If-Match": str(revision)}
        try:
            self._http.send("DELETE", f"/v1/kv/{escape(key)}", headers=headers)
        except NotFound:
            return False
        return True

    def list(self, prefix: str = "") -> Iterator[Value]:
        """Yield the keys that have this prefix, in sorted order."""
        after = ""
        while True:
            path = f"/v1/kv?prefix={escape(prefix)}&after={escape(after)}"
            page = self._http.send("GET", path).json()
            for entry in page["keys"]:
                after = entry["key"]
                yield Value(after, decoded(entry, "value"), entry["revision"])
            if not page["more"]:
                return

    def watch(self, prefix: str = "", *, after: int | None = None, timeout: float | None = None) -> Iterator[Change]:
        """Yield every change to keys with this prefix, in order, starting now or after the revision ``after``.

        With ``timeout``, the iterator ends once nothing has changed for that long.
        """
        position, quiet = after, time.monotonic()
        while timeout is None or time.monotonic() - quiet < timeout:
            if position is None:
                # The list has the revision of the state that it shows.
                position = int(
                    self._http.send("GET", f"/v1/kv?prefix={escape(prefix)}&keys_only&limit=1").json()["revision"]
                )
            span = 20.0 if timeout is None else max(0.0, min(20.0, quiet + timeout - time.monotonic()))
            path = f"/v1/kv?watch&prefix={escape(prefix)}&from={position}&wait={int(span * 1000)}ms"
            page = self._http.send("GET", path, wait=span, timeout=30.0).json()
            position = int(page["next"])
            for change in page["changes"]:
                value = None if change.get("deleted") else decoded(change, "value")
                yield Change(change["key"], change["revision"], value)
                quiet = time.monotonic()


def _revision(reply: Reply) -> int:
    return int(reply.headers.get("x-revision", 0))


__all__ = ["Change", "Kv", "Value"]
