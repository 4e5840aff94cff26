"""The conditions and steps of :meth:`tenure.Kv.txn`.

::

    client.kv.txn(when=[txn.held(guard)], then=[txn.put("stock/apple", "41"), txn.delete("orders/7")])
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from ._forms.fields import encoded, millis
from ._http.bound import cluster_of

if TYPE_CHECKING:
    from datetime import timedelta

    from .coordination.guards import AsyncGuard, AsyncSession
    from .sessions import Guard, Session
    from .shards import AsyncShard, Shard


@dataclass(frozen=True)
class Condition:
    """A condition of a transaction."""

    _fields: Mapping[str, Any]
    #: The cluster that has issued the session id or the fencing token in the fields.
    _cluster: str | None = None


@dataclass(frozen=True)
class Operation:
    """A step of a transaction. It sees the writes of the steps before it."""

    _fields: Mapping[str, Any]
    #: The cluster that has issued the session id in the fields.
    _cluster: str | None = None


def held(guard: Guard | AsyncGuard | Shard | AsyncShard) -> Condition:
    """Require that a shard, or the lock or other primitive of a guard, is still held with its fencing token."""
    if not hasattr(guard, "fence") or not hasattr(guard, "_right"):
        raise TypeError(f"`held` needs a guard or a shard, not `{type(guard).__name__}`")
    # A shard keeps its session private.
    session = getattr(guard, "session", None) or getattr(guard, "_session", None)
    return Condition({"held": guard._right, "fence": guard.fence}, cluster_of(session))


def alive(session: Session | AsyncSession | str) -> Condition:
    """Require that a session has not ended. For another process, pass its id, such as :attr:`tenure.Holder.session`."""
    return Condition({"session": session if isinstance(session, str) else session.id}, cluster_of(session))


def at_revision(key: str, revision: int) -> Condition:
    """Require that a key was last written at this revision."""
    return Condition({"key": key, "revision": revision})


def equals(key: str, value: str | bytes) -> Condition:
    """Require that a key has this value."""
    return Condition({"key": key, **_value(value)})


def absent(key: str) -> Condition:
    """Require that a key does not exist."""
    return Condition({"key": key, "absent": True})


def present(key: str) -> Condition:
    """Require that a key exists."""
    return Condition({"key": key, "present": True})


def get(key: str) -> Operation:
    """Read a key into :attr:`tenure.TxnResult.values`."""
    return Operation({"get": key})


def put(
    key: str, value: str | bytes, *, session: Session | AsyncSession | None = None, ttl: float | timedelta | None = None
) -> Operation:
    """Set a key. It is removed when its ``session`` ends, or after ``ttl`` seconds."""
    owner = {"session": session.id} if session else {}
    expiry = {} if ttl is None else {"ttl_ms": millis(ttl)}
    return Operation({"put": key, **_value(value), **owner, **expiry}, cluster_of(session))


def delete(key: str) -> Operation:
    """Remove a key, if it exists."""
    return Operation({"delete": key})


def _value(value: str | bytes) -> dict[str, str]:
    if not isinstance(value, (str, bytes, bytearray)):
        raise TypeError(f"a value must be a string or bytes, not `{type(value).__name__}`; use json.dumps, for example")
    return encoded(value.encode() if isinstance(value, str) else value, "value")
