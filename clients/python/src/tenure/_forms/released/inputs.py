"""The inputs of the releases up to 0.11.0, which hold the arguments by position, and further facts in two places.

*Marks* are white space around the JSON. After it, there are two spaces, and then a space for each argument, or a tab
for a default that the caller has left out. A space before it stands for empty declarations.

The header ``tenure-names`` has the task type and the names of the named arguments, as in ``purge(-, dry_run)``. Its
last entry may be a JSON object with a checksum of the input, and with the caller's *declarations*. These list the
numbers of its enum members, the fields of its named tuples, and the attributes of its dataclasses that are no fields.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Iterable, Mapping, Sequence
from enum import Enum
from typing import Any, NamedTuple

from .. import models
from ..codecs import is_named_tuple
from ..instances import layout_of
from ..names import imported_class
from ..values import TAG, Encoder
from .attributes import Added

HEADER = "tenure-names"


class Header(NamedTuple):
    """The header ``tenure-names`` of a task."""

    #: The names of arguments by their positions, counted from 0.
    names: Mapping[int, str]
    #: The JSON of the checksum and the declarations, or an empty string.
    seal: str


def header_in(headers: Mapping[str, str], kind: str) -> Header | None:
    """Find and parse the header. A task may have a copy of the header of another task type, which does not count."""
    if HEADER not in headers:
        return None
    named_kind, _, listed = headers[HEADER].removesuffix(")").rpartition("(")
    listed, brace, seal = listed.partition("{")
    names = {position: name for position, name in enumerate(listed.split(", ")) if name not in ("-", "")}
    return Header(names, brace + seal) if named_kind == kind and (names or brace) else None


def own_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that the application has set."""
    return {name: value for name, value in headers.items() if name != HEADER}


class Origin(NamedTuple):
    """The facts about a call in its marks and its header."""

    #: One character for each value, or ``None`` if the input has no marks.
    marks: str | None
    #: The names of the named arguments, or ``None`` if the task has no header for this input.
    names: Mapping[int, str] | None
    declarations: Mapping[str, Any] | None

    @classmethod
    def of(cls, payload: bytes, header: Header | None) -> Origin | None:
        """Return the facts, or ``None`` if the input has neither marks nor a header."""
        if header is None and not payload.endswith((b" ", b"\t")):
            return None
        ending = payload[len(payload.rstrip(b" \t")) :].decode()
        marks = ending[2:] if ending.startswith("  ") else None
        names = header.names if header else None
        declarations: Mapping[str, Any] | None = {} if marks is not None and payload[:1] == b" " else None
        if header and header.seal:
            seal = json.loads(header.seal)
            if seal.pop("input", None) != f"{zlib.crc32(payload):x}":
                names = None  # An operator has replaced the input.
            elif "by_name" not in seal:
                declarations = seal
        return None if marks is None and names is None else cls(marks, names, declarations)

    @property
    def added(self) -> Added:
        return None if self.declarations is None else self.declarations.get("attributes", ())

    def given(self, data: Any) -> dict[int, Any] | None:
        """Return the values that the caller has given, by their positions, or ``None`` if the marks do not fit."""
        if (marks := self.marks) is not None:
            # One value stands alone, no value is `null`, and several values form a list.
            values = [data] if len(marks) == 1 else [] if data is None else data
            if isinstance(values, list) and len(values) == len(marks):
                return {index: values[index] for index, mark in enumerate(marks) if mark == " "}
        return None if self.names is None else {0: data}

    def split(self, given: Mapping[int, Any], parameters: Sequence[str]) -> tuple[list[Any], dict[str, Any]]:
        """Return the positional and the named arguments.

        A value is passed by name if the caller has named it, or if an earlier parameter was left to its default.
        """
        args: list[Any] = []
        kwargs = {}
        for index, value in given.items():
            if self.names and index in self.names:
                kwargs[self.names[index]] = value
            elif index == len(args):
                args.append(value)
            elif index < len(parameters) and parameters[index] != "*":
                kwargs[parameters[index]] = value
            else:
                raise ValueError("too many positional arguments")
        return args, kwargs


def is_named_call(payload: bytes) -> bool:
    """Return true for the input of a call that those releases cannot have written."""
    # Their calls in this form always have both `args` and `kwargs`, and never `names`.
    return payload.startswith(b'{"%s": "call"' % TAG.encode()) and json.loads(payload).keys() != {TAG, "args", "kwargs"}


def check_declarations(declarations: Mapping[str, Any], annotated: Iterable[type]) -> None:
    """Raise :class:`ValueError` if a number or a position in an input may mean something else in this code."""
    classes = [*annotated]
    for cls in classes:  # The list grows during the loop.
        classes += layout_of(cls).classes.difference(classes) if models.is_model(cls) else ()
    for name, declaration in {**declarations.get("enums", {}), **declarations.get("tuples", {})}.items():
        path = name.partition(":")[2]
        own: Any = imported_class(name)
        if declaration["is_annotated"]:
            own = own if own in classes else next((it for it in classes if it.__qualname__ == path), object)
        if own is not None and not _is_as_declared(own, declaration):
            raise ValueError(f"the members or the fields of `{path}` differ from those in the caller's code")


def _is_as_declared(cls: Any, declaration: Mapping[str, Any]) -> bool:
    if "fields" in declaration:
        return is_named_tuple(cls) and [*cls._fields[: len(declaration["fields"])]] == declaration["fields"]
    members = cls.__members__ if issubclass(cls, Enum) else {}
    return all(name in members and members[name].value == value for name, value in declaration["members"].items())


class CallEncoder(Encoder):
    """Encodes arguments, with a further form around each model.

    A worker of 0.11.0 would ignore a field that its model lacks. It does not know this form, so it pauses the task.
    """

    def model(self, model: Any) -> Any:
        return {TAG: "tenure:guarded", "value": super().model(model)}
