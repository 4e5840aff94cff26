"""Functions that run as tasks."""

from __future__ import annotations

import inspect
import json
import os
import warnings
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import timedelta
from functools import update_wrapper
from typing import TYPE_CHECKING, Any, Generic, TypeVar, overload

from ._forms.arguments import Parameters
from ._forms.values import module_name
from .attempts import Attempt, Fatal, Stopped, current

if TYPE_CHECKING:
    from typing_extensions import ParamSpec

    P = ParamSpec("P")
else:
    P = TypeVar("P")
R = TypeVar("R")
T = TypeVar("T")
R_co = TypeVar("R_co", covariant=True)
Hook = TypeVar("Hook", bound=Callable[[], object])


class TaskFunction(Generic[P, R]):
    """A function that workers can run. Calling it runs it here."""

    def __init__(
        self,
        function: Callable[P, R],
        *,
        name: str | None = None,
        retries: int | None = None,
        timeout: float | timedelta | None = None,
    ) -> None:
        update_wrapper(self, function)
        #: The kind of task: the name of the function, unless another one is given.
        self.kind = name or function.__name__
        self.retries = retries
        self.timeout = timeout
        self.function = function
        self._parameters = Parameters(function)
        self._origin = _Origin.of(function)
        #: True if the application has chosen the name, or if a worker of this process runs the function.
        self._owns_kind = name is not None
        if name is None:
            _DEFINED.setdefault(self.kind, {})[self._origin.module] = self._origin

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R:
        return self.function(*args, **kwargs)

    def __reduce__(self) -> str:
        # Like a function, it is pickled by its name.
        return self._origin.name

    # The result of an `async` function is that of its coroutine.
    @overload
    def with_args(self: TaskFunction[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> Call[T]: ...

    @overload
    def with_args(self, /, *args: P.args, **kwargs: P.kwargs) -> Call[R]: ...

    def with_args(self, /, *args: Any, **kwargs: Any) -> Call[Any]:
        """Return a call to submit. Its arguments may have the names of options, such as ``timeout``."""
        return Call(self, args, kwargs)

    def encode(self, args: Sequence[Any], kwargs: dict[str, Any]) -> Any:
        """Return the input of a task for these arguments, as JSON data."""
        return json.loads(self._parameters.encode(args, kwargs))

    def decode(self, payload: bytes) -> list[Any]:
        """Return the positional arguments for the input of a task."""
        return self._arguments(payload)[0]

    def _claim_kind(self, nodes: tuple[str, ...]) -> None:
        """Refuse a task for this cluster if its workers cannot tell this function from another one."""
        if self._owns_kind:
            return
        first = _SUBMITTED.setdefault((nodes, self.kind), self._origin)
        if first.is_namesake(self._origin):
            raise _same_kind(self.kind, first, self._origin)
        for other in filter(self._origin.is_namesake, tuple(_DEFINED.get(self.kind, {}).values())):
            warnings.warn(str(_same_kind(self.kind, self._origin, other)), RuntimeWarning, stacklevel=4)

    def _arguments(self, payload: bytes) -> tuple[list[Any], dict[str, Any]]:
        try:
            return self._parameters.decode(payload)
        except (ValueError, RecursionError) as error:
            raise Fatal(f"the input does not fit `{self.kind}`: {error}") from error


@dataclass(frozen=True)
class Call(Generic[R_co]):
    """A function, or the kind of a task, with its arguments."""

    kind: TaskFunction[Any, Any] | str
    args: Sequence[Any] = ()
    kwargs: Mapping[str, Any] = field(default_factory=dict)


@overload
def task(function: Callable[P, R]) -> TaskFunction[P, R]: ...


@overload
def task(
    *, name: str | None = None, retries: int | None = None, timeout: float | timedelta | None = None
) -> Callable[[Callable[P, R]], TaskFunction[P, R]]: ...


def task(
    function: Callable[P, R] | None = None,
    *,
    name: str | None = None,
    retries: int | None = None,
    timeout: float | timedelta | None = None,
) -> TaskFunction[P, R] | Callable[[Callable[P, R]], TaskFunction[P, R]]:
    """Mark a function, also an ``async`` one, as a task that workers can run.

    ``name`` is its kind in the cluster, ``retries`` the number of further attempts after failed ones, and ``timeout``
    the limit for one attempt, in seconds or as a ``timedelta``.
    """

    def mark(function: Callable[P, R]) -> TaskFunction[P, R]:
        return TaskFunction(function, name=name, retries=retries, timeout=timeout)

    return mark if function is None else mark(function)


def on_process_start(hook: Hook) -> Hook:
    """Mark a function, also an ``async`` one, that each process of a worker calls before its first task.

    It can open connections and load models. If it fails, the process takes no tasks.
    """
    START_HOOKS.append(hook)
    return hook


def by_kind(functions: Iterable[TaskFunction[Any, Any]]) -> dict[str, TaskFunction[Any, Any]]:
    """Return the functions of a worker by kind. Raises :class:`ValueError` for none, or for two of one kind."""
    found: dict[str, TaskFunction[Any, Any]] = {}
    for function in functions:
        first = found.setdefault(function.kind, function)
        if first.function is not function.function and not first._origin.is_same(function._origin):
            raise _same_kind(function.kind, first._origin, function._origin)
    if not found:
        raise ValueError("a worker needs at least one function that is marked with @tenure.task")
    for function in found.values():
        function._owns_kind = True
    return found


@dataclass(frozen=True)
class _Origin:
    """The place at which a function is defined."""

    module: str
    name: str
    file: str
    line: int

    @staticmethod
    def of(function: Callable[..., Any]) -> _Origin:
        inner = inspect.unwrap(function)
        module = module_name(getattr(inner, "__module__", None) or "")
        code = inner.__code__ if inspect.isfunction(inner) else None
        file, line = (os.path.realpath(code.co_filename), code.co_firstlineno) if code else (module, 0)
        return _Origin(module, getattr(inner, "__qualname__", repr(inner)), file, line)

    def is_namesake(self, other: _Origin) -> bool:
        """Return true if the other function is in another module, and so is no version of this one."""
        return self.module != other.module and self.file != other.file

    def is_same(self, other: _Origin) -> bool:
        """Return true for one function of a file that was imported under two names."""
        is_same_place = (self.file, self.line) == (other.file, other.line)
        return is_same_place and self.line > 0 and self.module != other.module


def _same_kind(kind: str, first: _Origin, second: _Origin) -> ValueError:
    return ValueError(
        f"{first.module}.{first.name} and {second.module}.{second.name} are both tasks of the kind `{kind}`; "
        f'give one of them another name, as in @tenure.task(name="{second.module}.{kind}")'
    )


#: The functions that each process of a worker calls first.
START_HOOKS: list[Callable[[], object]] = []

#: The origins of the functions whose kinds are their own names, by kind and module.
_DEFINED: dict[str, dict[str, _Origin]] = {}

#: The origin of the first such function that was submitted, by cluster and kind.
_SUBMITTED: dict[tuple[tuple[str, ...], str], _Origin] = {}

__all__ = ["Attempt", "Call", "Fatal", "Stopped", "TaskFunction", "current", "on_process_start", "task"]
