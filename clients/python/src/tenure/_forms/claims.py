"""Claims: the statements of a Python caller about how its arguments match its own annotations.

Suppose that a worker receives a string for a parameter that is annotated as ``int``. Either the annotation is merely
imprecise, and the function works, or the caller runs another version of the code. Claims let the worker tell these
cases apart.

The caller compares the arguments with its own annotations and classes, and lists the mismatches. If the receiver finds
any other mismatch, it has another version of the code, and converts the value or refuses it. So a program with
imprecise annotations works as long as both sides have the same version.

An input has no claims (``None``) if it is from another language, from a release before 0.11.0, or for a task that was
submitted by its name. Empty claims, in contrast, say that everything matches.
"""

from __future__ import annotations

from typing import Final, TypedDict

#: The arguments and fields that may not match their annotations. The key is the position or the name of an argument, or
#: ``Class.field``. The value is ``MISMATCH``, or else the text of an annotation that could not be resolved.
Unchecked = dict[str, "str | None"]
#: The entry of ``Unchecked`` for a value that is known not to match.
MISMATCH: Final = None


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
    """The known mismatches of a call, and the names in its enums and named tuples. Classes are ``module:Class``."""

    unchecked: Unchecked
    #: The attributes that are no fields, as ``Class.attribute``.
    attributes: list[str]
    #: The classes whose names are ambiguous in this call. The receiver must not substitute a class of the same name.
    namesakes: list[str]
    enums: dict[str, EnumClaim]
    tuples: dict[str, TupleClaim]
    #: The enums and named tuples that each argument or field holds as annotated, with the names of the members. The
    #: keys are the same as in ``unchecked``.
    places: dict[str, dict[str, list[str]]]


def has_matched(claims: Claims | None, subject: str, annotation: str) -> bool:
    """Return true if an argument or a field has matched the caller's annotation.

    A mismatch at the receiver then proves that the two annotations differ.
    """
    if claims is None:
        return False
    unchecked = claims.get("unchecked", {})
    # If the caller could not resolve its annotation, it has checked nothing. A different text still shows that the two
    # annotations differ.
    return subject not in unchecked or unchecked[subject] not in (MISMATCH, annotation)


def text_of(annotation: object) -> str:
    """Return an annotation if it is a string, or else ``""``. Only a string is the same in all processes."""
    return annotation if isinstance(annotation, str) else ""
