"""Inspects decorators: finds the function inside a wrapper, and tells whether the wrapper changes its arguments.

Suppose that a function has ``@retry`` above or below ``@task``. The package must find the task inside such a wrapper.
And it may check a call against the function's signature only if the wrappers in between pass the arguments on
unchanged, whereas some decorators add or consume an argument.
"""

from __future__ import annotations

import dis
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
    # The list grows during the loop. `type(layer)` avoids `isinstance`, which would make a lazy object load itself.
    for layer in layers:
        if issubclass(type(layer), cls):
            yield layer  # type: ignore[misc]
        elif callable(layer) and not issubclass(type(layer), type) and len(layers) < LAYERS_MAX:
            layers.extend(filter(callable, _held_by(layer)))


def is_transparent(wrapper: Any) -> bool:
    """Return true if a wrapper certainly passes on all arguments as they are, and adds none."""
    # This package's own wrapper, the task function, declares it with a class attribute.
    return hasattr(type(wrapper), "_is_transparent") or only_passes_on(wrapper, also_positional=True)


def only_passes_on(wrapper: Any, *, also_positional: bool = False) -> bool:
    """Return true if a wrapper certainly uses named arguments only in ``wrapped(*args, **kwargs)``.

    The signature ``(*args, **kwargs)`` does not show whether the wrapper takes an argument out of ``kwargs``, so this
    reads its bytecode. Unknown code gives false. With ``also_positional``, the same must hold for the positional
    arguments.
    """
    if type(wrapper) is not FunctionType:
        return False
    code = wrapper.__code__
    named, args, kwargs = inspect.getargs(code)
    checked_names = (args, kwargs) if also_positional else (kwargs,)
    # The wrapper must have only `*args` and `**kwargs`, and must not share a checked one with an inner function.
    if named or not args or not kwargs or any(name in code.co_cellvars for name in checked_names):
        return False
    wrapped = vars(wrapper).get("__wrapped__")
    callees = [name for name, value in zip(code.co_freevars, _enclosed(wrapper)) if value is wrapped]

    # The call `wrapped(*args, **kwargs)` compiles to five instructions: load the callee, load `args`, build a
    # dictionary of 0 items, load `kwargs`, and merge it into that dictionary (operand 1). Count the places at which the
    # operands of five consecutive instructions match.
    call_patterns = [[callee, args, 0, kwargs, 1] for callee in callees]
    operands = [one.argval for one in dis.get_instructions(code) if one.opname != "PUSH_NULL"]
    call_count = sum(operands[at : at + 5] in call_patterns for at in range(len(operands)))

    # If the checked names appear nowhere else, the wrapper only passes them on. An instruction that handles two
    # variables has a tuple of their names as its operand.
    mentions = [name for operand in operands for name in (operand if isinstance(operand, tuple) else [operand])]
    return call_count > 0 and all(mentions.count(name) == call_count for name in checked_names)


def is_same_code(first: object, second: object) -> bool:
    """Return true for one function, and for two with equal code that enclose the same objects."""
    if first is second or type(first) is not FunctionType or type(second) is not FunctionType:
        return first is second
    # For each function, list the identities of its globals, the values in its closure, and its default arguments.
    held = [
        [*map(id, (one.__globals__, *_enclosed(one), *(one.__defaults__ or ()), *(one.__kwdefaults__ or {}).values()))]
        for one in (first, second)
    ]
    return first.__code__ == second.__code__ and held[0] == held[1]


def _held_by(wrapper: Any) -> list[object]:
    """Return the objects that a wrapper may wrap: its ``__wrapped__``, or else its attributes and closure."""
    if type(wrapper) is not FunctionType and inspect.getattr_static(wrapper, "_self_wrapper", None):
        return [wrapper.__wrapped__]  # The package `wrapt` keeps it outside of the attributes.
    attributes = {}
    with suppress(AttributeError):
        # A proxy, such as a lazy object, overrides `__class__`. Its attributes are not searched.
        if inspect.getattr_static(wrapper, "__class__") is vars(object)["__class__"]:
            attributes = object.__getattribute__(wrapper, "__dict__")
    if "__wrapped__" in attributes:
        return [attributes["__wrapped__"]]
    return [*attributes.values(), *_enclosed(wrapper)]


def _enclosed(function: object) -> Iterator[object]:
    """Yield the values in the closure of a function."""
    if type(function) is FunctionType:
        for cell in function.__closure__ or ():
            try:
                yield cell.cell_contents
            except ValueError:  # Its variable has no value yet.
                yield None


#: The number of objects after which ``wrapped_by`` stops searching. Objects that hold each other would never end it.
LAYERS_MAX = 100
