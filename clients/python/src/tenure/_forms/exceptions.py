"""The JSON form of an exception: its classes, text, arguments, attributes and causes.

Suppose that a step of a workflow raises an exception, and the workflow catches it. A later attempt, perhaps in another
process, skips the step and must catch the same exception. So the exception is stored with the step, and rebuilt.

For ``KeyError("a")``, the form has the class's ``name`` (``builtins:KeyError``), the ``classes`` from it up to
``BaseException``, its ``text``, its ``args`` and its ``attributes``, which include its causes. Each argument or
attribute is a *part*: ``{"value": …}``, or ``{"error": …}`` or ``{"errors": […]}`` if it holds further exceptions.
``dump_error`` writes the form, and ``load_error`` reads it.

Like the decoding of values, this runs no ``__init__``, and finds classes with ``names.py``. An error whose class is not
found cannot be read, because an ``except`` clause might miss it. A *stand-in* is a new class of the same name, derived
from the nearest usable base. It serves for an error that cannot be instantiated, for a class that never had an
importable name, and for an unknown cause.
"""

from __future__ import annotations

import inspect
import json
from contextlib import suppress
from functools import lru_cache
from typing import Any, NoReturn

from .._base.text import json_text
from .._base.tokens import masked
from . import models
from .decoding import from_json
from .names import find_class, name_of
from .values import TAG, to_json


def dump_error(error: BaseException) -> str | None:
    """Return the JSON of an error, in at most ``SIZE_MAX`` bytes. Large parts and deep causes are dropped first."""
    # Tries smaller and smaller limits for the depth of causes and for the length of each argument or attribute.
    for depth, part_max in ((5, 4096), (5, 256), (1, 256), (0, 256), (0, 0)):
        with suppress(Exception):  # The methods of the error are the application's code, and may raise.
            text = masked(json_text({"python": _encode_error(error, depth, part_max)}))
            if len(text.encode()) <= SIZE_MAX:
                return text
    return None


def load_error(text: str | None) -> BaseException | None:
    """Decode an error, or return ``None`` if another language has written it. Raises :class:`ValueError`."""
    if not text or not text.startswith('{"python":'):
        return None
    try:
        form = json.loads(text)["python"]
        _check_classes(form)
        return _decode_error(form)
    except ValueError:
        raise
    except Exception as error:
        raise ValueError(f"{type(error).__name__}: {error}") from error


def attributes_of(error: BaseException) -> dict[str, Any]:
    """Return the attributes of an error, also those in slots, such as ``errno``."""
    slots = (name for cls in type(error).__mro__ for name, it in vars(cls).items() if inspect.ismemberdescriptor(it))
    filled = {name: value for name in slots if (value := getattr(error, name, None)) is not None}
    return {name: value for name, value in {**filled, **vars(error)}.items() if _is_attribute(name)}


def instance_of(cls: Any, args: Any, attributes: dict[str, Any]) -> Any:
    """Return an error without calling its ``__init__``, which may take other arguments than ``args``."""
    error = models.validation_error(cls, *args) if models.is_validation_error(cls) else cls.__new__(cls, *args)
    for name, value in {**attributes, "args": args}.items():
        with suppress(AttributeError):  # It is read-only.
            BaseException.__setattr__(error, name, value)
    return error


class Detached:
    """Replaces the methods of an error that may need attributes which were not stored, such as a connection."""

    _stored_text: str

    def __str__(self) -> str:
        return self._stored_text

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self._stored_text!r})"

    def __getattr__(self, name: str) -> NoReturn:
        raise AttributeError(f"`{name}` was not stored with the error; read it inside the step")


