"""Encodes the arguments of a call as the input of a task, and decodes them.

As in Rust, the input of ``f()`` is ``null``, the input of ``f(1)`` is ``1``, and the input of ``f(1, 2)`` is
``[1, 2]``. Keyword-only arguments, and named arguments of a decorated function, need the longer form
``{"$tenure": "call", "args": […], "kwargs": {…}}``.

So ``f([1, 2])`` has the same JSON as ``f(1, 2)``, and ``f(None)`` the same as ``f()``. The caller tells them apart with
*marks*, which are white space after the JSON, so that other readers ignore them. It appends ``MARK``, and then
``GIVEN`` once for each value::

    f(1, 2)      "[1, 2]" + MARK + GIVEN + GIVEN
    f([1, 2])    "[1, 2]" + MARK + GIVEN

A parameter that the caller leaves out is not sent, because its default may be a secret. The worker uses its own.

Two more things can travel with the JSON, usually in a header of the task:

* The names of the other named arguments, whose values are sent at the positions of their parameters.
* The caller's *claims*. They list the arguments that do not match the caller's own annotations, and the names in its
  enums and named tuples. From these, a worker can tell whether the caller runs another version of the code.

An input with neither marks nor a header is *foreign*: it may be from another language, or for a task that was submitted
by its name. The worker then infers the arguments from the signature. For example, if the input is a JSON object and the
first parameter is an ``int``, the object cannot be that argument, so its keys name the arguments.

Read ``Parameters.write`` for the caller's side, and then ``Parameters.decode`` for the worker's side. This file decides
which value belongs to which parameter, in ``_encode`` and ``_arguments``. It leaves the types of the values to
``Parameters.expected``, which holds the parsed annotations (*shapes*), and checks and converts the arguments. ``PLAIN``
is the set of the scalar types that JSON has, which need no encoding.
"""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cached_property, lru_cache, partial
from typing import Any

from .._base.decorators import is_transparent, only_passes_on
from .._base.text import json_text
from .claims import Claims, Unchecked
from .classes import with_namesakes
from .decoding import entries_of, from_json, is_object
from .expected import Expected, ExpectedArguments
from .header import Header, Names
from .hints import scope_of
from .instances import annotated_classes, layout_of, positional_fields_in
from .losses import PLAIN
from .marks import GIVEN, MARK, Input, Origin, marks_of, without_marks
from .positions import AnnotatedValue, check_held_classes, check_positions, claim_held_classes, claim_positions
from .remarks import Remarks, log, warn
from .shapes import ANY, NONE, Reader
from .values import TAG, Objects, name_of, to_json, with_objects

_TAG = TAG.encode()

#: The beginning of an input with named arguments.
_CALL = f'{{"{TAG}": "call"'


