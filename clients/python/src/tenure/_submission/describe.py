"""The description of a new task, for all ways to submit one.

The *description* of a task, usually called ``new``, is the dictionary that is sent to the HTTP API. The ``way`` says
how it is submitted: alone, in a job, by a schedule, as an undo task or as a failure hook. ``adapt`` recognises the task
objects of other frameworks.

For ``submit(add, 1, 2, retries=5)``, ``pop_first`` and ``pop_options`` separate the function and the option from the
arguments, and ``call_of`` makes a ``Call`` of the rest. ``describe`` then returns a dictionary such as
``{"kind": "add", "payload_text": "[1, 2]", "retries": 5, ...}``, whose first two fields come from ``resolve``.

The input must stay plain JSON that workers in any language can read, but JSON alone is ambiguous: ``f(1, 2)`` and
``f([1, 2])`` both give ``[1, 2]``. Further facts for a Python worker therefore travel in two other places:

* *Marks* are white space around the JSON, which other workers ignore. They say how many arguments there are.
* A task header lists the names of the arguments. It may end with a *seal*, which has facts about the call and the
  checksum of the input that they apply to.

Marks change the input's bytes, so the header is preferred where those bytes identify a task, as they do in a job.

*Hook* has two meanings here. A *failure hook* (``Hook``, ``on_failure``) is a task that the cluster submits after a
failure. A *submit hook* is a callback in this process: ``SUBMIT_HOOKS`` run before a task is sent, and
``SUBMITTED_HOOKS`` after the cluster has recorded it.
"""

from __future__ import annotations

import os
import warnings
from collections.abc import Mapping, Sequence
from types import MappingProxyType
from typing import Any

from .._calls.options import fields_of, given, merged
from .._forms import arguments
from .._forms.expected import Placeholder
from .._forms.header import headers_for, seal_for, with_header
from .._forms.marks import Input
from .._forms.values import TAG, with_sorted_sets
from ..tasks import Call, Shorthand, as_task, flattened, task_of
from .foreign import adapt
from .hooks import SUBMIT_HOOKS, SUBMITTED_HOOKS, Followed, Submission, Way
from .on_failure import Hook, NewHook


def describe(
    call: Call[Any],
    nodes: tuple[str, ...] = (),
    options: Mapping[str, Any] = MappingProxyType({}),
    way: Way = "task",
    shown: Call[Any] | None = None,
) -> dict[str, Any]:
    """Call the submit hooks, and return the description of a new task for these nodes.

    ``options`` override the decorator's options, but the headers and resources of both are merged. A single task always
    gets an idempotency key, so that the request can be retried. The cluster distinguishes the tasks of schedules and
    jobs by a time or a number.

    ``shown`` is the user's own call, if ``call`` wraps its arguments, as for a Django task. Submit hooks see that call.
    """
    new, from_decorator = resolve(call, nodes, way)
    explicit = given(options)
    headers = {**from_decorator.get("headers", {}), **explicit.get("headers", {})}
    shown = shown or call
    for hook in SUBMIT_HOOKS:
        hook(Submission(new["kind"], shown.args, shown.kwargs, headers, way))
    if way == "task":
        # A token may be restricted to a prefix, so the key begins with the task type, which has that prefix.
        new["once_key"] = f"{new['kind'][:400]}#auto-{os.urandom(16).hex()}"
    if way == "on_failure":
        explicit["on_failure"] = None  # A failure hook cannot have a hook, even if its decorator names one.
    # `with_header` adds the header about the arguments, which `resolve` has put into `new`, to the user's headers.
    fields = sent_fields({**merged(from_decorator, explicit), "headers": with_header(headers, new)})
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
        fields["on_failure"] = describe_hook(fields["on_failure"], ())
    return fields


def describe_hook(hook: Any, nodes: tuple[str, ...]) -> NewHook:
    """Return the description of a failure hook. Raises :class:`TypeError` if its function cannot take the failure."""
    if function := task_of(hook):
        hook = Hook(function)
    elif adapt(hook):
        hook = Hook(hook)
    if not isinstance(hook, Hook):
        raise TypeError(f"`on_failure` takes a function with @tenure.task or a tenure.Hook(…), not {hook!r}")
    # A hook without arguments of its own receives the failure. `Placeholder` stands for it while the call is checked.
    call = hook._task if isinstance(hook._task, Call) else call_of(hook._task, [Placeholder()], {})
    new = NewHook(describe(call, nodes, hook._options, "on_failure"))
    # Keep the call beside its description. A task object of another framework is replaced by the function in it.
    new.call = Call(adapted.function, call.args, call.kwargs) if (adapted := adapt(call.kind)) else call
    # This is true if the call was built above, with the placeholder as its argument.
    if call is not hook._task:
        del new["payload_text"]  # The node gives the failure to a hook without an input.
    return new


