"""Django's ``TaskResult``, and its form in the cluster.

Django's ``TaskResult`` shows a call's arguments, its attempts and its return value. This module builds it from a
``view``, the JSON description of a task in the cluster. A parameter ``task`` is Django's ``Task``: a declared function.

``enqueue`` submits the arguments in an :class:`Envelope`, together with Django's facts about the call. The cluster
drops the input of a task that is done, so the output repeats these facts beside the return value. It leaves out the
arguments, because an observer may read outputs, but no inputs. Outputs of release 0.11.0 and before have them.

Django and its backport ``django-tasks`` each have their own classes for results, states and errors. ``interface_of``
returns the classes of the package that a task belongs to, as an ``Interface``.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import cache
from typing import Any, TypedDict, cast

from django.conf import settings
from django.utils import timezone

from .._forms.arguments import Parameters
from .._forms.fields import date_of, decoded, result_of
from ..errors import Invalid
from ._interfaces import Interface, interface_of


class _OptionalKeys(TypedDict, total=False):
    #: The function's positional parameters, if ``args`` has any arguments (see ``_forms/arguments.py``).
    names: list[str]
    #: The arguments in ``kwargs`` that have parameters of their own, if the function has ``**kwargs``.
    declared: list[str]
    #: The arguments in ``kwargs`` that the caller has passed by position, in their order.
    positional: list[str]
    #: The claims of release 0.11.0 (see ``_forms/released/inputs.py``).
    claims: dict[str, Any]


class Envelope(_OptionalKeys):
    """One call of ``enqueue``. It names no code: the kind of the task chooses among the declared functions."""

    id: str
    args: list[Any]
    kwargs: dict[str, Any]
    backend: str
    queue_name: str
    priority: int
    run_after: str | None
    enqueued_at: str | None


def envelope_of(task: Any, id: str) -> Envelope:
    """Return the input for a call of a task, without its arguments."""
    return Envelope(
        id=id,
        args=[],
        kwargs={},
        backend=task.backend,
        queue_name=task.queue_name,
        priority=int(task.priority),
        run_after=task.run_after and task.run_after.isoformat(),
        enqueued_at=timezone.now().isoformat(),
    )


def envelope_in(args: Sequence[Any]) -> Envelope | None:
    """Return the envelope in the arguments of an input, or ``None`` if they are plain arguments without one."""
    is_envelope = len(args) == 1 and isinstance(args[0], dict) and args[0].keys() >= Envelope.__required_keys__
    return cast(Envelope, args[0]) if is_envelope else None


def without_arguments(envelope: Envelope) -> dict[str, Any]:
    """Return the envelope for an output."""
    facts = {name: value for name, value in envelope.items() if name in Envelope.__required_keys__}
    return {**facts, "args": [], "kwargs": {}}


def split_output(output: Any) -> tuple[Envelope | None, Any]:
    """Return the envelope of an output, if it has one, and the return value."""
    envelope = envelope_in([output.get("envelope")]) if isinstance(output, dict) else None
    return envelope, output["value"] if envelope else output


def bare_call(args: Sequence[Any], kwargs: Mapping[str, Any]) -> tuple[Any, Any]:
    """Return the arguments as the caller has passed them, given the decoded arguments of an input."""
    if (envelope := envelope_in(args)) is None:
        return args, kwargs
    named = dict(envelope["kwargs"])
    positional = [named.pop(name) for name in envelope.get("positional", ()) if name in named]
    return (*envelope["args"], *positional), named


def new_result(task: Any, envelope: Envelope) -> Any:
    """Return the result of a call that has had no attempt. It has its own copy of the arguments."""
    interface, (args, kwargs) = interface_of(task), bare_call([envelope], {})
    return interface.Result(
        task=task.using(
            backend=envelope["backend"],
            queue_name=envelope["queue_name"],
            priority=envelope["priority"],
            run_after=_date(envelope["run_after"]),
        ),
        id=envelope["id"],
        status=interface.Status.READY,
        enqueued_at=_date(envelope["enqueued_at"]),
        started_at=None,
        last_attempted_at=None,
        finished_at=None,
        args=interface.plain([*args]),
        kwargs=interface.plain(kwargs),
        backend=envelope["backend"],
        errors=[],
        worker_ids=[],
        # Only django-tasks 0.11 has this field.
        **({"metadata": {}} if "metadata" in interface.Result.__dataclass_fields__ else {}),
    )


def stored_result(task: Any, envelope: Envelope, view: Mapping[str, Any]) -> Any:
    """Return the result for the status of a task in the cluster."""
    interface, result = interface_of(task), new_result(task, envelope)
    states = {"pending": interface.Status.READY, "assigned": interface.Status.RUNNING, "done": interface.SUCCESSFUL}
    # An attempt that a worker has handed back never ran, so it does not count as an attempt for Django.
    not_begun = {event["attempt"] for event in view["history"] if event.get("cause") == "handed-back"}
    starts = [event for event in view["history"] if event["event"] == "assigned" and event["attempt"] not in not_begun]
    workers = [event.get("worker_name") or "" for event in _without_waits(starts, view)]
    # A long history lacks its oldest events, so the attempts without an event are counted here. In a task with steps,
    # they may only have ended in a wait, such as a sleep, which is no new attempt for Django, so they are left out.
    unlisted_attempts = 0 if view.get("step_count") else view["attempts"] - len(not_begun) - len(starts)
    update(
        result,
        status=states.get(view["state"], interface.Status.FAILED),
        started_at=_date(starts[0].get("date")) if starts else None,
        last_attempted_at=_date(starts[-1].get("date")) if starts else None,
        finished_at=_date(view.get("ended_at")),
        # Django counts the attempts by this list.
        worker_ids=[""] * unlisted_attempts + workers,
        errors=_errors(interface, view),
        _return_value=_return_value(task, split_output(result_of(view))[1]) if view["state"] == "done" else None,
    )
    return result


def parameters_of(task: Any) -> Parameters:
    """Return the parameters of a task's function, without the parameter for Django's context."""
    return _parameters_of(task.func, task.takes_context)


@cache
def _parameters_of(function: Any, takes_context: bool) -> Parameters:
    return Parameters(function, takes_context=takes_context)


def _return_value(task: Any, value: Any) -> Any:
    """Convert a value to the function's return annotation. Raises :class:`Invalid` if it does not fit."""
    try:
        return parameters_of(task).result.fitted(value)
    except ValueError as error:
        raise Invalid(str(error), code="invalid", hint="correct the annotation") from error


