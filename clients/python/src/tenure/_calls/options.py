"""The options of a task, and the fields of the request that each one sets.

The typed dictionaries describe the keyword arguments of the public functions. Each set of options extends the previous
one: ``PolicyOptions``, ``RunOptions``, ``TaskOptions`` and ``SubmitOptions``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, Literal, TypedDict

from .._forms.fields import millis, moment
from .._forms.resources import Resources, amounts_of, resources_field
from .._http.bound import SessionId

if TYPE_CHECKING:
    from ..batch.hooks import OnFailure
    from ..sessions import Session
    from ..submitted import Task


class PolicyOptions(TypedDict, total=False):
    """The options that have the same type in a submission and in a later change."""

    retries: int | None
    backoff: float | timedelta | None
    backoff_max: float | timedelta | None
    jitter: Literal["quarter", "full", "none"] | None
    timeout: float | timedelta | None
    keep: float | timedelta | None
    priority: int | None


class _CommonOptions(PolicyOptions, total=False):
    needs: Mapping[str, str] | None
    tenant: str | None
    limits: str | Iterable[str]
    one_per: str | None
    at_most_once: bool
    survive_outage: float | timedelta | None
    headers: Mapping[str, str] | None


class RunOptions(_CommonOptions, total=False):
    """The options that every task can have, also a failure hook: see :meth:`tenure.Client.submit`."""

    resources: Resources | None


class OptionsBesideResources(_CommonOptions, total=False):
    """The rest of :class:`TaskOptions`, for a signature that names ``resources`` itself."""

    start: datetime | float | timedelta | None
    deadline: datetime | float | timedelta | None
    on_failure: OnFailure | None


class TaskOptions(RunOptions, OptionsBesideResources, total=False):
    """The options of :func:`tenure.task`, and of the tasks of jobs and schedules."""


class SubmitOptions(TaskOptions, total=False):
    """The options of :meth:`tenure.Client.submit`."""

    key: str | None
    after: Task | str | Iterable[Task | str]
    after_any: Task | str | Iterable[Task | str]
    attached_to: Session | str | None


def given(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options of a task that are set among these arguments. The result can be used for several tasks."""
    if not options:
        return {}
    found = {name: value for name, value in options.items() if name in FIELDS and value is not None}
    for name in found.keys() & {"limits", "after", "after_any"}:
        items = found[name]
        found[name] = list(items) if isinstance(items, Iterable) and not isinstance(items, str) else [items]
    if found.get("after") and found.get("after_any"):
        raise ValueError("give only one of `after` and `after_any`")
    return _with_implied(found)


def merged(general: Mapping[str, Any], specific: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options of both. The specific ones win.

    They also win over a general option that would defeat them: a specific ``backoff`` raises a general
    ``backoff_max``, and a specific ``at_most_once`` replaces the general ``retries``.
    """
    found = {**general, **_with_implied(specific)}
    if general.get("resources") and specific.get("resources") is not None:
        found["resources"] = {**amounts_of(general["resources"]), **amounts_of(specific["resources"])}
    if specific.get("backoff") and found.get("backoff_max") and "backoff_max" not in specific:
        found["backoff_max"] = max(found["backoff"], found["backoff_max"], key=millis)
    return found


def fields_of(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields of a new task. An option that is not set has none."""
    return {field: item for name, value in given(options).items() for field, item in FIELDS[name](value).items()}


def _with_implied(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the options with ``retries=0`` as the default for an at-most-once task."""
    return {"retries": 0, **options} if options.get("at_most_once") else dict(options)


def _id(thing: Task | str) -> str:
    return thing if isinstance(thing, str) else thing.id


def _jitter(name: str) -> str:
    if name not in ("quarter", "full", "none"):
        raise ValueError(f'`jitter` is "quarter", "full" or "none", not {name!r}')
    return name


def _key(key: object) -> str:
    if not isinstance(key, str):
        raise TypeError(f'`key` takes a string, such as "order/17", not {key!r}')
    return key


def _one_per(name: object) -> str:
    if not isinstance(name, str):
        raise TypeError(f'`one_per` takes a string, such as "customer/17", not {name!r}')
    return name


def _headers(headers: Mapping[str, str]) -> dict[str, str]:
    for name, value in headers.items():
        if not isinstance(name, str) or not isinstance(value, str):
            raise TypeError(f"header names and values must be strings, but {name!r} has a `{type(value).__name__}`")
    return dict(headers)


#: For each option, the function that returns its fields.
FIELDS: Mapping[str, Callable[[Any], dict[str, Any]]] = {
    "retries": lambda count: {"retries": count},
    "backoff": lambda span: {"backoff_ms": millis(span)},
    "backoff_max": lambda span: {"backoff_max_ms": millis(span)},
    "jitter": lambda name: {"jitter": _jitter(name)},
    "timeout": lambda span: {"timeout_ms": millis(span)},
    "keep": lambda span: {"keep_ms": millis(span)},
    "priority": lambda number: {"priority": number},
    "needs": lambda labels: {"needs": dict(labels)} if labels else {},
    "resources": resources_field,
    "tenant": lambda name: {"tenant": name},
    "limits": lambda names: {"limits": names} if names else {},
    "one_per": lambda name: {"one_per": _one_per(name)},
    "at_most_once": lambda is_set: {"delivery": "at-most-once"} if is_set else {},
    "survive_outage": lambda span: {"survive_outage_ms": millis(span)},
    "headers": lambda headers: {"headers": _headers(headers)} if headers else {},
    "start": lambda when: moment("start", when),
    "deadline": lambda when: moment("deadline", when),
    "on_failure": lambda hook: {"on_failure": hook},  # A hook is a task itself, which `sent_fields` describes.
    "key": lambda key: {"once_key": _key(key)} if key != "" else {},
    "after": lambda tasks: {"after": [*map(_id, tasks)]} if tasks else {},
    "after_any": lambda tasks: {"after": [*map(_id, tasks)], "any_end": True} if tasks else {},
    "attached_to": lambda session: {"attached_to": session if isinstance(session, str) else SessionId.of(session)},
}

#: The options that a worker declares for the tasks that were submitted without them.
DECLARED = ("retries", "backoff", "backoff_max", "jitter", "timeout")
