"""The context variables with which each attempt begins, in whichever thread it runs.

Suppose that a worker's start hook, a user's function that runs before the first task, sets a ``ContextVar`` or pushes a
Flask application context. Every attempt should see that, but must not share its changes with other attempts. So the
worker keeps what its hooks have set (``await_hook``), and gives each attempt a copy (``copy_for_attempt``). Flask's
context is one mutable object, so an attempt also needs its own (``own_flask_context``).
"""

from __future__ import annotations

import asyncio
import decimal
import sys
from collections.abc import Awaitable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from contextvars import Context, copy_context
from typing import Any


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


def own_flask_context() -> AbstractContextManager[None]:
    """Return a context manager that gives an attempt its own application context, if it has inherited one of Flask.

    Flask-SQLAlchemy keeps one session for each application context, so attempts would commit each other's changes.
    """
    flask = sys.modules.get("flask")
    has_context = getattr(flask, "has_app_context", None)
    return _flask_context(flask) if has_context and has_context() else nullcontext()


@contextmanager
def _flask_context(flask: Any) -> Iterator[None]:
    """Push a context whose ``g`` borrows the values of the inherited one. The teardown must not close those."""
    borrowed = dict(vars(flask.g._get_current_object()))
    with flask.current_app.app_context() as context:
        values = vars(context.g)
        for name, value in borrowed.items():
            values.setdefault(name, value)
        try:
            yield
        finally:
            for name, value in borrowed.items():
                if name in values and values[name] is value:
                    del values[name]
