"""The types that the annotations of a function expect of its arguments and of its result.

Suppose that a task is ``def move(to: tuple[int, int])``. JSON turns the tuple into a list, and the worker uses the
annotation to turn it back. The caller passes each value through ``sent`` before it is encoded, and the worker passes it
through ``received`` after decoding. ``Expected`` does this for one value, and ``ExpectedArguments`` for all arguments
of a call.

The conversion itself is done by a ``Shape``, a parsed annotation. Its method ``restore`` returns the converted value,
and records its findings in ``Notes``. Warnings for the log are collected in ``remarks``.

A *misfit* is a value that its annotation does not describe, as in ``move("home")``. It is passed on as it is, with a
warning, because many functions work although their annotations are imprecise. But the sender also tells the receiver,
in its ``Claims``, which values have not matched its own annotations. If any other value is a misfit at the receiver,
the two sides have different versions of the code, and the receiver refuses it. Invalid JSON for a class is always
refused.

If the annotation cannot restore a type, the sender wraps the value in ``Exact``. The encoder then *tags* it: it writes
the types into the JSON, under the key ``TAG``.
"""

from __future__ import annotations

import inspect
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime
from typing import Any

from .claims import MISMATCH, Claims, Unchecked, has_matched, text_of
from .decoding import from_json
from .hints import Scope
from .losses import loss_in
from .remarks import Remarks, log
from .shapes import ANY, Notes, Reader, Shape
from .values import TAG, Exact


class Placeholder(dict[str, Any]):
    """Stands for an object that the cluster supplies later, such as the failure for a hook. It fits any annotation."""


class Expected:
    """The annotation of one parameter, or of a result.

    If a decorator may convert the value, the annotation may describe the value only after that conversion. Then a
    misfit is neither reported nor refused, and only the types that JSON loses are restored.
    """

    #: The parameter's annotation, if that is a string. If it is not resolved, the two sides compare these strings.
    text = ""
    #: False if the annotation has a name that this process has not imported, so that it cannot check a value.
    is_resolved = True

    def __init__(self, subject: str, shape: Shape = ANY, *, decorator_may_convert: bool = False) -> None:
        # `subject` names the value in messages, such as "the argument `to` of `move`".
        self.subject, self.shape, self._decorator_may_convert = subject, shape, decorator_may_convert

    def sent(self, value: Any, remarks: Remarks) -> tuple[Any, bool]:
        """Return the value to encode, and true if it matches. Raises :class:`ValueError` if the receiver refuses it."""
        # `unchanged` has the classes whose instances match the annotation and need no conversion.
        if type(value) in self.shape.unchanged or type(value) is Placeholder:
            return value, True
        try:
            # This is a trial run of the receiver's conversion, so only the findings are used.
            notes = self._restore(value, is_sending=True)[1]
        except RecursionError:
            return value, False  # The encoder names the cause.
        self._remark_misfit(notes, remarks)

        # `lost_type` describes a part of the value that the receiver will get with another type.
        lost_type = notes.loss
        if not lost_type and notes.misfit and self._decorator_may_convert:
            lost_type = loss_in(value)  # This misfit has caused no warning, but JSON may still change it.

        # A value that does not match is listed in the claims, so that the receiver does not refuse it.
        matches = not (notes.misfit or notes.has_mistyped_set_items or self._is_datetime_for_date(value))
        if notes.needs_type_tags:
            # The receiver would take the plain JSON for another type. `Exact` makes the encoder send all types.
            return Exact(value), matches
        if lost_type:
            remarks.append(f"{self.subject} changes on its way: {lost_type}; {KEEP_TYPES}")
        return value, matches

    def received(self, value: Any, remarks: Remarks, *, matched_at_sender: bool = False) -> Any:
        """Return a decoded value as annotated. Raises :class:`ValueError` if it is invalid.

        ``matched_at_sender`` is true if the claims show that the value has matched the sender's annotation. A misfit is
        then normally refused instead of only being logged.
        """
        if self.shape is ANY or type(value) in self.shape.unchanged:
            return value
        # The items of a set arrive with their own types. If those have matched the sender's annotation, any difference
        # from ours is due to a change of the code, so the items are converted.
        restored, notes = self._restore(value, is_sending=False, converts_set_items=matched_at_sender)
        if matched_at_sender:
            if self._is_datetime_for_date(value):
                notes.reject(value, self.shape.name)  # Sets `notes.misfit`.
            # `is_doubtful` says that the conversion to JSON may have caused the misfit.
            may_be_same_code = self._decorator_may_convert or notes.is_doubtful
            if notes.misfit and not may_be_same_code:
                raise ValueError(f"{self.subject} does not fit its annotation: {notes.misfit}")
        self._remark_misfit(notes, remarks)
        return restored

    def is_misfit(self, value: Any) -> bool:
        """Return true if the annotation does not describe a decoded value."""
        return type(value) not in self.shape.unchanged and bool(self._restore(value, is_sending=False)[1].misfit)

    def is_dict_for_scalar(self, value: Any) -> bool:
        """Return true if the value is a dictionary, although the annotation demands a scalar such as an ``int``."""
        return self.shape.is_scalar and not self._decorator_may_convert and isinstance(value, dict)

    def _is_datetime_for_date(self, value: Any) -> bool:
        """Return true for a ``datetime`` in place of a ``date``. It is a subclass, but never equals a ``date``."""
        return isinstance(value, datetime) and date in self.shape.unchanged and datetime not in self.shape.unchanged

    def _restore(self, value: Any, *, is_sending: bool, converts_set_items: bool = False) -> tuple[Any, Notes]:
        """Convert a value to the annotated type, and return it with the findings of that conversion."""
        # A decorator may expect the plain JSON, which then must not be converted to a dataclass, a date or the like.
        converts = not self._decorator_may_convert
        notes = Notes(is_sending=is_sending, converts=converts, converts_set_items=converts_set_items)
        try:
            return self.shape.restore(value, notes), notes
        except ValueError as error:
            if self._decorator_may_convert:
                return value, notes
            raise ValueError(f"{self.subject} does not fit its annotation: {error}") from None

    def _remark_misfit(self, notes: Notes, remarks: Remarks) -> None:
        if notes.misfit and not self._decorator_may_convert:
            remarks.append(f"{self.subject} does not fit its annotation: {notes.misfit}; correct one of them")


