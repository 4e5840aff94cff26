"""The input of a Django task: an envelope from ``enqueue``, or bare arguments, as from a schedule.

Suppose that an application calls ``send_mail.enqueue(7)``. The task's input is then an *envelope*: a dict with the
arguments and with Django's data about the call, such as its id and queue. A schedule or the CLI knows nothing of
Django, and passes only the *bare* argument ``7``. The worker must accept both. :class:`Inputs` does that. It extends
``Parameters``, the class that encodes and decodes the arguments of any task function. ``parameters_of`` returns the
ordinary ``Parameters`` of a Django task's function, and ``envelope_in`` returns the envelope if the arguments are one.

At the caller, the base class's ``write`` builds the input, and calls ``_encode`` for its JSON. At the worker,
``decode`` returns the arguments. It needs ``_unmarked`` for JSON that this package has not written, where ``[1, 2]``
could be one argument or two. ``bare_input`` is the caller's side for bare arguments.

The functions after the class check values against the function's annotations:

* The caller (``sent_arguments``) sends *claims* with the arguments, which list the values that do not match its own
  annotations. If the worker (``received_arguments``) finds any other mismatch, it runs another version of the code, and
  converts or refuses the value. ``Remarks`` collects the warnings about mismatches.
* Django allows only plain JSON, in which a tuple becomes a list, for example. A value that must keep its types is
  therefore wrapped in ``Exact`` (``_sent``).
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from copy import deepcopy
from functools import cache, partial
from typing import Any

from .._base.text import json_text
from .._forms.arguments import Parameters, is_from_code
from .._forms.claims import Claims
from .._forms.expected import Expected
from .._forms.header import Header, checksum
from .._forms.marks import MARK, Input, Origin
from .._forms.remarks import Remarks, log, warn
from .._forms.values import TAG, Exact, Objects, dumps, to_json
from ..batch.hooks import Failure
from ..tasks import Call
from ._interfaces import interface_of
from ._results import envelope_in, parameters_of


class Inputs(Parameters):
    """Accepts any envelope, and the bare arguments that fit the function of a task."""

    def __init__(self, task: Any) -> None:
        # The base class gets a signature that accepts any arguments. The methods below check the real function.
        super().__init__(lambda *args, **kwargs: None)
        self._task = task

    @property
    def result(self) -> Expected:
        return parameters_of(self._task).result

    def write(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Input:
        # The signature of the base class has no annotations, so nothing was checked, and there are no claims to make.
        return super().write(args, kwargs)._replace(claims=None)

    def _encode(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
        if (envelope := envelope_in(args)) is None:
            return _as_call(args, kwargs)
        # An operator may edit the arguments later. The checksum lets `decode` notice that the claims no longer apply.
        if "claims" in envelope:
            args = [{**envelope, "checksum": _checksum_of_arguments(dumps(envelope))}]
        return super()._encode(args, kwargs)

    def decode(self, payload: bytes, header: Header | None = None) -> tuple[list[Any], dict[str, Any]]:
        args, kwargs = super().decode(payload, header)
        if envelope := envelope_in(args):
            # Another checksum means that the arguments were edited.
            if "checksum" in envelope and envelope.pop("checksum") != _checksum_of_arguments(payload):
                envelope.pop("claims", None)
            return args, kwargs

        # The arguments are bare. `is_from_code` is true if this package has written them. JSON from elsewhere, such as
        # the CLI, may be one object that stands for named arguments.
        if len(args) == 1 and not is_from_code(payload, header) and self._names_arguments(args[0]):
            args, kwargs = [], args[0]
        if reason := misfit(self._task, args, kwargs):
            raise ValueError(reason)
        if not is_from_code(payload, header):
            # This raises an error if a parameter that is annotated as a scalar would get a JSON object.
            parameters_of(self._task).refuse_objects(args, kwargs)
        # Bare arguments have no envelope for their claims, so `Origin` reads them from the header or the white space.
        if (claims := Origin.of(payload, header).claims) is not None:
            # This only checks the arguments, and raises an error if one is invalid.
            received_arguments(self._task, args, kwargs, claims)
        return args, kwargs

    def _names_arguments(self, value: Any) -> bool:
        """Return true if a JSON object stands for named arguments, and not for the single argument of the function.

        For ``def send(to, subject)``, the input ``{"to": "ann", "subject": "hi"}`` has named arguments. In general:

        * The ``Failure`` that a failure hook receives is always one argument, even if a parameter has the name of one
          of its keys, such as ``error``.
        * If the function has one parameter, the object has named arguments if that name is its only key. If it has
          several, one key that names a parameter is enough.
        * The object also has named arguments if the function cannot be called with a single argument.
        """
        if not isinstance(value, dict) or not value or value.keys() >= Failure.__required_keys__:
            return False
        names = parameters_of(self._task)._signature.parameters.keys()
        is_named = value.keys() == names if len(names) == 1 else not names.isdisjoint(value)
        return is_named or misfit(self._task, [value], {}) is not None

    def _unmarked(self, value: Any) -> list[Any]:
        """Return the arguments for JSON that does not say whether it is one argument or a list of arguments."""
        return [value] if envelope_in([value]) else parameters_of(self._task)._unmarked(value)


def sent_arguments(
    task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]
) -> tuple[list[Any], dict[str, Any], Claims]:
    """Return the arguments to encode, and their claims.

    Raises :class:`TypeError` if Django or an annotation does not allow one.
    """
    remarks: Remarks = []
    parameters, objects = parameters_of(task), Objects()
    try:
        # This calls `_sent` for each argument. `unchecked` lists those that may not match their annotations.
        sent_args, sent_kwargs, unchecked = parameters.expected.sent(args, kwargs, remarks, partial(_sent, task))
    except _Unfit as error:
        raise TypeError(str(error)) from None
    warn(remarks)
    # The claims also cover the application's objects inside the arguments, such as dataclasses and enums.
    objects.add([args, kwargs])
    return sent_args, sent_kwargs, parameters.claims(args, kwargs, unchecked, objects)


def received_arguments(
    task: Any, args: Sequence[Any], kwargs: Mapping[str, Any], claims: Claims | None
) -> tuple[list[Any], dict[str, Any]]:
    """Return a copy of the arguments as annotated. Raises :class:`ValueError` if one is invalid."""
    if claims:
        # This raises an error if an enum or a named tuple of the caller would have another meaning in this code.
        parameters_of(task).check_positions(claims)
    return parameters_of(task).received(deepcopy(args), deepcopy(kwargs), claims)


def sent_result(task: Any, value: Any) -> Any:
    """Return the value to encode for a result. Raises :class:`TypeError` if Django does not allow it."""
    remarks: Remarks = []
    try:
        value = _sent(task, parameters_of(task).result, value, remarks)[0]
    except _Unfit as error:
        # A result that does not match its annotation is only logged, and is sent as plain JSON.
        remarks.append(str(error))
        value = interface_of(task).plain(value)
    log(remarks)
    return value


class _Unfit(Exception):
    """An annotation refuses a value. It is distinct from Django's :class:`ValueError` for invalid bytes."""


