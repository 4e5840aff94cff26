"""The tasks that a project declares, and the functions with which a worker runs them.

A Django project defines its tasks with Django's ``@task``, but a Tenure worker runs a ``TaskFunction``. ``declare``
registers a Django task, and ``function_of`` wraps it in such a function. The wrapper unpacks the input, keeps Django's
``TaskResult`` (``result`` in this module) up to date, and sends Django's signals.

For example, ``send_mail.enqueue(7)`` submits the input ``{"id": …, "args": [7], "kwargs": {}, "queue_name": …}``. This
*envelope* has the arguments together with Django's data about the call. Other submissions, such as the runs of a
schedule, have only the *bare* arguments. The wrapper accepts both.

The first half of the file finds and declares the tasks. The second half, from ``function_of`` on, runs one attempt:

1. ``_accept`` checks the input, and converts the arguments to their annotated types.
2. ``_start`` creates the result, and ``_call`` runs the task's own function.
3. ``_succeed`` or ``_fail`` reports the end to Django. Neither is called if a step suspends the attempt, for example
   for a sleep, because the task continues later.

``current()`` is the running attempt, and ``state_of`` returns its internal state. ``interface_of`` returns the classes
of the package that defines a task: Django or a backport.
"""

from __future__ import annotations

import inspect
import os
import socket
import sys
import traceback
from collections.abc import Callable, Mapping, Sequence
from functools import cache, partial
from importlib import import_module
from types import ModuleType
from typing import Any, NoReturn

from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules, import_string

from .._attempt.state import state_of
from .._base.decorators import is_same_code
from .._calls.results import output_of
from .._submission.foreign import Adapted
from ..attempts import Attempt, Settling, current
from ..errors import _MISFIT, Fatal, Mistake
from ..steps.errors import Suspended, pause_for_input
from ..tasks import TaskFunction
from ._inputs import Inputs, allowed, received_arguments, with_arguments
from ._interfaces import INTERFACES, interface_of
from ._results import (
    Envelope,
    bare_call,
    envelope_in,
    envelope_of,
    new_result,
    split_output,
    update,
    without_arguments,
)
from ._settings import configured

#: Django's tasks by their import paths.
DECLARED: dict[str, Any] = {}

_TASK_CLASSES = tuple(interface.Task for interface in INTERFACES)


def declare(task: Any) -> None:
    """Register a task under its import path. If several have one path, the task that an import finds wins."""
    path = task.module_path
    known = DECLARED.setdefault(path, task)
    # The first task with this path stays, unless the module's attribute of that name is a task with another function.
    module, _, name = path.rpartition(".")
    imported: Any = getattr(sys.modules.get(module), "__dict__", {}).get(name)
    if _is_task(imported) and imported.module_path == path and imported.func is not known.func:
        DECLARED[path] = imported
        function_of.cache_clear()


def refuse_replaced(task: Any) -> None:
    """Raise ``ImproperlyConfigured`` if a worker would run another function for this declared task."""
    if not is_same_code(task.func, DECLARED[task.module_path].func):
        raise ImproperlyConfigured(
            f"two tasks have the path `{task.module_path}`, and workers run the other one; rename one of the functions"
        )


def _is_task(value: object) -> bool:
    # `isinstance` would make a lazy object load itself.
    return issubclass(type(value), _TASK_CLASSES)


def discover() -> None:
    """Import the module ``tasks`` of each app, the URLs with their views and the hooks, and declare all tasks."""
    autodiscover_modules("tasks")
    if urls := getattr(settings, "ROOT_URLCONF", None):
        import_module(urls)
    for options in configured().OPTIONS.values():
        _with_imported_hook(options)
    # The backend declares its own tasks. The tasks of other backends can reach it with `using(backend=…)`.
    for module in list(sys.modules.values()):
        # `isinstance` would make a lazy module load itself.
        for value in list(vars(module).values()) if type(module) is ModuleType else ():
            if _is_task(value):
                declare(value)


def make_functions() -> None:
    """Make the functions of all tasks of the project. A worker runs each function that exists in its process."""
    discover()
    make_declared_functions()


def make_declared_functions() -> None:
    """Make the functions of the tasks that have been declared so far."""
    for path in list(DECLARED):
        function_of(path)


def known_queues() -> set[str]:
    """Return the queues that the settings and the declared tasks name."""
    listed = (queue for backend in getattr(settings, "TASKS", {}).values() for queue in backend.get("QUEUES", ()))
    return {"default", *listed, *(task.queue_name for task in DECLARED.values())}


def labels_of(*queues: str) -> dict[str, str]:
    """Return the labels that a worker of these queues has, and that their tasks need."""
    return {f"queue.{queue}": "yes" for queue in queues}


def options_of(task: Any) -> dict[str, Any]:
    """Return the options for the priority, the date and the queue of a task."""
    needs = configured().options_of(task.module_path).get("needs") or {}
    options = {
        "priority": int(task.priority),
        "start": task.run_after,
        "needs": {**needs, **labels_of(task.queue_name)},
    }
    return {name: value for name, value in options.items() if value}


def adapt(task: Any) -> Adapted | None:
    """Declare a Django task that a client is given, as for a schedule. Returns ``None`` for any other value."""
    if not _is_task(task):
        return None
    declare(task)
    refuse_replaced(task)
    function = function_of(task.module_path)
    return Adapted(function, {**function._options(), **options_of(task)})