class _UnknownParameter(Expected):
    """An argument whose parameter is unknown. The receiver cannot restore it, so it travels with all its types."""

    def sent(self, value: Any, remarks: Remarks) -> tuple[Any, bool]:
        try:
            return (Exact(value) if loss_in(value) else value), True
        except RecursionError:
            return value, False


class ExpectedArguments:
    """The annotations of all parameters of a function."""

    def __init__(self, owner: str, signature: inspect.Signature, scope: Scope, *, decorator_may_convert: bool) -> None:
        # The annotations of `*args` and `**kwargs`.
        self._more_positional = self._more_named = Expected(f"an argument of `{owner}`")
        self._positional: dict[str, Expected] = {}
        self._named: dict[str, Expected] = {}
        for name, parameter in signature.parameters.items():
            # The reader parses the annotation, and looks its names up in `scope`. It notes the names that it lacks.
            reader = Reader()
            shape = reader.shape_of(parameter.annotation, scope)
            # A default of `None` also allows `None` as an argument.
            shape = shape.or_none() if parameter.default is None else shape
            subject = f"the argument `{name}` of `{owner}`"
            expected = Expected(subject, shape, decorator_may_convert=decorator_may_convert)
            expected.text, expected.is_resolved = text_of(parameter.annotation), not reader.unresolved
            if parameter.kind in (parameter.POSITIONAL_ONLY, parameter.POSITIONAL_OR_KEYWORD):
                self._positional[name] = expected
            if parameter.kind in (parameter.POSITIONAL_OR_KEYWORD, parameter.KEYWORD_ONLY):
                self._named[name] = expected
            if parameter.kind is parameter.VAR_POSITIONAL:
                self._more_positional = expected
            if parameter.kind is parameter.VAR_KEYWORD:
                self._more_named = expected

        # Precompute what each call needs.
        self._by_position = [*self._positional.values()]
        #: For each positional parameter, the classes whose instances need no conversion.
        self._unchanged = [expected.shape.unchanged for expected in self._by_position]
        everything = (*self._by_position, *self._named.values(), self._more_positional, self._more_named)
        self.shapes = shapes = [it.shape for it in everything]
        self.is_resolved = all(it.is_resolved for it in everything)
        #: True if any parameter has an annotation.
        self.is_annotated = any(shape is not ANY for shape in shapes)
        self._has_scalar = any(shape.is_scalar for shape in shapes)
        #: True if a decorator may supply the first arguments, so that others would get the wrong annotations.
        self._positions_may_shift = self.is_annotated and decorator_may_convert
        self._first = self._by_position[0] if self._by_position else self._more_positional
        #: The shape of the first positional parameter.
        self.first = self._first.shape

    def may_be_first_argument(self, data: Any) -> bool:
        """Return false if the annotation of the first positional parameter rules out this JSON data.

        The input ``[1, 2]`` from another language may be one argument or two. The worker asks this to decide.
        """
        if self.first is ANY or self._positions_may_shift:
            return True
        try:
            return not self._first.is_misfit(from_json(data, TAG.encode(), self.first, is_input=True))
        except ValueError:
            return False

    def are_unchanged(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bool:
        """Return true if the classes of the arguments alone show that they need no conversion."""
        if len(args) > len(self._unchanged) or self._positions_may_shift:
            return False
        for name, value in kwargs.items():
            if type(value) not in self._named.get(name, self._more_named).shape.unchanged:
                return False
        # Tests that the class of each positional argument is in the set `unchanged` of its parameter.
        return all(map(frozenset.__contains__, self._unchanged, map(type, args)))

    def sent(
        self,
        args: Sequence[Any],
        kwargs: Mapping[str, Any],
        remarks: Remarks,
        prepare: Callable[[Expected, Any, Remarks], tuple[Any, bool]] | None = None,
    ) -> tuple[list[Any], dict[str, Any], Unchecked]:
        """Return the arguments to encode, and the part of the claims that lists the arguments that may not match.

        If ``prepare`` is given, it is called for each argument in place of :meth:`Expected.sent`.
        """
        unchecked: Unchecked = {}

        def send(key: str, expected: Expected, value: Any) -> Any:
            if type(value) is Placeholder and not prepare:
                return value
            value, matches = prepare(expected, value, remarks) if prepare else expected.sent(value, remarks)
            if not matches:
                unchecked[key] = MISMATCH
            elif not expected.is_resolved:
                unchecked[key] = expected.text  # The receiver can at least compare this with its own annotation.
            return value

        return *self.each(send, args, kwargs), unchecked

    def received(
        self, args: Sequence[Any], kwargs: Mapping[str, Any], remarks: Remarks, claims: Claims | None
    ) -> tuple[list[Any], dict[str, Any]]:
        """Return decoded arguments as annotated. Raises :class:`ValueError` if one is invalid."""

        def receive(key: str, expected: Expected, value: Any) -> Any:
            return expected.received(value, remarks, matched_at_sender=has_matched(claims, key, expected.text))

        return self.each(receive, args, kwargs)

    def scalar_given_a_dict(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Expected | None:
        """Return the first scalar parameter that would get a dictionary.

        In an input from another language, such a dictionary is probably a failed attempt to pass arguments by name. The
        worker refuses it, so a Python caller must mark an input in which the dictionary is intended.
        """
        if not self._has_scalar:
            return None
        positional, named = self.each(
            lambda _, expected, it: expected.is_dict_for_scalar(it) and expected, args, kwargs
        )
        # Each entry is the `Expected` of such a parameter, or false.
        return next(filter(None, [*positional, *named.values()]), None)

    def each(
        self, apply: Callable[[str, Expected, Any], Any], args: Sequence[Any], kwargs: Mapping[str, Any]
    ) -> tuple[list[Any], dict[str, Any]]:
        """Return the arguments after ``apply``, which gets each with its position or name, and its annotation."""
        by_position, more = self._by_position, self._more_positional
        # Suppose that a decorator supplies `db` to `def f(db, x)`. The caller's first argument is then `x`. So with a
        # decorator, positions are trusted only if the call has a value for every positional parameter.
        if self._positions_may_shift:
            given = len(args) + len(self._positional.keys() & kwargs.keys())
            if given != len(by_position):
                by_position, more = [], _UnknownParameter(more.subject)
        positional = [apply(str(n), by_position[n] if n < len(by_position) else more, it) for n, it in enumerate(args)]
        return positional, {key: apply(key, self._named.get(key, self._more_named), it) for key, it in kwargs.items()}


def check_checkpoint(kind: str, state: Any) -> None:
    """Log a warning if the next attempt would get a checkpoint with other types, which no annotation restores."""
    with suppress(RecursionError):  # The encoder names the cause.
        if loss := loss_in(state):
            log([f"the checkpoint of `{kind}` changes on its way: {loss}; put it in a dataclass to keep its types"])


KEEP_TYPES = "to keep its types, annotate it fully, as in `dict[int, tuple[str, int]]`, or see tenure.register_type"
