"""Tasks with other decorators."""

from __future__ import annotations

import asyncio
import functools
import inspect
import sys
import unittest
from contextlib import contextmanager
from typing import Any

import tenure.testing
from tenure._forms.arguments import Parameters
from tenure.tasks import task_of

is_async = inspect.iscoroutinefunction if sys.version_info >= (3, 11) else asyncio.iscoroutinefunction


def unnamed(function: Any) -> Any:
    async def awaited(*args: Any, **kwargs: Any) -> Any:
        return [await function(*args, **kwargs), kwargs]

    return awaited if is_async(function) else lambda *args, **kwargs: [function(*args, **kwargs), kwargs]


def named(function: Any) -> Any:
    return functools.wraps(function)(unnamed(function))


def hiding(function: Any) -> Any:
    return functools.wraps(function)(lambda *args, **kwargs: function(*args, **kwargs))


@named
@tenure.task
@named
def between(table: str, shop: str = "main") -> str:
    return table + shop


@hiding
@named
@tenure.task
async def hidden(table: str, shop: str = "main") -> str:
    return table + shop


@unnamed
@tenure.task
async def enclosed(table: str, shop: str = "main") -> str:
    return table + shop


@tenure.task
@functools.lru_cache
def cached(table: str, shop: str = "main") -> str:
    return table + shop


class Decorators(unittest.TestCase):
    def test_a_task_has_the_result_of_a_direct_call(self) -> None:
        for processes in (None, 1):
            with tenure.testing.cluster(__name__, processes=processes) as client:
                for function in (between, hidden, enclosed, cached):
                    direct = function("orders", shop="north")
                    direct = asyncio.run(direct) if inspect.iscoroutine(direct) else direct
                    assert client.submit(function, "orders", shop="north").result(60) == direct
                assert client.submit(between.with_args(table="a"), backoff=1).result(60) == between(table="a")
                assert client.submit("between", "a").result(60) == between("a")

    def test_a_misfit_shows_through_decorators_that_change_no_argument(self) -> None:
        def pair(first: int, second: int) -> None: ...

        @functools.wraps(pair)
        def supplying(*args: Any, **kwargs: Any) -> None:
            args = (1, *args)
            return pair(*args, **kwargs)

        atomic = contextmanager(lambda: (yield))()
        for function in (atomic(pair), hiding(atomic(tenure.task(pair)))):
            Parameters(function).check([1], {"second": 2})
            self.assertRaises(TypeError, Parameters(function).check, [1, 2], {"third": 3})
        Parameters(atomic(supplying)).check([2], {})

    def test_a_task_has_the_attributes_of_its_function(self) -> None:
        assert cached.cache_info().maxsize == 128

    def test_other_wrappers_and_lazy_objects_are_no_tasks(self) -> None:
        class Lazy:
            __class__ = __dict__ = property(self.fail)
            __call__ = __getattr__ = self.fail

        for value in (named(cached), unnamed(cached), Lazy(), Lazy, "cached", print):
            assert task_of(value) is None
