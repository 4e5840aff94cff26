"""Errors for the names of other task queues, such as Celery's ``countdown``. Each names Tenure's equivalent."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Iterable
from typing import Any


def refuse_guess(names: Iterable[str]) -> None:
    """Raise :class:`TypeError` if one of these keywords is an option of another task queue."""
    for name in names:
        if name in _OPTIONS:
            raise TypeError(f"`{name}` is not an option; {_OPTIONS[name]}")


def refuse_guessed_option(names: Iterable[str]) -> None:
    """Do the same for keywords that can only be options, where common words are no parameters of a function."""
    for name in names:
        if remedy := _OPTIONS.get(name) or _COMMON_WORDS.get(name):
            raise TypeError(f"`{name}` is not an option; {remedy}")


def refuse_guess_for(function: Callable[..., Any], names: Collection[str]) -> None:
    """Do the same as :func:`refuse_guess` for the keywords of a call, unless the function takes them."""
    if _OPTIONS.keys().isdisjoint(names):
        return
    parameters = inspect.signature(function, follow_wrapped=False).parameters
    if all(one.kind is not one.VAR_KEYWORD for one in parameters.values()):
        refuse_guess(name for name in names if name not in parameters)


def no_attribute(owner: str, name: str) -> AttributeError:
    """Return the error for a missing attribute, with the equivalent if the name is one of another task queue."""
    remedy = f"; {_ATTRIBUTES[name]}" if name in _ATTRIBUTES else ""
    return AttributeError(f"{owner} has no attribute {name!r}{remedy}")


_OPTIONS = {
    "max_retries": "use `retries`, as in @tenure.task(retries=5)",
    "autoretry_for": "use `retry_on`, as in @tenure.task(retry_on=OSError)",
    "retry_backoff": "use `backoff`, as in @tenure.task(backoff=30)",
    "time_limit": "use `timeout`, as in @tenure.task(timeout=60)",
    "soft_time_limit": "use `timeout`, as in @tenure.task(timeout=60)",
    "countdown": "use `start` with seconds, as in function.with_args(…).submit(start=30)",
    "eta": "use `start` with a datetime, as in function.with_args(…).submit(start=date)",
}

_COMMON_WORDS = {
    "bind": "call tenure.current() in the function",
    "acks_late": "a task runs again if its worker dies, unless it has `at_most_once`",
    "ignore_result": "use a short `keep`",
    "rate_limit": "use `limits`, with a limit from `tenure limit set`",
    "queue": "use `needs`, with a label of the worker",
    "task_id": "use `key`",
    "expires": "use `deadline`",
}

_ATTRIBUTES = {
    "delay_on_commit": "use `delay`, which waits for the commit in Django",
    "retry": "raise tenure.Retry",
    "request": "use tenure.current()",
    "state": "use `status().state`",
    "apply_async": "use function.with_args(ARGUMENTS).submit(OPTIONS)",
    "s": "use `with_args`",
    "si": "use `with_args`",
    "get": "use `result()`",
    "ready": "use `status().is_final`",
    "revoke": "use `cancel()`",
}
