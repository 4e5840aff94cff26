"""Functions that run as tasks: the decorator :func:`task`, and a :class:`Call` of such a function with its arguments.

A worker finds a function by its task type (``kind``), which defaults to the function's name. Suppose that
``billing.send`` and ``mail.send`` are both tasks of the type ``send``. Each call and each worker also names its module,
and the cluster matches the two. A function with an explicit ``name`` names no module, so it may move, or be a stub.

Other decorators may be written above ``@tenure.task``, such as ``@traced``. The function's name in its module then
refers to their wrapper, and a worker must call that wrapper. ``_as_defined`` finds the wrapper from the task, and
``task_of`` finds the task from the wrapper. Both return a copy of the task that calls the wrapper.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import sys
from collections.abc import Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial, update_wrapper
from typing import TYPE_CHECKING, Any, ClassVar, Generic, TypeVar, overload
from weakref import WeakValueDictionary

from ._base.decorators import wrapped_by
from ._calls.guesses import no_attribute, refuse_guess_for, refuse_guessed_option
from ._calls.options import DECLARED, SubmitOptions, TaskOptions, fields_of, given
from ._calls.project import Project
from ._calls.retries import Errors, classes_of
from ._calls.signatures import takes
from ._forms.arguments import Parameters
from ._forms.fields import check_options
from ._forms.names import module_name
from ._forms.released.inputs import Header
from .errors import _MISFIT, Fatal, NotJson

if TYPE_CHECKING:
    from typing_extensions import ParamSpec, Unpack

    from .client import Client
    from .submitted import Task

    P = ParamSpec("P")
else:
    P = TypeVar("P")
R = TypeVar("R")
T = TypeVar("T")
R_co = TypeVar("R_co", covariant=True)
Hook = TypeVar("Hook", bound=Callable[[], object])


class TaskFunction(Generic[P, R_co]):
    """A function that workers can run as a task. Calling it directly runs it in the current process."""

    #: Tells the code that inspects decorators (``is_transparent``) that this wrapper passes its arguments on unchanged.
    _is_transparent = True

    @takes(options=TaskOptions)
    def __init__(
        self,
        function: Callable[P, R_co],
        *,
        name: str | None = None,
        retry_on: Errors | None = None,
        pause_on: Errors = (),
        **options: Unpack[TaskOptions],
    ) -> None:
        # Check and store the options.
        refuse_guessed_option(options)
        check_options(options, TaskOptions)
        update_wrapper(self, function)
        self._name = name
        self._set_kind()
        #: The options that the decorator has set.
        self._declared = given(options)
        # Convert the options to request fields only to validate them, so that a wrong value fails at the definition.
        # The failure hook is converted later, because that calls the `on_submit` callbacks.
        fields_of(self._declared)
        self.retries: int | None = self._declared.get("retries")
        self.timeout = options.get("timeout")
        #: The errors after which the task is tried again. ``None`` stands for all.
        self.retry_on = None if retry_on is None else classes_of(retry_on)
        #: The errors that pause the task in place of failing its attempt.
        self.pause_on = classes_of(pause_on, "pause_on")

        # Make this object usable in place of the function.
        self._set_function(function)
        # `functools.wraps` copies the attributes of an object to a decorator above it, but not its methods.
        # So the methods are stored as attributes, bound to this task.
        vars(self)["with_args"] = type(self).with_args.__get__(self)
        for method in ("delay", "delay_async"):
            # A function that is also a task of Celery or RQ keeps their `delay`.
            foreign = None if any(wrapped_by(function, TaskFunction)) else getattr(function, method, None)
            vars(self)[method] = foreign or getattr(type(self), method).__get__(self)

        self._origin = _Origin.of(function)
        #: The field with which a call names the module of this function.
        self._identity = {} if name else {"module": self._origin.module}
        #: A framework such as Django may wrap the arguments and the result in data of its own. It then sets these two
        #: functions, which unwrap the values for hooks.
        self._shown_call: Callable[[Any, Any], tuple[Sequence[Any], Mapping[str, Any]]] | None = None
        self._shown_result: Callable[[Any], Any] | None = None

        MARKED[id(self)] = self

    def _set_kind(self) -> None:
        """Set the task type. It begins with a Django project's ``PREFIX``, which a chosen name may have already."""
        prefix = Project.current.prefix()
        #: The task type. It defaults to the function's name.
        self.kind: str = prefix + (self._name.removeprefix(prefix) if self._name else vars(self)["__name__"])

    def _set_function(self, function: Callable[P, R_co]) -> None:
        """Set the function that this task calls: the marked one, or the wrapper of the decorators above it."""
        self.function = function
        self._parameters = Parameters(function)
        self._is_async = inspect.iscoroutinefunction(function)
        #: The same task with the decorators above it.
        self._decorated: TaskFunction[Any, Any] | None = None

    def __call__(self, *args: P.args, **kwargs: P.kwargs) -> R_co:
        return self.function(*args, **kwargs)

    if not TYPE_CHECKING:

        def __getattr__(self, name):
            # A decorator above tells an `async` function by its `__code__`, or before Python 3.11 by this mark.
            if name == "_is_coroutine" and self._is_async:
                return asyncio.coroutines._is_coroutine
            try:
                return getattr(object.__getattribute__(self, "function"), name)
            except AttributeError:
                raise no_attribute("a task function", name) from None

    def __reduce__(self) -> str:
        # Like a function, it is pickled by its name.
        return self._origin.name

    # The result of an `async` function is the result of its coroutine.
    @overload
    def with_args(self: TaskFunction[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> Call[T]: ...

    @overload
    def with_args(self, /, *args: P.args, **kwargs: P.kwargs) -> Call[R_co]: ...

    def with_args(self, /, *args: Any, **kwargs: Any) -> Call[Any]:
        """Bind arguments, and return a call to submit. Their names may clash with options, such as ``timeout``."""
        return Call(self._as_defined(), args, kwargs)

    @overload
    def delay(self: TaskFunction[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs) -> Task[T]: ...

    @overload
    def delay(self, /, *args: P.args, **kwargs: P.kwargs) -> Task[R_co]: ...

    def delay(self, /, *args: Any, **kwargs: Any) -> Task[Any]:
        """Submit a task through :func:`tenure.default_client`. All arguments go to the function.

        To set options, write ``function.with_args(…).submit(…)``. In the tests of a Django project, and under
        :func:`tenure.testing.immediate`, the task runs without a cluster before this method returns.

        Inside a transaction of Django, the task is submitted at the commit, and the handle works from then on.
        """
        refuse_guess_for(self.function, kwargs)
        return self.with_args(*args, **kwargs).submit()

    @overload
    async def delay_async(
        self: TaskFunction[P, Coroutine[Any, Any, T]], /, *args: P.args, **kwargs: P.kwargs
    ) -> Task[T]: ...

    @overload
    async def delay_async(self, /, *args: P.args, **kwargs: P.kwargs) -> Task[R_co]: ...

    async def delay_async(self, /, *args: Any, **kwargs: Any) -> Task[Any]:
        """Submit a task like :meth:`delay`, without blocking the event loop."""
        refuse_guess_for(self.function, kwargs)
        return await self.with_args(*args, **kwargs).submit_async()

    def _options(self) -> dict[str, Any]:
        return {**self._declared, "retries": self.retries, "timeout": self.timeout}

    def _defaults(self) -> dict[str, Any]:
        """Return the defaults that a worker announces for tasks that were submitted by their type's name.

        Only the options in ``DECLARED`` can be announced: the retry policy and the timeout.
        """
        return fields_of({name: value for name, value in self._options().items() if name in DECLARED})

    def _safeguards(self) -> dict[str, Any]:
        """Return the restrictions that a worker announces. The cluster applies them however a task was submitted."""
        return {name: self._declared[name] for name in _SAFEGUARDS if self._declared.get(name)}

    def _left_to_submitter(self) -> list[str]:
        """Return the options of the decorator that a worker cannot declare."""
        return [name for name, value in self._declared.items() if value and name not in (*DECLARED, *_SAFEGUARDS)]

    def _as_defined(self) -> TaskFunction[Any, Any]:
        """Return this task with the decorators that stand above it in its module."""
        outer = self._in_module()
        # `wrapped_by` yields the tasks inside a wrapper. The name may also have been reused for something unrelated.
        is_wrapped = outer is not self and self in wrapped_by(outer, TaskFunction)
        return self._within(outer) if is_wrapped else self

    def _in_module(self) -> Any:
        """Return the object that has this function's name in its module, or ``None``."""
        return getattr(sys.modules.get(self.__module__), "__dict__", {}).get(self._origin.name)

    def _within(self, wrapper: Any) -> TaskFunction[Any, Any]:
        """Return a copy of this task that calls ``wrapper``, the result of the decorators above it."""
        decorated = self._decorated
        if decorated is None or decorated.function is not wrapper:
            decorated = object.__new__(type(self))
            vars(decorated).update(vars(self))
            decorated._set_function(wrapper)
            self._decorated = decorated
        return decorated

    def _arguments(self, payload: bytes, header: Header | None = None) -> tuple[list[Any], dict[str, Any]]:
        """Decode the input of a task into positional and keyword arguments. Invalid input fails the task."""
        try:
            return self._parameters.decode(payload, header)
        except (ValueError, RecursionError) as error:
            if not _is_json(payload):
                # The message does not quote the input, because some clients may read failures but not inputs.
                hint = """a string needs double quotes, as in '"world"' on the command line"""
                raise NotJson(f"the input of `{self.kind}` must be JSON; {hint} ({error})") from None
            raise Fatal(f"{_MISFIT} `{self.kind}`: {error}") from error


@dataclass(frozen=True)
class Call(Generic[R_co]):
    """A task function or a task type, together with its arguments.

    Two calls of a function are equal if they give the same values to the same parameters, by position or by name.
    """

    kind: Callable[..., Any] | str
    args: Sequence[Any] = ()
    kwargs: Mapping[str, Any] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if type(self.kind) is partial:
            kind, args, kwargs = flattened(self.kind, self.args, self.kwargs)
            vars(self).update(kind=kind, args=args, kwargs=kwargs)

    def __eq__(self, other: object) -> bool:
        if not isinstance(other, Call):
            return NotImplemented
        return self.kind == other.kind and self._by_position() == other._by_position()

    def __hash__(self) -> int:
        return hash(self.kind)

    def _by_position(self) -> tuple[Sequence[Any], Mapping[str, Any]]:
        """Return the arguments, with as many as possible passed by position."""
        if function := task_of(self.kind):
            with suppress(TypeError, ValueError):
                bound = inspect.signature(function.function, follow_wrapped=False).bind(*self.args, **self.kwargs)
                return bound.args, bound.kwargs
        return tuple(self.args), self.kwargs

    def submit(self, **options: Unpack[SubmitOptions]) -> Task[R_co]:
        """Submit a task through :func:`tenure.default_client`, with the options of :meth:`tenure.Client.submit`."""
        refuse_guessed_option(options)
        check_options(options, SubmitOptions)
        return DefaultClient.submit(self, options)

    async def submit_async(self, **options: Unpack[SubmitOptions]) -> Task[R_co]:
        """Submit a task like :meth:`submit`, without blocking the event loop."""
        refuse_guessed_option(options)
        check_options(options, SubmitOptions)
        return await DefaultClient.submit_async(self, options)


class DefaultClient:
    """The functions of ``tenure._defaults``. The package sets them, because that module imports this one."""

    submit: ClassVar[Callable[[Call[Any], Mapping[str, Any]], Task[Any]]]
    submit_async: ClassVar[Callable[[Call[Any], Mapping[str, Any]], Coroutine[Any, Any, Task[Any]]]]
    is_default: ClassVar[Callable[[Client], bool]]


@overload
def task(function: Callable[P, R]) -> TaskFunction[P, R]: ...


@overload
def task(
    *, name: str | None = None, retry_on: Errors | None = None, pause_on: Errors = (), **options: Unpack[TaskOptions]
) -> Callable[[Callable[P, R]], TaskFunction[P, R]]: ...


@takes(options=TaskOptions)
def task(
    function: Callable[P, R] | None = None,
    *,
    name: str | None = None,
    retry_on: Errors | None = None,
    pause_on: Errors = (),
    **options: Unpack[TaskOptions],
) -> TaskFunction[P, R] | Callable[[Callable[P, R]], TaskFunction[P, R]]:
    """Mark a regular or ``async`` function as a task that workers can run.

    ``name`` is the task type. Without it, the type is the function's name, and a call goes only to the workers that
    have the function from the same module.

    With ``retry_on``, only the listed exceptions and :class:`tenure.Retry` cause a retry. The exceptions in
    ``pause_on`` pause the task, which uses no retry and undoes nothing. ``at_most_once`` and ``limits`` hold however
    the task is submitted. The other options are defaults for the options of :meth:`tenure.Client.submit`.

    A closure's variables and the object of a bound method are not sent, so give each such task its own ``name``.
    """

    def mark(function: Callable[P, R]) -> TaskFunction[P, R]:
        return TaskFunction(function, name=name, retry_on=retry_on, pause_on=pause_on, **options)

    return mark if function is None else mark(function)


def task_of(value: object) -> TaskFunction[Any, Any] | None:
    """Return the task that a value stands for, if any. With decorators above :func:`task`, it runs them, too."""
    for inner in wrapped_by(value, TaskFunction):
        if inner is value:
            return inner
        # A function that merely refers to a task is not a wrapper of it. A wrapper either has the task's name in its
        # module, or, if the module lacks that name, carries the task's attributes from `functools.wraps`.
        outer = inner._in_module()
        if outer is value or (outer is None and inspect.getattr_static(value, "_origin", None) is inner._origin):
            return inner._within(value)
    return None


def as_task(value: object) -> TaskFunction[Any, Any]:
    """Return the task that a value stands for. Raises :class:`TypeError` if there is none."""
    if (function := task_of(value)) is None:
        raise TypeError(f"{value!r} is not a task; mark the function with @tenure.task, so that workers can run it")
    return function


def flattened(
    kind: Any, args: Sequence[Any], kwargs: Mapping[str, Any]
) -> tuple[Any, Sequence[Any], Mapping[str, Any]]:
    """Return the function and all arguments for the call of a ``partial``, unless that is the decorator of a task."""
    while type(kind) is partial and task_of(kind) is None:
        kind, args, kwargs = kind.func, (*kind.args, *args), {**kind.keywords, **kwargs}
    return kind, args, kwargs


def on_process_start(hook: Hook) -> Hook:
    """Mark a regular or ``async`` function that each worker process calls before its first task.

    Use it to open connections and load models. If it fails, the process accepts no tasks.

    Each attempt starts with a copy of the context variables that this function has set. The objects in those variables
    are shared by all slots.
    """
    START_HOOKS.append(hook)
    return hook


def by_kind(functions: Iterable[Callable[..., Any]]) -> dict[str, TaskFunction[Any, Any]]:
    """Return the functions of a worker by kind. Raises :class:`ValueError` for none, or for two of one kind."""
    found: dict[str, TaskFunction[Any, Any]] = {}
    for function in map(as_task, functions):
        first = found.setdefault(function.kind, function)
        if first.function is not function.function and not first._origin.is_same(function._origin):
            raise _same_kind(function.kind, first._origin, function._origin)
    if not found:
        raise ValueError("a worker needs at least one function that is marked with @tenure.task")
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
        module = getattr(inner, "__module__", None) or ""
        # `multiprocessing` imports the main script as `__mp_main__`.
        module = module_name("__main__" if module == "__mp_main__" else module)
        code = inner.__code__ if inspect.isfunction(inner) else None
        file, line = (os.path.realpath(code.co_filename), code.co_firstlineno) if code else (module, 0)
        return _Origin(module, getattr(inner, "__qualname__", repr(inner)), file, line)

    @property
    def has_path(self) -> bool:
        """True if the function can be imported by name, unlike a ``<lambda>`` or a function in ``<locals>``."""
        return "<" not in self.name

    def is_same(self, other: _Origin) -> bool:
        """Return true for one function of a file that was imported under two names."""
        is_same_place = (self.file, self.line) == (other.file, other.line)
        return is_same_place and self.line > 0 and self.module != other.module


def _is_json(payload: bytes) -> bool:
    """Return true unless an input has invalid syntax. A decoder of a registered type can raise the same errors."""
    try:
        json.loads(payload or b"null")
    except (ValueError, RecursionError) as error:
        return not isinstance(error, (json.JSONDecodeError, UnicodeDecodeError))
    return True


def _same_kind(kind: str, first: _Origin, second: _Origin) -> ValueError:
    return ValueError(
        f"{first.module}.{first.name} and {second.module}.{second.name} are both tasks of the type `{kind}`, "
        "and a worker has one function for each type; "
        f'give one of them another name, as in @tenure.task(name="{second.module}.{kind}")'
    )


#: All tasks of this process, without the decorators above them.
MARKED: WeakValueDictionary[int, TaskFunction[Any, Any]] = WeakValueDictionary()

#: The functions that each process of a worker calls first.
START_HOOKS: list[Callable[[], object]] = []

#: The options that hold even for a task that was submitted without them.
_SAFEGUARDS = ("at_most_once", "limits", "one_per")

__all__ = ["Call", "TaskFunction", "on_process_start", "task"]
