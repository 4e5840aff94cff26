"""Passes an attempt on to the threads that work for it.

Suppose that a task function starts a thread, or uses a ``ThreadPoolExecutor``. The code in those threads must find the
current attempt, which is in a context variable. But Python gives a new thread an empty context and has no hook for its
start, so this module wraps methods of the standard library. Outside of an attempt, the wrappers change nothing.

* A thread belongs to the attempt that starts it, unless it was made a daemon. Libraries do that for their services.
* The threads of a pool belong to no attempt. Each call belongs to the attempt that submits it.
* The threads of this package, whose names begin with ``tenure-``, belong to no attempt.

Such threads and calls are also registered in the attempt's ``Work``, because a stopped attempt has ended only when they
have ended, too.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import cache, wraps
from types import MethodType
from typing import Any

from .._attempt.context import CURRENT, running
from .._attempt.state import state_of
from ..attempts import THREAD, Attempt
from ..errors import Stopped
from .work import IS_POOLED, Work

Method = Callable[..., Any]


@cache
def pass_attempts_on() -> None:
    """Wrap the methods, once."""
    from multiprocessing.pool import ThreadPool  # A program that only submits tasks need not load it.

    wrap(threading.Thread, "start", _start)
    wrap(ThreadPoolExecutor, "submit", _submit)
    for name in ("apply_async", "map", "map_async", "starmap", "starmap_async", "imap", "imap_unordered"):
        wrap(ThreadPool, name, _apply)


def wrap(cls: type, name: str, wrapper: Method) -> None:
    """Within attempts, call ``wrapper`` in place of a method. It gets the attempt, the method and its arguments."""
    method = getattr(cls, name)

    @wraps(method)
    def call(*args: Any, **kwargs: Any) -> Any:
        attempt = running()
        return method(*args, **kwargs) if attempt is None else wrapper(attempt, method, *args, **kwargs)

    setattr(cls, name, call)


def _start(attempt: Attempt, start: Method, thread: threading.Thread) -> None:
    """Replace ``Thread.start``: make the thread enter the attempt before its own ``run``."""
    run = thread.run

    def run_within(_: threading.Thread) -> None:
        vars(thread).pop("run", None)  # Remove this wrapper again.
        # `tenure.current` reads this to notice a thread that has outlived the attempt that started it.
        THREAD.starter = attempt
        CURRENT.set(attempt)
        run()

    # Leave out the daemons of libraries, the threads of this package, and the threads that a process pool starts for
    # all attempts (`IS_POOLED`).
    if thread.daemon in (False, DAEMON) and not thread.name.startswith(OWN) and not IS_POOLED.get():
        vars(thread)["run"] = MethodType(run_within, thread)  # Sentry wraps it, too, and expects a method.
        Work.of(attempt).add(thread)
    _call_without_attempt(start, thread)


def _submit(attempt: Attempt, submit: Method, pool: Any, function: Method, /, *args: Any, **kwargs: Any) -> Any:
    # The subclass `InterpreterPoolExecutor` pickles its calls, and the wrapped function could not be pickled.
    if not pool._thread_name_prefix.startswith(OWN) and type(pool).__module__ != "concurrent.futures.interpreter":
        function = _bind_to_attempt(attempt, function)
    return _call_without_attempt(submit, pool, function, *args, **kwargs)


def _apply(attempt: Attempt, apply: Method, pool: object, /, func: Method, *args: Any, **kwargs: Any) -> Any:
    return apply(pool, _bind_to_attempt(attempt, func), *args, **kwargs)


def _call_without_attempt(method: Method, /, *args: Any, **kwargs: Any) -> Any:
    """Call a method that may start threads, which must not inherit the attempt from the caller."""
    with _within(None):
        return method(*args, **kwargs)


def _bind_to_attempt(attempt: Attempt, function: Method) -> Method:
    """Return a wrapper that runs the function within the attempt, on whichever thread of a pool calls it."""
    work, is_cleanup = Work.of(attempt), attempt.stopped.is_set()

    def call(*args: Any, **kwargs: Any) -> Any:
        with _within(attempt), work.call():
            # A call that was still queued when the attempt was stopped does not run. A call that was submitted after
            # the stop is a clean-up, and may run until the attempt has ended.
            if attempt.stopped.is_set() and (state_of(attempt).has_ended or not is_cleanup):
                raise Stopped
            return function(*args, **kwargs)

    return call


@contextmanager
def _within(attempt: Attempt | None) -> Iterator[None]:
    token = CURRENT.set(attempt)
    try:
        yield
    finally:
        CURRENT.reset(token)


#: The beginning of the names of this package's threads.
OWN = "tenure-"

#: The ``daemon`` flag of the threads that run functions. It is truthy, so they are daemons, but differs from ``True``.
#: A new thread copies the flag of the thread that creates it. So ``_start`` can tell a thread that has only inherited
#: the flag (2) from one that the application has made a daemon (``True``).
DAEMON: Any = 2
