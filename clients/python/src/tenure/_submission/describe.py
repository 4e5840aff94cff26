"""The description of a new task, for all ways to submit one.

The *description* of a task, usually called ``new``, is the dictionary that is sent to the HTTP API. The ``way`` says
how it is submitted: alone, in a job, by a schedule, as an undo task or as a failure hook. ``adapt`` recognises the task
objects of other frameworks.

For ``submit(add, 1, 2, retries=5)``, ``pop_first`` and ``pop_options`` separate the function and the option from the
arguments, and ``call_of`` makes a ``Call`` of the rest. ``describe`` then returns a dictionary such as
``{"kind": "add", "payload_text": "…", "retries": 5, ...}``, whose first fields come from ``resolve``.

*Hook* has two meanings here. A *failure hook* (``Hook``, ``on_failure``) is a task that the cluster submits after a
failure. A *submit hook* is a callback in this process: ``SUBMIT_HOOKS`` run before a task is sent, and
``SUBMITTED_HOOKS`` after the cluster has recorded it.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any

from .._attempt.context import refuse_outside_step
from .._calls.guesses import refuse_guess
from .._calls.options import fields_of, given, merged
from .._forms.expected import Placeholder
from .._forms.foreign import NO_ARGUMENTS, plain_input
from ..tasks import Call, as_task, flattened, task_of
from .foreign import adapt
from .functions import function_of
from .hooks import SUBMIT_HOOKS, SUBMITTED_HOOKS, Followed, Submission, Way
from .on_failure import Hook, NewHook


def describe(
    call: Call[Any],
    options: Mapping[str, Any] = MappingProxyType({}),
    way: Way = "task",
    shown: Call[Any] | None = None,
) -> dict[str, Any]:
    """Call the submit hooks, and return the description of a new task.

    ``options`` override the decorator's options, but the headers and resources of both are merged. A single task always
    gets an idempotency key, so that the request can be retried. The cluster distinguishes the tasks of schedules and
    jobs by a time or a number.

    ``shown`` is the user's own call, if ``call`` wraps its arguments, as for a Django task. Submit hooks see that call.
    """
    new, from_decorator = resolve(call, way)
    explicit = given(options)
    if way in ("task", "job") and not explicit.get("key"):
        refuse_outside_step(new["kind"])
    headers = {**from_decorator.get("headers", {}), **explicit.get("headers", {})}
    shown = shown or call
    for hook in SUBMIT_HOOKS:
        hook(Submission(new["kind"], shown.args, shown.kwargs, headers, way))
    if way == "task":
        # A token may be restricted to a prefix, so the key begins with the task type, which has that prefix.
        new["once_key"] = f"{new['kind'][:400]}#auto-{os.urandom(16).hex()}"
    if way == "on_failure":
        explicit["on_failure"] = None  # A failure hook cannot have a hook, even if its decorator names one.
    fields = sent_fields({**merged(from_decorator, explicit), "headers": headers})
    # With `queue`, the cluster accepts the task even if no worker for its type is running yet.
    new = {**new, "queue": True, **fields}
    if SUBMITTED_HOOKS and way == "task":
        # `Followed` is the same dictionary with one more attribute, which holds the argument for `SUBMITTED_HOOKS`.
        new = Followed(new)
        new.submission = Submission(new["kind"], shown.args, shown.kwargs, headers, way)
    return new


def sent_fields(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the fields for these options, with the description of their failure hook."""
    fields = fields_of(options)
    if "on_failure" in fields:
        fields["on_failure"] = describe_hook(fields["on_failure"])
    return fields


def describe_hook(hook: Any) -> NewHook:
    """Return the description of a failure hook. Raises :class:`TypeError` if its function cannot take the failure."""
    if function := task_of(hook):
        hook = Hook(function)
    elif adapt(hook):
        hook = Hook(hook)
    if not isinstance(hook, Hook):
        raise TypeError(f"`on_failure` takes a function with @tenure.task or a tenure.Hook(…), not {hook!r}")
    # A hook without arguments of its own receives the failure. `Placeholder` stands for it while the call is checked.
    call = hook._task if isinstance(hook._task, Call) else call_of(hook._task, [Placeholder()], {})
    new = NewHook(describe(call, hook._options, "on_failure"))
    # Keep the call beside its description. A task object of another framework is replaced by the function in it.
    new.call = Call(adapted.function, call.args, call.kwargs) if (adapted := adapt(call.kind)) else call
    # This is true if the call was built above, with the placeholder as its argument.
    if call is not hook._task:
        del new["payload_text"]  # The node gives the failure to a hook without an input.
    elif not new["payload_text"]:
        new["payload_text"] = NO_ARGUMENTS
    return new


def resolve(call: Call[Any], way: Way | None = None) -> tuple[dict[str, Any], Mapping[str, Any]]:
    """Return the fields with the kind and the arguments of a task, and the options of its decorator.

    ``way`` is ``None`` if the call is only to be identified, and not sent.
    """
    if isinstance(call.kind, str):
        return {"kind": call.kind, "payload_text": plain_input(call.args, call.kwargs)}, {}
    if adapted := adapt(call.kind):
        function, options = adapted.function, adapted.options
    else:
        function = as_task(call.kind)
        options = function._options()
    new = {"kind": function.kind, "payload_text": function._parameters.write(call.args, call.kwargs)}
    return new if way is None else {**new, **function._identity}, options


def call_of(kind: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Call[Any]:
    """Return the call for the arguments of a method whose other named arguments are options."""
    if isinstance(kind, Call):
        if args or kwargs:
            raise TypeError(f"a Call already contains its arguments; remove the extra ones: {[*args, *kwargs]!r}")
        return kind
    if isinstance(kind, str) and kwargs:
        raise TypeError(f"`{next(iter(kwargs))}` is not an option; use tenure.Call to give `{kind}` named arguments")
    return Call(kind, args, kwargs)


def pop_first(name: str, args: tuple[Any, ...], named: dict[str, Any]) -> tuple[Any, tuple[Any, ...]]:
    """Return the first argument of a method such as ``submit``, and the remaining positional arguments.

    If the first argument is positional, a named argument called ``name`` stays, and goes to the task's function.
    """
    if args:
        return args[0], args[1:]
    if name not in named:
        raise TypeError(f"the argument `{name}` is missing")
    return named.pop(name), ()


def pop_options(known: type, kind: object, args: Sequence[Any], named: dict[str, Any]) -> dict[str, Any]:
    """Separate the options of a submission from the named arguments of its function, and return the options.

    In ``submit(f, x=1, retries=5)``, both arrive in ``named``. The options are the keys of the ``TypedDict`` ``known``,
    and are removed from ``named``. Raises :class:`TypeError` for a name that could mean either.
    """
    options = {name: named.pop(name) for name in [*named] if name in known.__annotations__}
    if named:
        # The rest goes to the function, whose `**kwargs` would swallow an option of another task queue.
        function = function_of(flattened(kind, args, {})[0])
        refuse_guess(named.keys() - (function._parameters._signature.parameters if function else ()))
    if not options or isinstance(kind, Call):
        return options
    # If `kind` is a `functools.partial`, look at the function inside it. `bound` has the partial's named arguments.
    kind, args, bound = flattened(kind, args, {})
    if function := function_of(kind):
        for name in options:
            if name not in bound and function._parameters.has_name(name, len(args)):
                raise TypeError(
                    f"`{name}` is both an option and a parameter of `{function.kind}`; keep them apart: "
                    f"`function.with_args({name}=…)` passes the argument, and `{name}=…` beside that sets the option"
                )
    return options