def _sent(task: Any, expected: Expected, value: Any, remarks: Remarks) -> tuple[Any, bool]:
    """Return the form in which a value is sent, and true if the value matches its annotation.

    The form is normally Django's plain JSON. It is the value wrapped in ``Exact``, which keeps its types, in two cases:
    the ordinary check (``expected.sent``) has already chosen that, or the value matches the annotation and Django's
    JSON of it does not.
    """
    # `plain` is Django's own conversion to JSON. `expected` is the annotation of the value.
    plain, remarks_before = interface_of(task).plain(value), len(remarks)
    try:
        sent, matches = expected.sent(value, remarks)
        # The value is clean if checking it has added no warning.
        is_clean = len(remarks) == remarks_before
        if not isinstance(sent, Exact):
            fits_only_with_its_types = is_clean and expected.is_misfit(plain)
            sent = Exact(value) if fits_only_with_its_types else plain
        return sent, matches and is_clean
    except ValueError as error:
        raise _Unfit(error) from None


def misfit(task: Any, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str | None:
    """Return the reason if the function of a task certainly cannot take these arguments."""
    try:
        # `None` stands for the context, which Django passes as the first argument to a task that asks for it.
        _parameters_with_context(task.func).check([None, *args] if task.takes_context else args, kwargs)
    except TypeError as error:
        return str(error)
    return None


def bare_input(call: Call[Any]) -> Input:
    """Return the input for a call of a task. Raises :class:`TypeError` if the arguments do not fit."""
    task: Any = call.kind
    if reason := misfit(task, call.args, call.kwargs):
        raise TypeError(f"the arguments do not fit `{task.module_path}`: {reason}")
    args, kwargs, claims = sent_arguments(task, call.args, call.kwargs)
    # `MARK` is white space after the JSON, which shows the worker that this package has written the input. The claims
    # may travel in the header that lists the names of the arguments. They take the position `free_place` in that list,
    # which is after the last argument.
    return Input(_as_call(args, kwargs), ending=MARK, claims=claims, names={}, free_place=max(len(args), 1))


def bare_call(args: Sequence[Any], kwargs: Mapping[str, Any]) -> tuple[Any, Any]:
    """Return the arguments that the caller has passed, given the decoded arguments of an input."""
    envelope = envelope_in(args)
    return (tuple(envelope["args"]), envelope["kwargs"]) if envelope else (args, kwargs)


def _checksum_of_arguments(envelope: str | bytes) -> str:
    """Return the checksum of the arguments in the JSON of an envelope. Decoded arguments would depend on the code."""
    data = json.loads(envelope)
    return checksum(json.dumps([data.get("args"), data.get("kwargs")], sort_keys=True).encode())


def _as_call(args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    """Return bare arguments as a tagged JSON object, which cannot be mistaken for a single argument."""
    return json_text({TAG: "call", "args": to_json(args), "kwargs": to_json(kwargs)})


#: Returns all parameters of a function, including the one for Django's task context.
_parameters_with_context = cache(Parameters)
