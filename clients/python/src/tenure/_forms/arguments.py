"""Encodes the arguments of a call as the input of a task, and decodes them.

The input of ``resize(7, 640)`` is ``{"$tenure": "call", "kwargs": {"doc": 7, "width": 640}}``, however the caller has
passed the arguments. So a worker whose function has gained or reordered parameters gives each value to the right one.
A parameter that the caller leaves out is not sent, because its default may be a secret. The worker uses its own.

Some arguments cannot be passed by name: those for ``*args`` and positional-only parameters, and those for a decorator
that may use them. They go into ``args``, and ``names`` then lists the function's positional parameters. A worker whose
function has other ones refuses the call.

If the function has ``**kwargs``, then ``declared`` lists the arguments that have parameters of their own. A worker that
lacks one of these parameters refuses the call, instead of passing the argument to its ``**kwargs``.

Any other input is plain JSON (:mod:`.foreign`), or was written by an earlier release (:mod:`.released`).
"""

from __future__ import annotations

import inspect
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from functools import cached_property, partial
from typing import Any

from .._base.decorators import is_transparent, only_passes_on
from .._base.text import json_text
from .annotations import read_shape
from .codecs import PLAIN
from .decoding import entries_of, from_json
from .expected import Expected, ExpectedArguments
from .foreign import NO_ARGUMENTS, Arguments, readings_of
from .hints import scope_of
from .released.inputs import CallEncoder, Header, Origin, check_declarations
from .shapes import ANY, NONE, Shape
from .values import TAG

_TAG = TAG.encode()
_ENCODER = CallEncoder()