def resolve(
    call: Call[Any], nodes: tuple[str, ...], way: Way | None = None
) -> tuple[dict[str, Any], Mapping[str, Any]]:
    """Return the fields with the kind and the arguments of a task, and the options of its decorator.

    ``way`` is ``None`` if the call is only to be identified, and not sent. The input then has a form that is the same
    in every process.
    """
    if isinstance(call.kind, str):
        return _fields_by_name(call.kind, call, way), {}
    if adapted := adapt(call.kind):
        return _input_fields(adapted.function.kind, adapted.write(call), way), adapted.options
    function = as_task(call.kind)
    # Raises an error if the workers could confuse this function with another one of the same task type.
    function._claim_kind(nodes)
    return _input_fields(function.kind, function._parameters.write(call.args, call.kwargs), way), function._options()


def _fields_by_name(kind: str, call: Call[Any], way: Way | None) -> dict[str, Any]:
    """Return the fields for a call that names its task type, whose worker may be in any language.

    The input ``[1, 2]`` is ambiguous. In ``submit("add", [1, 2])``, for which the package builds a ``Shorthand``, it
    may be the list of all arguments. In a ``Call`` that the application has built, it is a single argument.
    """
    text = arguments.encode(call.args, call.kwargs)
    text = with_sorted_sets(text) if way in _COMPARED_WAYS else text
    # `encode` appends marks that tell `f([1, 2])` from `f(1, 2)`. They are removed here, so the worker may take a
    # single list as the list of its arguments.
    text = text.rstrip() if call.args else text
    new = {"kind": kind, "payload_text": text}
    if way is None or isinstance(call, Shorthand) or len(call.args) != 1 or not text.startswith("["):
        return new
    # The only argument is a list, which the worker must not split. The marks would tell it so, but would change the
    # bytes that identify a task. So the header gets a seal instead. It lists one unnamed argument, and the seal after
    # it, at position 1. `None` says that the caller knows the task only by its name, and not its annotations.
    return {**new, "headers": headers_for(kind, {}, seal_for(text.encode(), None), seal_place=1)}


def _input_fields(kind: str, input: Input, way: Way | None) -> dict[str, Any]:
    """Return the fields with the kind, the input and its header, which has the names of the arguments."""
    # Sets are sorted, because their order differs between processes. Only JSON with `TAG` can contain a set.
    if way in _COMPARED_WAYS and TAG in input.text:
        input = input._replace(text=with_sorted_sets(input.text))
    if way is None:
        text, headers = input.text, headers_for(kind, input.names)
    else:
        # `sent` returns the text with its marks, and the header. A job identifies its tasks by their bytes, so its
        # inputs get no further marks.
        text, headers = input.sent(kind, keeps_bytes=way == "job")
    new = {"kind": kind, "payload_text": text}
    return {**new, "headers": headers} if headers else new


def call_of(kind: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Call[Any]:
    """Return the call for the arguments of a method whose other named arguments are options."""
    if isinstance(kind, Call):
        if args or kwargs:
            raise TypeError(f"a Call already contains its arguments; remove the extra ones: {[*args, *kwargs]!r}")
        return kind
    if isinstance(kind, str) and kwargs:
        raise TypeError(f"`{next(iter(kwargs))}` is not an option; use tenure.Call to give `{kind}` named arguments")
    return Shorthand.of(kind, args, kwargs)


def pop_first(name: str, args: tuple[Any, ...], named: dict[str, Any]) -> tuple[Any, tuple[Any, ...]]:
    """Return the first argument of a method such as ``submit``, and the remaining positional arguments.

    If the first argument is positional, a named argument called ``name`` stays, and goes to the task's function.
    """
    if args:
        return args[0], args[1:]
    if name not in named:
        raise TypeError(f"the argument `{name}` is missing")
    return named.pop(name), ()


def pop_options(
    known: type, yielding: frozenset[str], kind: object, args: Sequence[Any], named: dict[str, Any]
) -> dict[str, Any]:
    """Separate the options of a submission from the named arguments of its function, and return the options.

    In ``submit(f, x=1, retries=5)``, both arrive in ``named``. The options are the keys of the ``TypedDict`` ``known``,
    and are removed from ``named``.

    An option in ``yielding`` stays among the arguments if the function takes it. A name that could mean either causes a
    warning. ``on_failure`` stays, because its value decides: see ``pop_hook``.
    """
    options = {name: named[name] for name in named if name in known.__annotations__ and name != "on_failure"}
    # If `kind` is a `functools.partial`, look at the function inside it. `bound` has the partial's named arguments.
    kind, args, bound = flattened(kind, args, {})
    if function := task_of(kind):
        for name in [name for name in options if name not in bound]:
            if name in yielding and function._parameters.takes_name(name, len(args)):
                del options[name]
                _warn(f"`{name}` goes to the function `{function.kind}`, and does not set the option of that name")
            elif function._parameters.has_name(name, len(args)):
                _warn(f"`{name}` sets an option of the task, and does not go to the function `{function.kind}`")
    for name in options:
        del named[name]
    return options


def _warn(text: str) -> None:
    warnings.warn(f"{text}; separate them, as in submit(f.with_args(ARGUMENTS), OPTIONS)", RuntimeWarning, stacklevel=4)


#: The ways whose inputs the cluster compares with stored ones, so that they must be the same in every process.
_COMPARED_WAYS = ("job", "schedule", "on_failure")