def update(result: Any, **fields: Any) -> None:
    """Set fields of a frozen result, as Django's own backends do."""
    for name, value in fields.items():
        object.__setattr__(result, name, value)


def _without_waits(starts: list[Any], view: Mapping[str, Any]) -> list[Any]:
    """Return the beginnings of attempts, without those that ended in a wait and were continued by the next one."""
    ended = {event["attempt"] for event in view["history"] if event["event"] in ("failed", "released")}
    return [event for event in starts[:-1] if event["attempt"] in ended] + starts[-1:]


def _errors(interface: Interface, view: Mapping[str, Any]) -> list[Any]:
    """Return the errors of the attempts. The cluster has a traceback only for the error that has ended the task."""
    failures = [event for event in view["history"] if event["event"] == "failed"]
    errors = [_error(interface, event.get("error") or event["text"]) for event in failures]
    if view["is_final"] and view["state"] != "done":
        # The last failure has ended the task. It is replaced below by the same error with its traceback.
        if failures and view["state"] == "failed" and failures[-1] is view["history"][-1]:
            errors.pop()
        message = view.get("message") or f"the task is {view['state']}"
        if view["state"] == "cancelled":
            message = f"cancelled: {message}"  # The reason must not be taken for a class, which Django would import.
        errors.append(_error(interface, message, decoded(view, "output").decode(errors="replace")))
    return errors


def _error(interface: Interface, message: str, traceback: str = "") -> Any:
    """Return the error for a message. The message of a timeout, a crash or a cancellation names no class."""
    # The message of an exception begins with its class, as in `builtins.ValueError: …`.
    named = re.match(r"(\w+\.[\w.<>]+): ", message)
    path = named[1] if named else "tenure.errors.TaskFailed"
    return interface.Error(exception_class_path=path, traceback=traceback or message)


def _date(text: str | None) -> datetime | None:
    date = date_of(text)
    return timezone.make_naive(date) if date and date.tzinfo and not settings.USE_TZ else date
