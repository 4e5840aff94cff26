"""The statements of a Python caller about the arguments of a call.

A caller with claims has compared the arguments with its own annotations and classes. They match, apart from the listed
exceptions. So if the receiver finds any other difference, it has another version of the code, and converts the value or
refuses it. A program whose annotations are imprecise works as long as both sides have the same version.

An input has no claims if it is from another language, from a release before 0.11.0, or for a task that was given by its
name. That is ``None``, whereas empty claims say that everything matches.
"""

from __future__ import annotations

from typing import TypedDict

#: The arguments and fields that may not match their annotations. An argument goes by its position or its name, and a
#: field by ``Class.field``. The value is ``None`` for a misfit, or else the annotation that could not be resolved.
Unchecked = dict[str, "str | None"]


class EnumClaim(TypedDict):
    """An enum of numbers in the caller's code."""

    #: The members that the call uses.
    members: dict[str, int]
    #: A checksum of the names of all members.
    checksum: str
    #: True if the annotations of the function lead to the class.
    is_annotated: bool


class TupleClaim(TypedDict):
    """A named tuple in the caller's code."""

    fields: list[str]
    #: True if the annotations of the function lead to the class.
    is_annotated: bool


class Claims(TypedDict, total=False):
    """The exceptions to a match, and the names behind positions. A class goes by ``module:Class``."""

    unchecked: Unchecked
    #: The attributes that are no fields, as ``Class.attribute``.
    attributes: list[str]
    #: The classes that no other class with their name may replace.
    namesakes: list[str]
    enums: dict[str, EnumClaim]
    tuples: dict[str, TupleClaim]


def has_matched(claims: Claims | None, subject: str, annotation: str) -> bool:
    """Return true if a misfit of an argument or a field proves that the receiver's annotation is not the caller's."""
    if claims is None:
        return False
    unchecked = claims.get("unchecked", {})
    return subject not in unchecked or unchecked[subject] not in (None, annotation)


def text_of(annotation: object) -> str:
    """Return the text of an annotation, if it is one. Other annotations have no text that all processes share."""
    return annotation if isinstance(annotation, str) else ""