class Parameters:
    """The parameters and the result of a task's function.

    The submitter calls ``write`` to encode a call, and the worker calls ``decode`` to get the arguments back.

    A decorator may take other arguments than its function. Suppose that ``@logged`` only passes its arguments on, and
    that ``@with_db`` below it supplies the ``db`` of ``save(db, order)``. Then ``_signature`` belongs to ``save``, and
    ``_decorator`` is the signature of the first layer that may use or change the arguments, the wrapper from
    ``with_db``. A call is valid if it fits either.
    """

    def __init__(self, function: Callable[..., Any], *, takes_context: bool = False) -> None:
        """With ``takes_context``, a framework supplies the first argument."""
        self._function, self._takes_context = function, takes_context
        self._signature = self._without_context(_signature(function))
        parameters = self._signature.parameters.values()
        #: The names of the positional parameters, with ``*`` for ``*args``.
        self.names = [
            "*" if it.kind is it.VAR_POSITIONAL else it.name for it in parameters if it.kind < it.KEYWORD_ONLY
        ]
        self._positional_only = sum(it.kind is it.POSITIONAL_ONLY for it in parameters)
        self._keywords = {it.name for it in parameters if it.kind in (it.POSITIONAL_OR_KEYWORD, it.KEYWORD_ONLY)}
        self._has_more_named = any(it.kind is it.VAR_KEYWORD for it in parameters)
        self._required = sum(it.default is it.empty for it in parameters)

    def write(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> str:
        """Return the input for these arguments. Raises :class:`TypeError` if they do not fit.

        Equal calls have equal inputs in every process.
        """
        if not kwargs and self._are_plain(args):  # The steps below would take much of the time of a short task.
            named = {name: args[index] for name, index in self._sorted_names if index < len(args)}
            return json_text({TAG: "call", "kwargs": named}) if named else NO_ARGUMENTS
        parts = {key: _ENCODER.encode(part) for key, part in self.parts_of(args, kwargs).items() if part}
        return json_text({TAG: "call", **parts})

    def parts_of(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> dict[str, Any]:
        """Return the parts of a call, such as ``args`` and ``kwargs``. Raises :class:`TypeError` if it does not fit."""
        self.check(args, kwargs)
        try:
            self.expected.fitted(args, kwargs)
        except ValueError as error:
            raise TypeError(str(error)) from None
        except RecursionError:
            pass  # The encoder names the cause.
        if self._decorator is not None:
            count, names = len(args), self.names if args else []
        else:
            count = len(args) if "*" in self.names[: len(args)] else min(len(args), self._positional_only)
            names = self.names[:count]
        # The arguments for `**kwargs` keep their order, which the function can see.
        declared = {name: it for name, it in kwargs.items() if name in self._signature.parameters}
        declared.update(zip(self.names[count:], args[count:]))
        parts = {"args": [*args[:count]], "names": names, "kwargs": {**dict(sorted(declared.items())), **kwargs}}
        return {**parts, "declared": sorted(declared.keys() & self._keywords)} if self._has_more_named else parts

    def decode(self, payload: bytes, header: Header | None = None) -> Arguments:
        """Return the arguments for an input. Raises :class:`ValueError` if it does not fit."""
        # `json.loads` takes longer for bytes, whose encoding it must detect.
        data = json.loads(payload.decode() if payload[:2] == b'{"' else payload or b"null")
        origin = Origin.of(payload, header)
        if origin is None:  # The steps below would take much of the time of a short task.
            if type(data) is not dict:
                if data is not None and self._are_plain([data]):
                    return [data], {}
            elif len(data) == 2 and data.get(TAG) == "call" and type(named := data.get("kwargs")) is dict:
                args = [named.get(name, named) for name in self.names[: len(named)]]
                if len(named) == len(args) and self._are_plain(args):
                    return args, {}
        args, kwargs = self._passed(data, payload, origin)
        return self.received(args, kwargs, declarations=origin.declarations if origin else None)

    def received(
        self, args: Sequence[Any], kwargs: Mapping[str, Any], declarations: Mapping[str, Any] | None = None
    ) -> Arguments:
        """Return the decoded parts of a call as annotated. Raises :class:`ValueError` if they do not fit."""
        if declarations:
            check_declarations(declarations, self.expected.classes)
        try:
            bound = self._bind(args, kwargs)
        except TypeError as error:
            raise ValueError(error) from None
        # Only a decorator can tell a named argument from a positional one.
        if bound and self._decorator is None:
            args, kwargs = bound.args, bound.kwargs
        return self.expected.fitted(args, kwargs)

    def passed(self, payload: bytes, header: Header | None) -> dict[str, Any]:
        """Return the unconverted arguments of an input by name. Raises :class:`ValueError` if it does not fit."""
        # The caller had the function, so a stored input without marks is one argument, and no foreign input.
        origin = Origin.of(payload, header or Header({}, ""))
        args, kwargs = self._passed(json.loads(payload or b"null"), payload, origin)
        try:
            return {**self._signature.bind_partial(*args, **kwargs).arguments}
        except TypeError:  # The arguments fit only a decorator.
            return {"*": args, **kwargs}

    def check(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> None:
        """Raise :class:`TypeError` if the function certainly cannot take this number of arguments, or these names."""
        self._bind(args, kwargs)

    def check_names(self, parts: Mapping[str, Any]) -> None:
        """Raise :class:`ValueError` if the parts of a call show that the caller's function has other parameters."""
        names, declared = parts.get("names", []), parts.get("declared", [])
        if not isinstance(names, list) or not isinstance(declared, list):
            raise ValueError("`names` and `declared` must be lists")
        if any(sent != own for sent, own in zip(names, self.names)):
            theirs, ours = ", ".join(map(str, names)), ", ".join(self.names)
            raise ValueError(f"the caller has passed arguments by position for ({theirs}), but here they are ({ours})")
        of_decorator = self._decorator.parameters if self._decorator else ()
        if missing := {*map(str, declared)}.difference(self._keywords, of_decorator):
            raise ValueError(f"the caller's function has the parameter `{min(missing)}`, which this one lacks")

    def has_name(self, name: str, count: int = 0) -> bool:
        """Return true if the signatures show that this named argument fits after ``count`` positional ones."""
        if name in self.names[self._positional_only : count]:
            return False
        return _accepts_keyword(self._signature, name) or bool(self._decorator and name in self._decorator.parameters)

    def takes_name(self, name: str) -> bool:
        """Return true if the function or a decorator may take this named argument.

        Unlike :meth:`has_name`, this also counts the ``**kwargs`` of a decorator that does more than pass them on.
        """
        reader = inspect.unwrap(self._function, stop=lambda layer: not only_passes_on(layer))
        return self.has_name(name) or (
            hasattr(reader, "__wrapped__") and _accepts_keyword(_own_signature(reader), name)
        )

    @cached_property
    def expected(self) -> ExpectedArguments:
        """The annotations of the parameters. They are read late, since they may name a class below the function."""
        signature = self._decorator or self._signature
        # A signature with only `*args` and `**kwargs` says nothing about the arguments.
        if all(one.kind in (one.VAR_POSITIONAL, one.VAR_KEYWORD) for one in signature.parameters.values()):
            signature = self._signature
        scope = scope_of(self._function)
        return ExpectedArguments(self._name, signature, scope, decorator_may_convert=self._decorator is not None)

    @cached_property
    def result(self) -> Expected:
        """The annotation of the result. The annotation ``None`` means an unused result, and accepts any value."""
        shape, _ = self.returned
        # Skip this package's own wrappers, which have `_is_transparent`. Any further wrapper may change the result.
        inner = inspect.unwrap(self._function, stop=lambda layer: not hasattr(type(layer), "_is_transparent"))
        subject = f"the result of `{self._name}`"
        return Expected(subject, ANY if shape is NONE else shape, decorator_may_convert=hasattr(inner, "__wrapped__"))

    @cached_property
    def returned(self) -> tuple[Shape, bool]:
        """The shape of the result, and true if it names a subclass that is sent as its base class."""
        return read_shape(self._signature.return_annotation, scope_of(self._function))

    @property
    def _name(self) -> str:
        function = self._function.func if isinstance(self._function, partial) else self._function
        return str(getattr(function, "__name__", type(function).__name__))

    @cached_property
    def _decorator(self) -> inspect.Signature | None:
        """The signature of the outermost decorator that may change the arguments, if there is one."""
        layer = inspect.unwrap(self._function, stop=lambda layer: not is_transparent(layer))
        return self._without_context(_own_signature(layer)) if hasattr(layer, "__wrapped__") else None

    @cached_property
    def _sorted_names(self) -> list[tuple[str, int]]:
        return sorted((name, index) for index, name in enumerate(self.names))

    @cached_property
    def _plain_classes(self) -> list[frozenset[type]] | None:
        """For each parameter, the scalar types of JSON that it takes as they are, if all are ordinary parameters."""
        if self._decorator or any(
            it.kind is not it.POSITIONAL_OR_KEYWORD for it in self._signature.parameters.values()
        ):
            return None
        return [PLAIN & classes for classes in self.expected.unchanged]

    def _are_plain(self, args: Sequence[Any]) -> bool:
        """Return true if these positional arguments fit, and none needs encoding or conversion."""
        classes = self._plain_classes
        return (
            classes is not None
            and self._required <= len(args) <= len(classes)
            and all(map(frozenset.__contains__, classes, map(type, args)))
        )

    def _without_context(self, signature: inspect.Signature) -> inspect.Signature:
        parameters = [*signature.parameters.values()]
        has_context = self._takes_context and parameters and parameters[0].kind < inspect.Parameter.VAR_POSITIONAL
        return signature.replace(parameters=parameters[1:]) if has_context else signature

    def _bind(self, args: Sequence[Any], kwargs: Mapping[str, Any]) -> inspect.BoundArguments | None:
        """Match arguments with the function's parameters. Raises :class:`TypeError` if they do not fit.

        Returns ``None`` if all arguments are positional already, or if the arguments fit only the decorator.
        """
        if not kwargs and self._plain_classes is not None and self._required <= len(args) <= len(self.names):
            return None  # Binding would take much of the time of a short task.
        try:
            # Some versions of `bind` accept a positional-only parameter by name.
            for name in self.names[: self._positional_only]:
                if name in kwargs and not _accepts_keyword(self._signature, name):
                    raise TypeError(f"the parameter '{name}' is positional-only")
            return self._signature.bind(*args, **kwargs)
        except TypeError:
            if self._decorator is None:
                raise
        self._decorator.bind(*args, **kwargs)
        return None

    def _passed(self, data: Any, payload: bytes, origin: Origin | None) -> Arguments:
        """Return the decoded arguments of an input, whose JSON is ``data``."""
        if isinstance(data, dict) and data.get(TAG) == "call":
            args, kwargs = data.get("args", []), data.get("kwargs", {})
            if not isinstance(args, list) or not isinstance(kwargs, dict):
                raise ValueError("`args` must be a list, and `kwargs` an object")
            self.check_names(data)
            kwargs = entries_of(kwargs)
            if origin and "names" not in data:
                args, named = origin.split(dict(enumerate(args)), self.names)
                kwargs = {**named, **kwargs}
            if payload.count(_TAG) == 1:  # No argument has a form.
                return args, kwargs
        elif origin and (given := origin.given(data)) is not None:
            args, kwargs = origin.split(given, self.names)
        else:
            args, kwargs = self._only_reading(data, payload) if payload else ([], {})
        return _decoded(args, kwargs, payload, origin)

    def _only_reading(self, data: Any, payload: bytes) -> Arguments:
        """Return the arguments for plain JSON. Raises :class:`ValueError` if the function could take it in two ways."""
        readings = readings_of(data, has_parameters=bool(self._signature.parameters))
        # A decorator's own signature counts only if the function's fits no reading, since it may accept anything.
        bound = [it for it in readings if _binds(self._signature, it)]
        if not bound and self._decorator is not None:
            known = [it for it in readings if _binds(self._signature, it, partially=True) and (it[0] or it[1])]
            bound = [it for it in known if _binds(self._decorator, it)]
        if len(bound) < 2:
            return (bound or readings)[0]
        # For `f(x=None)`, both readings of `null` are the same call.
        if data is None and getattr(self._signature.parameters.get(self.names[0]), "default", ...) is None:
            return [], {}
        fitting, errors = [], []
        for reading in bound:
            try:
                self.expected.fitted(*_decoded(*reading, payload, None), is_strict=True)
                fitting.append(reading)
            except ValueError as error:
                errors.append(str(error))
        other = "no arguments" if data is None else "named arguments" if bound[1][1] or not data else "several"
        if not fitting:
            raise ValueError(f"as one argument or as {other}, it is invalid: {'; '.join(dict.fromkeys(errors))}")
        if len(fitting) > 1:
            remedy = f'annotate the first parameter, or send {{"{TAG}": "call", "args": […], "kwargs": {{…}}}}'
            raise ValueError(f"it could mean one argument or {other}; {remedy}")
        return fitting[0]


def is_from_code(payload: bytes, header: Header | None) -> bool:
    """Return true if an input shows that this package has written it, so that a worker with matching code may come."""
    return b'"%s"' % _TAG in payload or header is not None or Origin.of(payload, None) is not None


def _decoded(args: list[Any], kwargs: dict[str, Any], payload: bytes, origin: Origin | None) -> Arguments:
    values = from_json([*args, *kwargs.values()], payload, origin.added if origin else None)
    return values[: len(args)], dict(zip(kwargs, values[len(args) :]))


def _binds(signature: inspect.Signature, arguments: Arguments, *, partially: bool = False) -> bool:
    try:
        (signature.bind_partial if partially else signature.bind)(*arguments[0], **arguments[1])
    except TypeError:
        return False
    return True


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
