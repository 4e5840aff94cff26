"""Hooks that treat Django's connections in an attempt as Django treats them in a request."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator

from asgiref.sync import ThreadSensitiveContext, sync_to_async
from django import db
from django.conf import settings
from django.core.cache import close_caches

from .._calls.hooks import around_attempt
from ..attempts import Attempt


@around_attempt
def renew_connections(_: Attempt) -> Iterator[None]:
    """Close the connections of this thread that are broken, or older than ``CONN_MAX_AGE``."""
    _close_old()
    try:
        yield
    finally:
        _close_old()


@around_attempt
async def isolate_connections(_: Attempt) -> AsyncIterator[None]:
    """Give the queries of a coroutine their own thread. Otherwise, all coroutines would share one connection."""
    async with ThreadSensitiveContext():
        try:
            yield
        finally:
            if settings.configured:
                await sync_to_async(db.connections.close_all)()


def _close_old() -> None:
    # Django allows no use of a connection in the thread of an event loop.
    if settings.configured and asyncio._get_running_loop() is None:
        db.reset_queries()
        db.close_old_connections()
        close_caches()
