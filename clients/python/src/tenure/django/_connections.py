"""Hooks that treat Django's connections in an attempt as Django treats them in a request.

Django keeps database connections by thread, and cache backends by context. Each attempt has a new context, and an
``async`` one also has a new thread for its queries. Without these hooks, attempts would keep opening new
connections. So an attempt borrows the connections and backends of an earlier attempt from free lists, has them to
itself, and returns them at its end.

Three hooks run around an attempt. ``lend_caches`` lends it the cache backends. ``renew_connections`` serves a blocking
attempt, whose thread keeps its database connections. ``isolate_connections`` serves an ``async`` attempt, and lends it
database connections.
"""

from __future__ import annotations

import asyncio
import select
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import suppress
from itertools import chain
from typing import Any
from weakref import WeakSet

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django import db
from django.conf import settings
from django.core.cache import caches, close_caches

from .._base.clock import now
from .._submission.hooks import around_attempt
from ..attempts import Attempt


@around_attempt
def lend_caches(_: Attempt) -> Iterator[None]:
    """Give an attempt the cache backends of an earlier one, with their connections."""
    if not settings.configured:
        yield
        return
    with _LOCK:
        setting, backends = _FREE_CACHES.pop() if _FREE_CACHES else (None, {})
    if setting is not caches.settings:  # A test may override it.
        setting, backends = caches.settings, _new_caches()
    for alias, backend in backends.items():
        caches[alias] = backend
    try:
        yield
    finally:
        _FREE_CACHES.append((setting, backends))


@around_attempt
def renew_connections(attempt: Attempt) -> Iterator[None]:
    """Close the connections of this thread that are broken, or older than ``CONN_MAX_AGE``."""
    # Django allows no use of a connection in the thread of an event loop.
    if asyncio._get_running_loop() is not None:
        yield
        return
    with _LOCK:
        _IDLE.difference_update(_connections())
    _close_old()
    try:
        yield
    finally:
        if attempt.stopped.is_set():
            for connection in _connections():
                _cancel_statement(connection)
        _close_old()
        with _LOCK:
            _IDLE.update(_connections())


@around_attempt
async def isolate_connections(_: Attempt) -> AsyncIterator[None]:
    """Give the queries of a coroutine their own thread. Otherwise, all coroutines would share one connection."""
    async with ThreadSensitiveContext():
        try:
            if _FREE:
                await sync_to_async(_borrow)()
            yield
        finally:
            if settings.configured:
                await sync_to_async(_give_back)()


def awaiting_max() -> int | None:
    """Return the number of ``async`` attempts of a worker that may wait without a slot, if a database limits it."""
    databases = db.connections.settings.values() if settings.configured else ()
    return AWAITING_MAX if any(one["ENGINE"] != "django.db.backends.dummy" for one in databases) else None


def close_all() -> None:
    """Close the connections that ended attempts have left open. They would prevent the drop of a test database."""
    with _LOCK:
        for connection in chain(_IDLE, *_FREE):
            connection.inc_thread_sharing()
            with suppress(db.Error):
                connection.close()
            connection.dec_thread_sharing()
        _IDLE.clear()
        _FREE.clear()
        _FREE_CACHES.clear()


def _new_caches() -> dict[str, Any]:
    """Return all backends. One that Django makes at its first use may be in a context that the hook cannot see."""
    backends = {}
    for alias in caches:
        with suppress(Exception):  # Only a task that uses this cache must get the error.
            backends[alias] = caches.create_connection(alias)
    return backends


def _borrow() -> None:
    """Give this thread the database connections of an earlier ``async`` attempt, if any are free."""
    with _LOCK:
        for connection in _FREE.pop() if _FREE else ():
            db.connections[connection.alias] = connection
    _close_old()


def _give_back() -> None:
    """Move the connections of this thread to the free list, except those with an open transaction."""
    _close_old()
    usable = [one for one in _connections() if not one.in_atomic_block]
    for connection in usable:
        del db.connections[connection.alias]
        # Django refuses the use of a connection in another thread, unless sharing is switched on.
        if not connection.allow_thread_sharing:
            connection.inc_thread_sharing()
    if usable:
        with _LOCK:
            _FREE.append(usable)


def _connections() -> list[Any]:
    """Return the open database connections of this thread."""
    known = db.connections.all(initialized_only=True) if settings.configured else ()
    return [one for one in known if one.connection is not None]


def _cancel_statement(connection: Any) -> None:
    """Cancel a statement of psycopg 3 that a stop has interrupted. The server would otherwise run and commit it."""
    driver = connection.connection
    with suppress(Exception):  # Other drivers have no `pgconn`, and the server may be unreachable.
        if driver.pgconn.transaction_status != _STATEMENT_RUNS:
            return
        deadline = now() + CANCEL_WAIT
        try:
            # psycopg has `cancel_safe` from version 3.2 on.
            driver.cancel_safe(timeout=CANCEL_WAIT) if hasattr(driver, "cancel_safe") else driver.cancel()
            # The statement has ended only when the server has responded to it.
            while driver.pgconn.is_busy() and (left := deadline - now()) > 0:
                select.select([driver.pgconn.socket], [], [], left)
                driver.pgconn.consume_input()
        finally:
            connection.close()


def _close_old() -> None:
    if settings.configured:
        db.reset_queries()
        db.close_old_connections()
        close_caches()


#: Each attempt that waits may hold a connection, and PostgreSQL allows 100 by default, for all of its clients.
AWAITING_MAX = 16

#: The longest wait for a cancelled statement, in seconds. A worker kills the process two seconds after the interrupt.
CANCEL_WAIT = 1.5

#: libpq's transaction status ``PQTRANS_ACTIVE``.
_STATEMENT_RUNS = 1

#: The database connections of threads that are between two attempts.
_IDLE: WeakSet[Any] = WeakSet()

#: The database connections that ``async`` attempts have given back, by attempt.
_FREE: list[list[Any]] = []

#: The cache backends that attempts have given back, by alias, with the value of ``CACHES`` that they were made for.
_FREE_CACHES: list[tuple[object, dict[str, Any]]] = []

_LOCK = threading.Lock()
