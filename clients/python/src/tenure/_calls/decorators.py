"""Looks through the decorators of a function."""

from __future__ import annotations

import inspect
from collections.abc import Iterator
from contextlib import suppress
from types import FunctionType
from typing import Any, TypeVar

T = TypeVar("T")


def wrapped_by(wrapper: object, cls: type[T]) -> Iterator[T]:
    """Yield the objects of a class that a wrapper holds, also through other wrappers.

    The wrappers need not use ``functools.wraps``. A lazy object of a framework is not made to load itself.
    """
    layers = [wrapper]
    for layer in layers:
        if issubclass(type(layer), cls):
            yield layer  # type: ignore[misc]
        elif callable(layer) and not issubclass(type(layer), type) and len(layers) < LAYERS_MAX:
            layers.extend(filter(callable, _held_by(layer)))


def _held_by(wrapper: Any) -> list[object]:
    if type(wrapper) is not FunctionType and inspect.getattr_static(wrapper, "_self_wrapper", None):
        return [wrapper.__wrapped__]  # The package `wrapt` keeps it outside of the attributes.
    attributes = {}
    with suppress(AttributeError):
        if inspect.getattr_static(wrapper, "__class__") is vars(object)["__class__"]:  # A proxy replaces it.
            attributes = object.__getattribute__(wrapper, "__dict__")
    if "__wrapped__" in attributes:
        return [attributes["__wrapped__"]]
    return [*attributes.values(), *_enclosed(wrapper)]


def _enclosed(function: object) -> Iterator[object]:
    if type(function) is FunctionType:
        for cell in function.__closure__ or ():
            with suppress(ValueError):  # Its variable has no value yet.
                yield cell.cell_contents


#: The number of objects after which a search ends. They may hold each other.
LAYERS_MAX = 100
