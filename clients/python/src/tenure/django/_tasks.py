"""The tasks that a project declares, and the functions with which a worker runs them."""

from __future__ import annotations

import inspect
import os
import socket
import sys
import traceback
from functools import cache, partial
from importlib import import_module
from types import ModuleType
from typing import Any, NoReturn

from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.core.signals import setting_changed
from django.utils import timezone
from django.utils.module_loading import autodiscover_modules

from .._calls.decorators import is_same_code
from .._calls.results import output_of
from .._forms.arguments import Parameters
from ..attempts import Attempt, Fatal, Mistake, Settling, current
from ..steps.errors import Suspended, pause_for_input
from ..tasks import TaskFunction
from ._interfaces import INTERFACES, interface_of
from ._results import Envelope, new_result, update
from ._settings import configured

#: Django's tasks by their import paths.
DECLARED: dict[str, Any] = {}

_TASK_CLASSES = tuple(interface.Task for interface in INTERFACES)


def declare(task: Any) -> None:
    """Note a task under its path. Of several with one path, the one that an import of the path gives counts."""
    path = task.module_path
    known = DECLARED.setdefault(path, task)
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
    """Import the module ``tasks`` of each app, and the URLs with their views, and declare all tasks that exist."""
    autodiscover_modules("tasks")
    if urls := getattr(settings, "ROOT_URLCONF", None):
        import_module(urls)
    # The backend declares its own tasks. Those of other backends can come to it with `using(backend=…)`.
    for module in list(sys.modules.values()):
        # `isinstance` would make a lazy module load itself.
        for value in list(vars(module).values()) if type(module) is ModuleType else ():
            if _is_task(value):
                declare(value)


def make_functions() -> None:
    """Make the functions of all tasks of the project. A worker runs each function that exists in its process."""
    discover()
    for path in DECLARED:
        function_of(path)


def known_queues() -> set[str]:
    """Return the queues that the settings and the declared tasks name."""
    listed = (queue for backend in getattr(settings, "TASKS", {}).values() for queue in backend.get("QUEUES", ()))
    return {"default", *listed, *(task.queue_name for task in DECLARED.values())}


def labels_of(*queues: str) -> dict[str, str]:
    """Return the labels that a worker of these queues has, and that their tasks need."""
    return {f"queue.{queue}": "yes" for queue in queues}


@cache
def function_of(path: str) -> TaskFunction[Any, Any]:
    """Return the function that takes the envelopes of a declared task."""
    task = DECLARED[path]

    def run(envelope: Envelope) -> dict[str, Any]:
        result = _start(task, envelope)
        try:
            with Settling(current()):
                output = _checked_output(task, envelope, _call(result))
        except Suspended:
            raise
        except BaseException as error:
            _fail(result, error)
            raise
        _succeed(result, output["value"])
        return output

    # The receivers of signals may use the database, which Django does not allow in an event loop.
    async def run_async(envelope: Envelope) -> dict[str, Any]:
        result = await sync_to_async(_start)(task, envelope)
        try:
            with Settling(current()):
                output = _checked_output(task, envelope, await current()._run_async(_call(result)))
        except Suspended:
            raise
        except BaseException as error:
            await sync_to_async(_fail)(result, error)
            raise
        await sync_to_async(_succeed)(result, output["value"])
        return output

    function = run_async if inspect.iscoroutinefunction(task.func) else run
    return TaskFunction(function, name=configured().PREFIX + path, **configured().options_of(path))


def _start(task: Any, envelope: Envelope) -> Any:
    if not isinstance(envelope, dict) or not envelope.keys() >= Envelope.__annotations__.keys():
        raise Fatal(f"`{task.module_path}` is a task of Django; submit it with `enqueue`")
    attempt, interface, now = current(), interface_of(task), timezone.now()
    attempt._qualifies_errors = True
    vars(attempt)["restart"] = partial(_restart, attempt, task, envelope)
    result = new_result(task, envelope)
    workers = [""] * attempt.repeats + [f"{socket.gethostname()}:{os.getpid()}"]
    update(result, status=interface.Status.RUNNING, started_at=now, last_attempted_at=now, worker_ids=workers)
    announce("task_started", result)
    return result


def _call(result: Any) -> Any:
    context = [interface_of(result.task).Context(task_result=result)] if result.task.takes_context else []
    if (attempt := current())._is_in_workflow:
        try:
            Parameters(result.task.func)._bind([*context, *result.args], result.kwargs)
        except TypeError as error:
            pause_for_input(attempt, TypeError(f"the input does not fit `{result.task.module_path}`: {error}"))
    return result.task.func(*context, *result.args, **result.kwargs)


def _restart(attempt: Attempt, task: Any, envelope: Envelope, /, *args: Any, **kwargs: Any) -> NoReturn:
    """Begin anew with other arguments in the same envelope."""
    Attempt.restart(attempt, {**envelope, "args": _plain(task, args), "kwargs": _plain(task, kwargs)})


def _plain(task: Any, value: Any) -> Any:
    """Return a value as JSON data. If it has no such form, a task with steps pauses."""
    try:
        return interface_of(task).plain(value)
    except (TypeError, ValueError) as error:
        if current()._has_steps:
            raise Mistake(f"a value of `{task.module_path}` cannot be sent: {error}") from error
        raise


def _checked_output(task: Any, envelope: Envelope, value: Any) -> dict[str, Any]:
    """Return the output for a return value. One that is too large fails here, before a signal reports a success."""
    output = {"envelope": envelope, "value": _plain(task, value)}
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
