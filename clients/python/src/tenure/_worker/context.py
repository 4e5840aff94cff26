"""The context variables with which each attempt begins, in whichever thread it runs."""

from __future__ import annotations

import asyncio
import decimal
from collections.abc import Awaitable
from contextvars import Context, copy_context


def await_hook(hook: Awaitable[object], loop: asyncio.AbstractEventLoop) -> None:
    """Run an ``async`` hook in the loop of another thread, and keep the variables that it sets."""

    async def run() -> Context:
        await hook
        return copy_context()

    for variable, value in asyncio.run_coroutine_threadsafe(run(), loop).result().items():
        variable.set(value)


def copy_for_attempt(context: Context) -> Context:
    """Return a copy with its own settings of ``decimal``, because programs change those in place."""
    copy = context.copy()
    copy.run(lambda: decimal.setcontext(decimal.getcontext().copy()))
    return copy