class Parameters:
    """The parameters and the result of a task's function.

    The submitter calls ``write`` to encode a call, and the worker calls ``decode`` to get the arguments back. Each
    has a fast path for plain JSON values. Both collect warnings in lists called ``remarks``, and emit them afterwards.

    A decorator may take other arguments than its function, so there are up to three signatures. Suppose that
    ``@logged`` only passes its arguments on, and that ``@with_db`` below it supplies the ``db`` of ``save(db, order)``:

    * ``_signature`` belongs to the function itself, ``save``.
    * ``_decorator_signature`` belongs to the outermost wrapper, from ``logged``. The worker calls that one.
    * ``_consumer_signature`` belongs to the first layer that may use or change the arguments, the wrapper from
      ``with_db``. A call with only an order is valid if it fits this signature.
    """

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._signature = _signature(function)
        #: The signature of the outermost decorator, if there is one. A decorator may supply some arguments.
        self._decorator_signature = _own_signature(function) if hasattr(function, "__wrapped__") else None
        by_position = (inspect.Parameter.POSITIONAL_ONLY, inspect.Parameter.POSITIONAL_OR_KEYWORD)
        self._positional = [one for one in self._signature.parameters.values() if one.kind in by_position]
        #: The number of parameters, if all can be passed by position.
        self._positional_count = (
            len(self._positional) if len(self._positional) == len(self._signature.parameters) else None
        )

    def write(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Input:
        """Return the input for these arguments. Raises :class:`TypeError` if they do not fit."""
        claims: Claims = {}
        # True if all annotations could be evaluated, and the classes of the arguments already match them.
        needs_no_conversion = self.expected.is_resolved and self.expected.are_unchanged(args, kwargs)
        if (
            needs_no_conversion
            and not kwargs
            and len(args) == self._positional_count
            and PLAIN.issuperset(map(type, args))
        ):
            text = _joined([*args])  # The steps below would take much of the time of a short task.
        else:
            # Compare the arguments with the annotations. `unchecked` collects those that may not match, and `objects`
            # collects the application's objects that the encoding meets. The claims are made from both.
            remarks: Remarks = []
            unchecked: Unchecked = {}
            sent_args, sent_kwargs = args, kwargs
            try:
                if not needs_no_conversion:
                    sent_args, sent_kwargs, unchecked = self.expected.sent(args, kwargs, remarks)
            except ValueError as error:
                raise TypeError(str(error)) from None
            text, objects = with_objects(partial(self._encode, sent_args, sent_kwargs))
            warn(remarks)
            claims = self.claims(args, kwargs, unchecked, objects)

        # So far, the text has marks only if it is ambiguous without them. Any other text gets its marks in `ending`,
        # which is appended later, unless the bytes of the input identify the task and must stay as they are.
        if text[-1] == GIVEN:
            ending = ""  # The text has its marks.
        elif text.startswith(_CALL):
            ending = MARK
        else:
            ending = MARK + GIVEN  # The text is a single value.
        # Some dictionaries need their marks in any case: the receiver would take them for named arguments, or refuse
        # them. So their marks become a part of the text.
        if not needs_no_conversion and text[-1] == "}" and self._would_misread(args, kwargs):
            text, ending = text + ending, ""

        names = self._names(kwargs) if kwargs else {}
        # The header maps positions to names, and stores the claims at a position that no argument can have.
        free_place = max(len(args), len(self._positional), 1)
        return Input(text, ending, claims, names, free_place)

    def claims(self, args: Sequence[Any], kwargs: Mapping[str, Any], unchecked: Unchecked, objects: Objects) -> Claims:
        """Return the claims for a call. ``objects`` has the application's objects in its arguments."""
        claims: Claims = {"unchecked": unchecked} if unchecked else {}
        # Each instance adds the claims about its own fields and attributes.
        for cls, attributes in objects.instances:
            layout_of(cls).claim(attributes, claims, objects)
        # A *namesake* is a sent class that has the same name as another class, for example from another module.
        if objects.classes and (namesakes := _ambiguous_class_names(self._annotated, frozenset(objects.classes))):
            claims["namesakes"] = namesakes
        # Members of numeric enums and named tuples are sent by number or position, so a new version of the class could
        # silently change their meaning. Claim their names, and which argument or field holds which class.
        if objects.members or objects.tuples:
            claim_positions(objects, self._annotated, claims)
        if "enums" in claims or "tuples" in claims:
            with suppress(RecursionError):  # An object of a registered type may contain itself.
                claim_held_classes(self._annotated_values(args, kwargs), claims)
        return claims

    def _annotated_values(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> Iterator[AnnotatedValue]:
        """Yield the arguments of a call, and the fields in them that may hold an enum or a named tuple."""
        positional, named = self.expected.each(
            lambda key, expected, value: AnnotatedValue(key, expected.shape.classes, value), args, kwargs
        )
        yield from (*positional, *named.values())
        yield from positional_fields_in([args, kwargs])

    def _encode(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
        """Return the JSON of a call. Named arguments become positional where that is safe."""
        bound = self._bind(args, kwargs, self._decorator_signature)
        # Only a decorator can tell a named argument from a positional one.
        if bound is None or (kwargs and self._decorator_signature is not None):
            return encode(args, kwargs)
        return encode(bound.args, bound.kwargs)

    def _names(self, kwargs: Mapping[str, Any]) -> Names:
        """Return the names of the named arguments that :meth:`_encode` may send by position, by their positions."""
        if self._decorator_signature is not None:
            return {}
        return {
            index: one.name
            for index, one in enumerate(self._positional)
            if one.name in kwargs and one.kind is not one.POSITIONAL_ONLY
        }

    def decode(self, payload: bytes, header: Header | None = None) -> tuple[list[Any], dict[str, Any]]:
        """Return the arguments for an input. Raises :class:`ValueError` if it does not fit."""
        # `origin` has what the caller has sent beside the JSON: its marks, the names of arguments, and its claims.
        data, origin = json.loads(payload or b"null"), Origin.of(payload, header)
        is_simple = origin.marks in (None, GIVEN) and not origin.names and not origin.claims
        if is_simple and self._positional_count == 1 and type(data) in self._scalars_taken_as_is:
            return [data], {}  # The steps below would take much of the time of a short task.

        # Divide the JSON into arguments, and check them against the signature and the claims.
        args, kwargs = self._arguments(data, payload, origin)
        try:
            self.check(args, kwargs)
        except TypeError as error:
            raise ValueError(error) from None
        if claims := origin.claims:
            self.check_positions(claims)

        # Restore the values that JSON lacks, such as instances of classes. They are objects with the key "$tenure".
        if _TAG in payload:
            args, kwargs = self.expected.each(
                lambda _, expected, it: from_json(it, _TAG, expected.shape, is_input=True, claims=claims), args, kwargs
            )

        # Check the values against the annotations, and convert them if necessary.
        if not self.expected.is_annotated or self.expected.are_unchanged(args, kwargs):
            self._check_held_classes(args, kwargs, claims)
            return args, kwargs
        if origin.is_foreign:
            self.refuse_objects(args, kwargs)
        return self.received(args, kwargs, claims)

    def passed(self, payload: bytes) -> dict[str, Any]:
        """Return the JSON of the arguments that the caller of an input has passed, by the names of their parameters.

        Raises :class:`ValueError` or :class:`TypeError` if the input does not fit.
        """
        args, kwargs = self._arguments(json.loads(payload), payload, Origin(marks_of(payload), names={}, claims=None))
        return self._signature.bind_partial(*args, **kwargs).arguments

    def check_positions(self, claims: Claims) -> None:
        """Raise :class:`ValueError` if an enum or a named tuple of the caller would change its meaning here."""
        remarks: Remarks = []
        check_positions(claims, self._annotated, remarks)
        log(remarks)

    def received(
        self, args: Sequence[Any], kwargs: Mapping[str, Any], claims: Claims | None
    ) -> tuple[list[Any], dict[str, Any]]:
        """Return decoded arguments as annotated. Raises :class:`ValueError` if one is invalid."""
        remarks: Remarks = []
        arguments = self.expected.received(args, kwargs, remarks, claims)
        log(remarks)
        self._check_held_classes(*arguments, claims)
        return arguments

    def _check_held_classes(self, args: Sequence[Any], kwargs: Mapping[str, Any], claims: Claims | None) -> None:
        """Raise :class:`ValueError` if an argument or a field has changed its meaning with its annotation.

        For example, the caller has sent a member of one enum as ``1``, and the parameter is annotated with another enum
        here, in which ``1`` means something else.
        """
        # The claim "places" says which enum or named tuple each argument or field held at the caller.
        if claims and "places" in claims:
            remarks: Remarks = []
            with suppress(RecursionError):  # An object of a registered type may contain itself.
                check_held_classes(self._annotated_values(args, kwargs), claims, remarks)
            log(remarks)

    def refuse_objects(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        """Raise :class:`ValueError` if a scalar parameter would get a JSON object, other than the failure of a hook."""
        if (expected := self.expected.scalar_given_a_dict(args, kwargs)) and not (args and _is_hook_input(args[0])):
            raise ValueError(
                f"{expected.subject} is annotated as `{expected.shape.name}`, and cannot be a JSON object; "
                "send the value itself, or one object whose keys are the names of the parameters"
            )

    @cached_property
    def expected(self) -> ExpectedArguments:
        """The annotations of the parameters. They are read late, since they may name a class below the function."""
        signature, is_decorator = self._consumer_signature, hasattr(self._outermost_consumer, "__wrapped__")
        # A signature with only `*args` and `**kwargs` says nothing about the arguments.
        if all(one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD) for one in signature.parameters.values()):
            signature = self._signature
        return ExpectedArguments(self._name, signature, scope_of(self._function), decorator_may_convert=is_decorator)

    @cached_property
    def result(self) -> Expected:
        """The annotation of the result. The annotation ``None`` means an unused result, and accepts any value."""
        shape = Reader().shape_of(self._signature.return_annotation, scope_of(self._function))
        # Skip this package's own wrappers, which have `_is_transparent`. Any further wrapper may change the result.
        inner = inspect.unwrap(self._function, stop=lambda layer: not hasattr(type(layer), "_is_transparent"))
        subject = f"the result of `{self._name}`"
        return Expected(subject, ANY if shape is NONE else shape, decorator_may_convert=hasattr(inner, "__wrapped__"))

    def check(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        """Raise :class:`TypeError` if a call with these arguments certainly does not fit."""
        # If the function has a decorator, the arguments may fit `_consumer_signature` instead of the function's own.
        self._bind(args, kwargs, self._decorator_signature and self._consumer_signature)

    def has_name(self, name: str, count: int) -> bool:
        """Return true if the signatures show that this named argument fits after ``count`` positional ones."""
        # One of the positional arguments already fills the parameter with this name.
        if any(one.name == name and one.kind is not one.POSITIONAL_ONLY for one in self._positional[:count]):
            return False
        outer = self._decorator_signature.parameters if self._decorator_signature else ()
        return name in outer or _accepts_keyword(self._signature, name)

    def takes_name(self, name: str, count: int = 0) -> bool:
        """Return true if the function or a decorator may take this named argument after ``count`` positional ones.

        Unlike :meth:`has_name`, this also counts the ``**kwargs`` of a decorator that does more than pass them on.
        """
        first_reader_of_names = inspect.unwrap(self._function, stop=lambda layer: not only_passes_on(layer))
        return self.has_name(name, count) or (
            hasattr(first_reader_of_names, "__wrapped__")
            and _accepts_keyword(_own_signature(first_reader_of_names), name)
        )

    @cached_property
    def _scalars_taken_as_is(self) -> frozenset[type]:
        """The scalar types of JSON that the first parameter takes as they are. ``null`` can mean no argument."""
        return (
            (PLAIN & self.expected.first.unchanged) - {type(None)} if self._decorator_signature is None else frozenset()
        )

    @cached_property
    def _annotated(self) -> frozenset[type]:
        """The classes that the annotations of the parameters name, also through the fields of other classes."""
        # A shape is the parsed annotation of one parameter.
        classes = [cls for shape in self.expected.shapes for cls in shape.classes]
        # The list grows during the loop, so nested classes are visited, too.
        for cls in classes:
            classes += [it for it in annotated_classes(cls) if it not in classes]
        return frozenset(classes)

    @property
    def _name(self) -> str:
        function = self._function.func if isinstance(self._function, partial) else self._function
        return str(getattr(function, "__name__", type(function).__name__))

    @cached_property
    def _outermost_consumer(self) -> Any:
        """The outermost decorator that may change the arguments, or else the function."""
        return inspect.unwrap(self._function, stop=lambda layer: not is_transparent(layer))

    @cached_property
    def _consumer_signature(self) -> inspect.Signature:
        """The signature of ``_outermost_consumer``."""
        return (
            _own_signature(self._outermost_consumer)
            if hasattr(self._outermost_consumer, "__wrapped__")
            else _signature(self._outermost_consumer)
        )

    def _is_arguments_by_name(self, value: dict[Any, Any]) -> bool:
        """Return true if an object has the arguments by name, and is not meant as the first one."""
        first = self._positional[0] if self._positional else None
        is_scalar = self.expected.first.is_scalar
        has_scalar_default = first and first.annotation is first.empty and isinstance(first.default, (str, int, float))
        # The object cannot be the first argument if that parameter is annotated as a scalar. Unless the object is
        # empty, a scalar default counts, too, and so does a function that cannot be called with one argument.
        cannot_be_first = is_scalar or (value and (has_scalar_default or self._rejects_single_argument))
        if not cannot_be_first or _is_hook_input(value):
            return False
        try:
            self._signature.bind(**value)
        except TypeError:
            return False
        return True

    @cached_property
    def _rejects_single_argument(self) -> bool:
        """True if the function has parameters, but one positional argument certainly does not fit them."""
        return (
            bool(self._signature.parameters)
            and not hasattr(self._outermost_consumer, "__wrapped__")
            and not self._accepts_count(1)
        )

    def _would_misread(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> bool:
        """Return true if a receiver that sees no marks would take a dictionary for named arguments, or refuse it."""
        values = [*args, *kwargs.values()]
        is_named = len(values) == 1 and isinstance(values[0], dict) and self._is_arguments_by_name(values[0])
        return is_named or self.expected.scalar_given_a_dict(args, kwargs) is not None

    def _bind(
        self, args: Sequence[Any], kwargs: Mapping[str, Any], decorator: inspect.Signature | None
    ) -> inspect.BoundArguments | None:
        """Match arguments with the function's parameters. Raises :class:`TypeError` if they do not fit.

        Returns ``None`` if every parameter is given by position, or if the arguments fit only the decorator.
        """
        if not kwargs and len(args) == self._positional_count:
            return None  # Binding would take much of the time of a short task.
        try:
            return self._signature.bind(*args, **kwargs)
        except TypeError:
            if decorator is None:
                raise
        decorator.bind(*args, **kwargs)
        return None

    def _arguments(self, data: Any, payload: bytes, origin: Origin) -> tuple[list[Any], dict[str, Any]]:
        """Divide the parsed input ``data`` into positional and named arguments, whose values are still plain JSON."""
        # There are three cases: the longer form with "args" and "kwargs", a foreign object whose keys name the
        # arguments, and values by position. `given` maps positions to values.
        kwargs = {}
        if not isinstance(data, dict):
            given = self._given_by_position(data, payload, origin)
        elif data.get(TAG) == "call":
            values, kwargs = data.get("args", []), data.get("kwargs", {})
            if not isinstance(values, list) or not isinstance(kwargs, dict):
                raise ValueError("`args` must be a list, and `kwargs` an object")
            given, kwargs = dict(enumerate(values)), entries_of(kwargs)
        elif origin.is_foreign and is_object(data) and self._is_arguments_by_name(data):
            given, kwargs = {}, data
        else:
            # A failure hook gets the input of the failed task. Its marks are not meant for the application.
            if origin.is_foreign and _is_hook_input(data) and isinstance(data.get("input"), str):
                data["input"] = without_marks(data["input"])
            given = self._given_by_position(data, payload, origin)
        args, named = self._split(given, origin.names or {})
        return args, {**named, **kwargs}

    def _given_by_position(self, value: Any, payload: bytes, origin: Origin) -> dict[int, Any]:
        """Return the values that the caller has given, by their positions."""
        if (marks := origin.marks) == GIVEN:
            return {0: value}
        if marks is not None:
            # As in `_joined`: one value stands alone, no value is `null`, and several values form a list.
            values = [value] if len(marks) == 1 else [] if value is None else value
            if isinstance(values, list) and len(values) == len(marks):
                return {index: values[index] for index, mark in enumerate(marks) if mark == GIVEN}
        if origin.names is not None:  # The caller is this package, which leaves only a single value unmarked.
            return {0: value}
        return dict(enumerate(self._unmarked(value))) if payload else {}

    def _split(self, given: Mapping[int, Any], names: Names) -> tuple[list[Any], dict[str, Any]]:
        """Return the positional and the named arguments.

        A value is passed by name if the caller has named it, or if an earlier parameter was left to its default.
        """
        args: list[Any] = []
        kwargs = {}
        for index, value in given.items():
            if index in names:
                kwargs[names[index]] = value
            elif index == len(args):
                args.append(value)
            elif index < len(self._positional):
                kwargs[self._positional[index].name] = value
            else:
                raise ValueError("too many positional arguments")
        return args, kwargs

    def _unmarked(self, value: Any) -> list[Any]:
        """Infer the arguments of an input without marks from the signature.

        Such an input is from another language, for a task that was submitted by its name, or stored by release 0.3.0.
        """
        if not self._signature.parameters:
            if value not in (None, [], {}) and not _is_hook_input(value):
                log([f"`{self._name}` has no parameters, so it ignores the input of its task"])
            return []
        if not isinstance(value, list) and value is not None:
            return [value]
        count = len(self._positional)
        if value is None:
            return [] if count != 1 and self._accepts_count(0) else [None]
        # A list is either one argument, or the list of all arguments.
        if len(value) < 2 or not self._accepts_count(len(value)):
            return [value]
        return self._ambiguous_list(value) if self._accepts_count(1) else value

    def _ambiguous_list(self, value: list[Any]) -> list[Any]:
        """Return the arguments for a list, if the function accepts both one argument and as many as it has items."""
        may_be_one = self.expected.may_be_first_argument(value)
        doubt = f"could mean 1 or {len(value)} arguments"
        # The list is one argument if it fits the first annotation and its first item does not, as `[1, 2]` for
        # `list[int]`. A first item of `None` proves nothing, because many annotations omit `None`.
        if may_be_one and value[0] is not None and not self.expected.may_be_first_argument(value[0]):
            # With an item for each parameter, the caller may have meant several arguments despite the annotation.
            if len(value) == len(self._positional):
                log([f"a list for `{self._name}` {doubt}, and is taken as 1, as the first annotation says"])
            return [value]
        remedy = f'annotate the first parameter, or send {{"{TAG}": "call", "args": […]}}'
        if len(value) != len(self._positional):
            raise ValueError(f'the list {doubt}; send {{"{TAG}": "call", "args": […]}}')
        # A value for each parameter is what `submit("add", [1, 2])` means.
        if may_be_one:
            log([f"a list for `{self._name}` {doubt}, and is taken as {len(value)}; {remedy}"])
        return value

    def _accepts_count(self, count: int) -> bool:
        """Return true if the function accepts this number of positional arguments."""
        try:
            self._signature.bind(*range(count))
        except TypeError:
            return False
        return True


def encode(args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
    """Return the input for exactly these arguments. It has marks only if its JSON is ambiguous."""
    values = to_json(args)
    if kwargs:
        return json_text({TAG: "call", "args": values, "kwargs": to_json(kwargs)})
    return _joined(values)


def _joined(values: list[Any]) -> str:
    """Return the input for the JSON of positional arguments."""
    is_unambiguous = len(values) == 1 and values[0] is not None and not isinstance(values[0], list)
    if is_unambiguous:
        return json_text(values[0])
    return json_text(values[0] if len(values) == 1 else values or None) + MARK + GIVEN * len(values)


def is_from_code(payload: bytes, header: Header | None) -> bool:
    """Return true if an input shows that this package has written it for a function."""
    origin = Origin.of(payload, None)
    return header is not None or bool(origin.marks) or origin.claims is not None or b'"%s"' % _TAG in payload


@lru_cache(maxsize=1024)
def _ambiguous_class_names(annotated: frozenset[type], sent: frozenset[type]) -> list[str]:
    """Return the names of the sent classes that a receiver could confuse with another class of the sender."""
    in_fields = [it for cls in sent for it in annotated_classes(cls)]
    return sorted(map(name_of, with_namesakes(sent, [*annotated, *in_fields])))


def _is_hook_input(value: Any) -> bool:
    """Return true for the object that the cluster gives to a failure hook."""
    return isinstance(value, dict) and value.keys() >= {"text", "error", "is_lost", "failed", "total"}


def _accepts_keyword(signature: inspect.Signature, name: str) -> bool:
    return any(
        one.kind is one.VAR_KEYWORD or (one.name == name and one.kind in (one.POSITIONAL_OR_KEYWORD, one.KEYWORD_ONLY))
        for one in signature.parameters.values()
    )


def _own_signature(wrapper: Any) -> inspect.Signature:
    """Return the signature of a decorator's wrapper itself. By default, ``inspect`` returns the wrapped function's."""
    return _signature(wrapper if inspect.isfunction(wrapper) else wrapper.__call__, follow_wrapped=False)


def _signature(function: Callable[..., Any], *, follow_wrapped: bool = True) -> inspect.Signature:
    if sys.version_info >= (3, 14):
        import annotationlib

        # An annotation may name a type that only a type checker imports.
        return inspect.signature(
            function, follow_wrapped=follow_wrapped, annotation_format=annotationlib.Format.FORWARDREF
        )
    return inspect.signature(function, follow_wrapped=follow_wrapped)
