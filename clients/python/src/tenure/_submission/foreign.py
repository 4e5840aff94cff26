"""The tasks of frameworks, which a client takes in place of task functions."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol

from ..tasks import TaskFunction


class ForeignTask(Protocol):
    """A task of Django."""

    @property
    def module_path(self) -> str: ...


class Adapted(NamedTuple):
    """A foreign task in the terms of a client."""

    function: TaskFunction[Any, Any]
    options: Mapping[str, Any]


def adapt(value: object) -> Adapted | None:
    """Return the foreign task that a value stands for, if any."""
    for adapter in ADAPTERS:
        if adapted := adapter(value):
            return adapted
    return None


#: One function for each framework.
ADAPTERS: list[Callable[[object], Adapted | None]] = []
