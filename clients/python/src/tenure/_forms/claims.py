"""Claims: the statements of a Python caller about how its arguments match its own annotations.

Suppose that a worker receives a string for a parameter that is annotated as ``int``. Either the annotation is merely
imprecise, and the function works, or the caller runs another version of the code. Claims let the worker tell these
cases apart.

The caller compares the arguments with its own annotations and classes, and lists the mismatches. If the receiver finds
any other mismatch, it has another version of the code, and converts the value or refuses it. So a program with
imprecise annotations works as long as both sides have the same version.

For example, ``resize("100")`` for ``def resize(width: int)`` has the claims ``{"unchecked": {"0": MISMATCH}}``.

Claims also describe the enums and named tuples of a call, whose numbers and positions may mean something else in
another version of the code (see ``positions.py``).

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
    #: True if the function's annotations name the class, directly or through other classes.
    is_annotated: bool


class TupleClaim(TypedDict):
    """A named tuple in the caller's code."""

    fields: list[str]
    #: True if the function's annotations name the class, directly or through other classes.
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
    #: The enums and named tuples in each argument or field, with the enum members that it uses. The keys are the same
    #: as in ``unchecked``. For example, ``{"0": {"app:Color": ["RED"]}}`` describes a first argument ``Color.RED``.
    places: dict[str, dict[str, list[str]]]


def has_matched(claims: Claims | None, subject: str, annotation: str) -> bool:
    """Return true if a mismatch at the receiver proves that the caller has another annotation for ``subject``.

    That is so if this argument or field has matched at the caller. ``annotation`` is the receiver's, as a string.
    """
    if claims is None:
        return False
    unchecked = claims.get("unchecked", {})
    if subject not in unchecked:
        return True
    # The value did not match, or the caller could not resolve its annotation and has sent it as a string. If that
    # string differs from the receiver's, the two annotations differ, too.
    return unchecked[subject] not in (MISMATCH, annotation)


def text_of(annotation: object) -> str:
    """Return an annotation if it is a string, or else ``""``. Only a string is the same in all processes."""
    return annotation if isinstance(annotation, str) else ""
