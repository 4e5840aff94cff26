"""Signatures that name the options, for ``help``, notebooks and ``mock.create_autospec``."""

from __future__ import annotations

from collections.abc import Callable
from inspect import Parameter, signature
from typing import Any, TypeVar

F = TypeVar("F", bound=Callable[..., Any])


def takes(*leading: str, options: type) -> Callable[[F], F]:
    """Declare the parameters that a function reads from its ``*`` and ``**`` arguments.

    ``leading`` names the first arguments, and ``options`` is the ``TypedDict`` of the named ones.
    """

    def declare(function: F) -> F:
        own = signature(function)
        parameters = [
            *own.parameters.values(),
            *(Parameter(name, Parameter.POSITIONAL_OR_KEYWORD) for name in leading),
            *(Parameter(name, Parameter.KEYWORD_ONLY, default=None) for name in options.__annotations__),
        ]
        vars(function)["__signature__"] = own.replace(parameters=sorted(parameters, key=lambda one: one.kind))
        return function

    return declare