def _with_imported_hook(options: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return options of the settings, with the task for an import path in ``on_failure``."""
    hook = options.get("on_failure")
    return {**options, "on_failure": import_string(hook)} if isinstance(hook, str) else options


@cache
def function_of(path: str) -> TaskFunction[Any, Any]:
    """Return the function that takes the inputs of a declared task. For bare arguments, it returns the bare value."""
    task = DECLARED[path]

    def run(*args: Any, **kwargs: Any) -> Any:
        envelope, arguments = _accept(task, args, kwargs)
        result = _start(task, envelope)
        try:
            # If a step has ended the attempt, `Settling` raises that, even if the task's function has caught it.
            with Settling(current()):
                value = _sendable(task, allowed, _call(result, *arguments))
                # `_accept` has made up an envelope for bare arguments. The output repeats only one that was sent.
                output = _checked_output(envelope_in(args), value)
        except Suspended:
            raise
        except BaseException as error:
            _fail(result, error)
            raise
        _succeed(result, value)
        return output

    # The receivers of signals may use the database, which Django does not allow in an event loop.
    async def run_async(*args: Any, **kwargs: Any) -> Any:
        envelope, arguments = _accept(task, args, kwargs)
        result = await sync_to_async(_start)(task, envelope)
        try:
            with Settling(current()):
                # This awaits the function, and then any steps that still run beside it.
                returned = await state_of(current()).steps.run_async(_call(result, *arguments))
                value = _sendable(task, allowed, returned)
                output = _checked_output(envelope_in(args), value)
        except Suspended:
            raise
        except BaseException as error:
            await sync_to_async(_fail)(result, error)
            raise
        await sync_to_async(_succeed)(result, value)
        return output

    chosen = run_async if inspect.iscoroutinefunction(task.func) else run
    function = TaskFunction(
        chosen, name=configured().PREFIX + path, **_with_imported_hook(configured().options_of(path))
    )
    # The wrapper's own signature says nothing, so these describe the parameters of the Django task, and show its calls
    # and results without the envelope.
    function._parameters = Inputs(task)
    function._shown_call, function._shown_result = bare_call, lambda output: split_output(output)[1]
    return function


def _accept(task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> tuple[Envelope, tuple[Any, Any]]:
    """Return the envelope and the annotated arguments for an input.

    The task pauses if it was enqueued by code with other parameters.
    """
    attempt, envelope = current(), envelope_in(args)
    # Error messages then begin with the full path of the exception class, which Django needs.
    state_of(attempt).qualifies_errors = True

    # Django's result needs an envelope, so one is made up for bare arguments, which are checked already.
    if envelope is None:
        return {**envelope_of(task, attempt.task), "args": [*args], "kwargs": {**kwargs}}, (args, kwargs)

    # Override `restart` for this attempt, so that the new arguments keep the envelope.
    vars(attempt)["restart"] = partial(_restart, attempt, task, envelope)
    try:
        return envelope, received_arguments(task, envelope)
    except ValueError as cause:
        error = Fatal(f"{_MISFIT} `{task.module_path}`: {cause}")
        # This raises `Suspended` if the task may pause until a worker with matching code comes.
        pause_for_input(attempt, error, is_from_code=True)
        raise error from None


def _start(task: Any, envelope: Envelope) -> Any:
    """Create Django's result for this attempt, and send the signal that the task has started."""
    attempt, interface, now = current(), interface_of(task), timezone.now()
    result = new_result(task, envelope)
    # Django counts the attempts by the length of `worker_ids`. The workers of earlier attempts are unknown here.
    workers = [""] * attempt.repeats + [f"{socket.gethostname()}:{os.getpid()}"]
    update(result, status=interface.Status.RUNNING, started_at=now, last_attempted_at=now, worker_ids=workers)
    announce("task_started", result)
    return result


def _call(result: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Any:
    context = [interface_of(result.task).Context(task_result=result)] if result.task.takes_context else []
    return result.task.func(*context, *args, **kwargs)


def _restart(attempt: Attempt, task: Any, envelope: Envelope, /, *args: Any, **kwargs: Any) -> NoReturn:
    """Begin anew with other arguments in the same envelope."""
    Attempt.restart(attempt, _sendable(task, with_arguments, envelope, args, kwargs))


def _sendable(task: Any, prepare: Callable[..., Any], *values: Any) -> Any:
    """Return ``prepare(task, *values)``, which checks that the values can be sent.

    If that fails in a task with steps, the error becomes a ``Mistake``, so that the task pauses instead of failing.
    """
    try:
        return prepare(task, *values)
    except (TypeError, ValueError) as error:
        if state_of(current()).steps.are_stored:
            raise Mistake(f"a value of `{task.module_path}` cannot be sent: {error}") from error
        raise


def _checked_output(envelope: Envelope | None, value: Any) -> Any:
    """Return the output for a return value. One that is too large fails here, before a signal reports a success."""
    output = {"envelope": without_arguments(envelope), "value": value} if envelope else value
    output_of(current(), output)
    return output


def _succeed(result: Any, value: Any) -> None:
    update(result, status=interface_of(result.task).SUCCESSFUL, finished_at=timezone.now(), _return_value=value)
    announce("task_finished", result)


def _fail(result: Any, error: BaseException) -> None:
    interface, cls = interface_of(result.task), type(error)
    trace = "".join(traceback.format_exception(cls, error, error.__traceback__))
    result.errors.append(interface.Error(exception_class_path=f"{cls.__module__}.{cls.__qualname__}", traceback=trace))
    update(result, status=interface.Status.FAILED, finished_at=timezone.now())
    announce("task_finished", result)


def announce(signal: str, result: Any) -> None:
    """Send one of Django's signals. Django logs the error of a receiver, which does not change the task."""
    sender = type(result.task.get_backend())
    getattr(interface_of(result.task).signals, signal).send_robust(sender, task_result=result)


def _forget_functions(setting: str, **_: object) -> None:
    if setting == "TENURE":
        function_of.cache_clear()


setting_changed.connect(_forget_functions)
