"""The task functions of a test's worker, and the resources that it offers for them."""

from __future__ import annotations

import importlib
from collections import Counter
from collections.abc import Callable
from types import ModuleType
from typing import Any, Union

from .._forms.resources import Resources, amounts_of
from .._worker.modules import functions_of
from ..tasks import TaskFunction, as_task

#: A function, a module with functions, or the name of one.
Tasks = Union[Callable[..., Any], ModuleType, str]


def functions_in(tasks: tuple[Tasks, ...]) -> list[TaskFunction[Any, Any]]:
    given = [importlib.import_module(one) if isinstance(one, str) else one for one in tasks]
    modules = [one for one in given if not callable(one)]
    return [*map(as_task, filter(callable, given)), *functions_of(*modules)]


def offer_for(functions: list[TaskFunction[Any, Any]], resources: Resources | None) -> dict[str, Any]:
    """Return the arguments of a worker that offers ``resources``, or by default all that the functions request."""
    if resources is not None:
        return {"resources": resources}
    total: Counter[str] = Counter()
    for function in functions:
        total.update(amounts_of(function._declared.get("resources", {})))
    total["memory"] += total["memory"] // 8  # The cluster rounds the memory of a task up by so much at most.
    return {"resources": total, "gpu_ids": range(total["gpus"])}
