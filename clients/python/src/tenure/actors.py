"""Durable actors, which are written in Rust and run on nodes. Messages, replies and states are plain JSON data.

A durable actor is an object whose state and mailbox the cluster stores. :class:`Actor` sends messages to one actor, and
:class:`Actors` lists them. A *dead letter* is a sent message that failed permanently, and was set aside.
"""

from __future__ import annotations

import json
import uuid
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import timedelta
from itertools import islice
from typing import Any

from ._forms.fields import millis, record
from ._http import Transport, escape
from .errors import ActorFailed, Invalid


class Actor:
    """A durable actor, identified by its actor type (``kind``) and its key.

    A message takes effect only once, even if the client had to send it to several nodes.
    """

    def __init__(self, http: Transport, kind: str, key: str) -> None:
        self._http = http
        self._path = f"/v1/actors/{_path_segment('kind', kind)}/{_path_segment('key', key)}"
        self.kind = kind
        self.key = key

    def call(
        self,
        message: Any,
        *,
        once: str | None = None,
        keep: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> Any:
        """Send a message and return the reply. Raises :class:`ActorFailed` if the actor fails to handle it.

        ``once`` is an idempotency key: a second message with the same key is not handled, and receives the response to
        the first message. The key is retained for the period ``keep``, one hour by default. Reusing a key with another
        method raises :class:`Invalid`. If the handler fails, the key is freed, so a repeated message is handled. If the
        handler rejects the message, the key stays in use.

        ``timeout`` defaults to the client's timeout. After an error whose ``maybe_applied`` is true, the actor may
        still handle the message.
        """
        response = self._deliver("call", message, once, keep, timeout)
        if response["outcome"] == "replied":
            return response["reply"]
        failure = response["failure"]
        raise ActorFailed(self.kind, self.key, failure["reason"], failure["detail"], failure.get("rejection"))

    def send(
        self,
        message: Any,
        *,
        once: str | None = None,
        keep: float | timedelta | None = None,
        timeout: float | timedelta | None = None,
    ) -> str:
        """Add a message to the mailbox and return its id. The arguments are the same as for :meth:`call`.

        A message that fails permanently becomes a dead letter.
        """
        return str(self._deliver("send", message, once, keep, timeout)["id"])

    def state(self, default: Any = None, *, version: int | None = None) -> Any:
        """Return the stored state, or ``default`` if there is none. No node needs to host the actor.

        If you pass ``version``, raises :class:`ActorFailed` if the state was written by another version of the code.
        """
        view = self._http.send("GET", self._path).json()
        if version is not None and view.get("version") not in (None, version):
            detail = f"the state has version {view['version']}, not {version}"
            raise ActorFailed(self.kind, self.key, "unreadable-state", detail)
        return view.get("state", default)

    def inspect(self) -> ActorView:
        """Return the state, the timers, the length of the mailbox and the host."""
        view = self._http.send("GET", self._path).json()
        timers = {timer["name"]: timedelta(milliseconds=timer["left_ms"]) for timer in view["timers"]}
        return record(ActorView, {**view, "timers": timers})

    def remove(self) -> bool:
        """Remove the state, the timers and the waiting messages. Returns false if there were none."""
        return self._http.delete(self._path)

    def _deliver(
        self,
        verb: str,
        message: Any,
        once: str | None,
        keep: float | timedelta | None,
        timeout: float | timedelta | None,
    ) -> Any:
        timeout_ms = millis(self._http.timeout if timeout is None else timeout)
        # Every message has an idempotency key: the caller's, or else a random one. The cluster must keep it for as long
        # as a retry of this request may arrive. Only the caller's key is of use after that.
        keep_ms = min(timeout_ms + millis(LATE_REQUEST), millis(KEEP_MAX))
        if once is not None:
            keep_ms = max(keep_ms, millis(KEEP if keep is None else keep))
        elif keep is not None:
            raise Invalid("`keep` requires an idempotency key", code="usage", hint="give `once`, too")
        new = {"message": message, "once": uuid.uuid4().hex if once is None else once, "keep_ms": keep_ms}
        # The cluster stores exactly this JSON and limits its size, so it is compact.
        body = json.dumps(new, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()
        path, headers = f"{self._path}/{verb}", {"Content-Type": "application/json"}
        # With this header, the cluster frees the idempotency key if the handler fails, so that the caller can send the
        # message again under the same key. A random key must stay in use, or a late copy of the request could still
        # take effect.
        if once is not None:
            headers["Tenure-Free-Key"] = "1"
        return self._http.send("POST", path, body, headers=headers, repeatable=True, timeout=timeout_ms / 1000).json()


class Actors:
    """Lists a cluster's actors, and manages their dead letters."""

    def __init__(self, http: Transport) -> None:
        self._http = http

    def kinds(self) -> Iterator[ActorKind]:
        """Yield the actor types that have hosts or stored data, sorted by name."""
        return (record(ActorKind, row) for row in self._http.rows("/v1/actors", "kinds"))

    def list(self, kind: str) -> Iterator[ActorRow]:
        """Yield the actors of this type that have a state, messages or timers, sorted by key."""
        return (record(ActorRow, row) for row in self._http.rows(f"/v1/actors/{_path_segment('kind', kind)}", "actors"))

    def singletons(self) -> Iterator[Singleton]:
        """Yield the singletons, sorted by name. Only Rust code can send messages to them."""
        return (record(Singleton, row) for row in self._http.rows("/v1/singletons", "singletons"))

    def dead_letters(self, kind: str) -> Iterator[DeadLetter]:
        """Yield the dead letters of this actor type, oldest first."""
        rows = self._http.rows(f"/v1/dead-letters/{_path_segment('kind', kind)}", "dead_letters")
        return (record(DeadLetter, {**row, **row["failure"]}) for row in rows)

    def retry_dead(self, kind: str, ids: str | Iterable[str]) -> int:
        """Put dead letters back into their mailboxes, unless the mailboxes are full. Returns how many were moved."""
        return self._change_dead("retry", kind, ids)

    def remove_dead(self, kind: str, ids: str | Iterable[str]) -> int:
        """Remove dead letters, and return how many were removed."""
        return self._change_dead("remove", kind, ids)

    def _change_dead(self, verb: str, kind: str, ids: str | Iterable[str]) -> int:
        path, count = f"/v1/dead-letters/{_path_segment('kind', kind)}/{verb}", 0
        # `ids` may be a lazy iterator over `dead_letters()`, so it is read to its end first. Otherwise it could yield a
        # message again that this call has retried, and that has failed once more.
        rest = iter([ids] if isinstance(ids, str) else tuple(ids))
        while part := tuple(islice(rest, IDS_MAX)):
            count += self._http.send("POST", path, {"ids": part}, repeatable=False).json()["count"]
        return count


@dataclass(frozen=True)
class ActorView:
    """The stored data of an actor, and its host."""

    #: The state, and the version of the code that wrote it. Both are ``None`` if no state is stored.
    state: Any
    version: int | None
    #: The revision of the last change of the state, or zero.
    revision: int
    #: The number of messages in the mailbox.
    waiting: int
    #: The time until each timer fires.
    timers: Mapping[str, timedelta]
    shard: int
    #: The node that hosts the actor, and its fencing token.
    node: str | None
    fence: int | None


@dataclass(frozen=True)
class ActorKind:
    """An actor type, with its counts of hosts, stored states, waiting messages, timers and dead letters."""

    kind: str
    hosts: int
    actors: int
    waiting: int
    timers: int
    dead_letters: int


@dataclass(frozen=True)
class ActorRow:
    """One actor in the result of :meth:`Actors.list`."""

    key: str
    #: The size of the state, and the revision of its last change. Both are zero if no state is stored.
    state_bytes: int
    revision: int
    #: The number of messages in the mailbox.
    waiting: int


@dataclass(frozen=True)
class Singleton:
    """An actor that runs on one node of the cluster at a time."""

    name: str
    #: The node that runs the singleton, and its fencing token.
    node: str | None
    fence: int | None
    #: The number of nodes that offer to run it.
    hosts: int
    #: The number of messages that the cluster stores for it.
    waiting: int


@dataclass(frozen=True)
class DeadLetter:
    """A message that was set aside because it failed permanently and no caller was waiting for the reply."""

    id: str
    key: str
    message: Any
    #: The last failure, as in :class:`ActorFailed`.
    reason: str
    detail: str


def _path_segment(what: str, name: str) -> str:
    """Return a name as a part of a path. An empty one would lead to another route."""
    if not name:
        raise Invalid(f"the {what} of an actor cannot be empty", code="invalid")
    return escape(name)


#: The default and the longest time for which the cluster stores an idempotency key.
KEEP = timedelta(hours=1)
KEEP_MAX = timedelta(days=30)

#: Time for which a key is stored beyond the timeout. A frozen node may still hold a request that this client has given
#: up. If it resumes within this time, the key keeps the message from being handled twice.
LATE_REQUEST = timedelta(minutes=10)

#: The greatest number of dead letters in one request.
IDS_MAX = 4096

__all__ = ["Actor", "ActorKind", "ActorRow", "ActorView", "Actors", "DeadLetter", "Singleton"]