def _encode_error(error: BaseException, depth: int, part_max: int) -> dict[str, Any]:
    """Return the JSON form of an error, with nested errors up to ``depth`` and parts up to ``part_max`` characters."""

    def part(value: Any) -> dict[str, Any] | None:
        if isinstance(value, BaseException):
            return {"error": _encode_error(value, depth - 1, part_max)} if depth else None
        if isinstance(value, (list, tuple)) and value and all(isinstance(item, BaseException) for item in value):
            return {"errors": [_encode_error(item, depth - 1, part_max) for item in value]} if depth else None
        with suppress(Exception):
            data = to_json(value)
            return {"value": data} if len(json_text(data)) <= part_max else None
        return None

    context = None if error.__suppress_context__ else error.__context__
    causes = {name: it for name, it in zip(_CAUSES, (error.__cause__, context)) if it is not None}
    classes = (cls for cls in type(error).__mro__ if issubclass(cls, BaseException))
    args = models.error_args(error) if models.is_validation_error(type(error)) else error.args
    return {
        "name": name_of(type(error)),
        "classes": [name_of(cls) for cls in classes if find_class(name_of(cls)) is cls],
        "text": _text(error)[:part_max],
        # `part_max` also limits the number of arguments, so that the last try, with zero, stores none. An argument that
        # is too large or cannot be encoded is replaced by the beginning of its text.
        "args": [part(value) or {"value": _text(value)[:part_max]} for value in args[:part_max]],
        "attributes": {name: form for name, it in {**attributes_of(error), **causes}.items() if (form := part(it))},
    }


def _check_classes(form: dict[str, Any]) -> None:
    """Raise :class:`ValueError` if the class of an error, or of a member of its group, cannot be found."""
    # `classes` has the error's class and then its bases, without those that the writer could not find by name.
    own = form["classes"][0]
    if find_class(own) is None:
        raise ValueError(f"the class `{own}` does not exist, or its module is not imported at the top")
    if any(name.endswith(":BaseExceptionGroup") for name in form["classes"]):
        for member in (it for part in form["args"] for it in part.get("errors", ())):
            _check_classes(member)


def _decode_error(form: dict[str, Any]) -> BaseException:
    # An argument or attribute whose class this process lacks is skipped, because most handlers never read it.
    args, attributes = [None] * len(form["args"]), {}
    for index, part in enumerate(form["args"]):
        with suppress(ValueError):
            args[index] = _decode_part(part)
    for name, part in form["attributes"].items():
        if _is_attribute(name) or name in _CAUSES:
            with suppress(ValueError):
                attributes[name] = _decode_part(part)

    # Try the error's own class and then its bases, until one can be found and instantiated.
    for name in form["classes"]:
        cls = find_class(name)
        if cls is None or BaseException not in cls.__mro__:
            continue
        with suppress(Exception):
            error: BaseException = instance_of(cls, args, attributes)
            # A stand-in is needed in three cases: `cls` is only a base of the original class; it has a `__getattr__`,
            # which may need attributes that were not stored; or the restored error prints another text than the
            # original.
            if name != form["name"] or hasattr(cls, "__getattr__") or not _text(error).startswith(form["text"]):
                error = instance_of(_stand_in(form["name"], cls), args, {**attributes, "_stored_text": form["text"]})
            return error
    raise ValueError(f"`{form['name']}` is not an exception")


def _decode_part(part: dict[str, Any]) -> Any:
    if "errors" in part:
        return [*map(_decode_error, part["errors"])]
    # `from_json` decodes special types only if it finds `TAG` in the JSON text. That text is not at hand here, so the
    # tag itself is passed.
    return _decode_error(part["error"]) if "error" in part else from_json(part["value"], TAG.encode())


@lru_cache(maxsize=1024)
def _stand_in(name: str, base: type) -> type:
    module, _, path = name.partition(":")
    return type(path.rpartition(".")[2], (Detached, base), {"__module__": module, "__qualname__": path})


def _is_attribute(name: str) -> bool:
    return name == "__notes__" or not name.startswith("__")


def _text(value: object) -> str:
    try:
        return str(value)
    except Exception:
        return ""


_CAUSES = ("__cause__", "__context__")

#: The size of the detail that the cluster stores with the error of a step, in bytes.
SIZE_MAX = 16 * 1024
