"""Detects changed named tuples and numeric enums, whose values are sent by position or number instead of by name.

Suppose that a task is submitted with ``Color.RED``, which is sent as ``1``. A deployment then inserts a member before
``RED`` into this enum, which uses ``auto()``, and the input of the waiting task silently means another colour. A field
that is inserted into a named tuple has the same effect. So the caller sends the names beside the input, in a dictionary
called the *claims* (see :mod:`.claims`)::

    {
        "enums": {"app:Color": {"members": {"RED": 1}, "checksum": "...", "is_annotated": True}},
        "tuples": {"app:Point": {"fields": ["x", "y"], "is_annotated": True}},
        "places": {"0": {"app:Color": ["RED"]}, "1": {"app:Point": []}},
    }

The receiver refuses a call whose numbers or positions mean something else in its code. A field or member that has only
been renamed causes a warning, which is added to the list ``remarks``. There are two pairs of functions:

* The caller's :func:`claim_positions` writes ``enums`` and ``tuples``. The receiver's :func:`check_positions` compares
  each class with its own version of that class. ``checksum`` covers the names of all members of an enum.
* The caller's :func:`claim_held_classes` writes ``places``, which says which argument or field holds which class. The
  receiver's :func:`check_held_classes` compares them with its own annotations. Suppose that a deployment changes
  ``paint(c: Color)`` to ``paint(c: Shade)``, and keeps ``Color`` for other uses. ``Color`` is unchanged and passes
  ``check_positions``, but the ``1`` in this argument would be read as a ``Shade``.

The parameter ``annotated`` always has the classes to which the annotations of the task function lead in this process.
``is_annotated`` says whether a class was among them at the caller.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from enum import Enum, Flag
from typing import Any, NamedTuple

from .claims import Claims, EnumClaim, TupleClaim
from .header import checksum
from .remarks import Remarks
from .values import Objects, imported_class, is_named_tuple, name_of, parts_of


class AnnotatedValue(NamedTuple):
    """An argument, or a field of an object in an argument, with the classes in its annotation."""

    #: The position or the name of the argument, or ``Class.field``.
    key: str
    #: The classes that its annotation names.
    classes: Sequence[type]
    value: Any


def claim_positions(objects: Objects, annotated: Collection[type], claims: Claims) -> None:
    """Add ``enums`` and ``tuples`` to the claims. ``objects`` has the enum members and tuple classes in the input."""
    for member in objects.members.values():
        cls = type(member)
        if (members := _numbered(member)) and _may_differ_at_receiver(cls, annotated):
            new = EnumClaim(members={}, checksum=_checksum(cls.__members__), is_annotated=cls in annotated)
            claims.setdefault("enums", {}).setdefault(name_of(cls), new)["members"].update(members)
    for sent in objects.tuples:
        # If the value is of a subclass of an annotated named tuple, the claim names the annotated class.
        named_tuple: Any = next((base for base in sent.__mro__ if base in annotated and is_named_tuple(base)), sent)
        if _may_differ_at_receiver(named_tuple, annotated):
            claim = TupleClaim(fields=[*named_tuple._fields], is_annotated=named_tuple in annotated)
            claims.setdefault("tuples", {})[name_of(named_tuple)] = claim


def check_positions(claims: Claims, annotated: Collection[type], remarks: Remarks) -> None:
    """Raise :class:`ValueError` if a member or a field of the caller has another position in this process."""
    enums, tuples = claims.get("enums", {}), claims.get("tuples", {})
    for name, enum in enums.items():
        classes = _own_versions(
            name,
            sent_names=enum["members"],
            was_annotated_at_caller=enum["is_annotated"],
            annotated=annotated,
            sent_class_names=enums.keys(),
            names_of=_members_of,
        )
        _check_any(_check_enum, enum, classes, remarks)
    for name, named_tuple in tuples.items():
        classes = _own_versions(
            name,
            sent_names=named_tuple["fields"],
            was_annotated_at_caller=named_tuple["is_annotated"],
            annotated=annotated,
            sent_class_names=tuples.keys(),
            names_of=_fields_of,
        )
        _check_any(_check_tuple, named_tuple, classes, remarks)


def claim_held_classes(values: Iterable[AnnotatedValue], claims: Claims) -> None:
    """Add to the claims which arguments and fields hold the classes that :func:`claim_positions` has listed."""
    claimed = {*claims.get("enums", ()), *claims.get("tuples", ())}
    for key, classes, value in values:
        for cls in classes:
            if name_of(cls) not in claimed:
                continue
            # `parts_of` yields the value and everything that is nested in it, such as the items of a list.
            instances = [part for part in parts_of(value) if isinstance(part, cls)]
            if not instances:
                continue
            # An enum is listed with the names of the members that occur here, and a named tuple with an empty list.
            held = claims.setdefault("places", {}).setdefault(key, {})
            members = (name for part in instances if isinstance(part, Enum) for name in _numbered(part))
            held[name_of(cls)] = sorted({*held.get(name_of(cls), ()), *members})


def check_held_classes(values: Iterable[AnnotatedValue], claims: Claims, remarks: Remarks) -> None:
    """Raise :class:`ValueError` if a value is annotated with another class here, in which it means something else."""
    enums, tuples = claims.get("enums", {}), claims.get("tuples", {})
    for key, own_classes, _ in values:
        # The classes that the caller has sent in this argument or field, such as `{"app:Color": ["RED"]}`.
        sent = claims.get("places", {}).get(key, {})
        # In the module's example, the annotation has dropped the caller's `Color`, and has added `Shade`.
        dropped_names = sent.keys() - {*map(name_of, own_classes)}
        for name in sorted(dropped_names):
            added_classes = [cls for cls in own_classes if name_of(cls) not in sent]
            if name in enums:
                enum = _with_only_members(enums[name], sent[name])
                replacements = _likely_replacements(added_classes, enum["members"], _members_of)
                _check_any(_check_enum, enum, replacements, remarks)
            elif name in tuples:
                replacements = _likely_replacements(added_classes, tuples[name]["fields"], _fields_of)
                _check_any(_check_tuple, tuples[name], replacements, remarks)


def _with_only_members(claim: EnumClaim, names: Collection[str]) -> EnumClaim:
    """Return a copy of a claim that has only the members with these names."""
    narrowed = claim.copy()
    narrowed["members"] = {name: number for name, number in claim["members"].items() if name in names}
    return narrowed


def _likely_replacements(
    classes: list[type], sent_names: Collection[str], names_of: Callable[[Any], Collection[str]]
) -> list[type]:
    """Return the classes that may replace the caller's class in the annotation of one argument or field.

    ``names_of`` is ``_members_of`` for enums, or ``_fields_of`` for named tuples. Classes with a member or field in
    ``sent_names`` are preferred. If there are none, all enums or all named tuples are returned: they annotate this very
    value, so it would be read as one of them even though they share no name with it.
    """
    sharing_a_name = [cls for cls in classes if {*sent_names} & {*names_of(cls)}]
    return sharing_a_name or [cls for cls in classes if names_of(cls)]


def _numbered(member: Enum) -> dict[str, int]:
    """Return the name and the number of a member. For a flag, return them for each bit that is set."""
    members, value = type(member).__members__, member.value
    if type(value) is not int:
        return {}
    if not isinstance(member, Flag):
        return {member.name: value} if member.name in members else {}
    # Leave out aliases and combinations of flags. `n & (n - 1)` is zero if `n` has at most one bit set.
    bits = {name: it.value for name, it in members.items() if it.name == name and it.value & (it.value - 1) == 0}
    return {name: bit for name, bit in bits.items() if bit & value}


def _may_differ_at_receiver(cls: type, annotated: Collection[type]) -> bool:
    """Return true if the receiver may have another version of a class. The standard library keeps its numbers."""
    if cls.__module__.partition(".")[0] in getattr(sys, "stdlib_module_names", ()):
        return False
    # The receiver can find its version only through an annotation, or by the name of the class.
    return cls in annotated or imported_class(name_of(cls)) is cls


def _own_versions(
    class_name: str,
    *,
    sent_names: Collection[str],
    was_annotated_at_caller: bool,
    annotated: Collection[type],
    sent_class_names: Collection[str],
    names_of: Callable[[Any], Collection[str]],
) -> list[type]:
    """Return the classes of this process that may be the caller's class ``class_name``, such as ``app:Color``.

    ``sent_names`` are the members or fields in the caller's claim. ``names_of`` returns the members or fields of a
    class of this process, and nothing for a class of another sort. ``sent_class_names`` names all enums, or all named
    tuples, in the claims.

    The search covers the annotations of all arguments, most of which are unrelated to the caller's class. So if no
    class resembles it, the result is empty and nothing is checked.
    """
    candidates = [cls for cls in annotated if names_of(cls)]
    # Prefer a class with the same full name, even if no annotation leads to it.
    if same := [cls for cls in candidates if name_of(cls) == class_name]:
        return same
    if (own := imported_class(class_name)) and names_of(own):
        return [own]

    # The class may have moved to another module.
    if moved := [cls for cls in candidates if cls.__qualname__ == class_name.partition(":")[2]]:
        return moved

    # Or it may have been renamed. All candidates come from annotations, so a class that was in no annotation at the
    # caller is unlikely to be among them.
    if not was_annotated_at_caller:
        return []
    # A renamed class has a name that the caller has not sent, but shares a member or a field with the caller's class.
    unsent = (cls for cls in candidates if name_of(cls) not in sent_class_names)
    return [cls for cls in unsent if not {*sent_names}.isdisjoint(names_of(cls))]


def _check_any(check: Callable[[Any, Any], Remarks], claim: object, classes: list[type], remarks: Remarks) -> None:
    """Add the warnings of the first class that passes ``check``. If all classes fail, raise the first error."""
    errors = []
    for cls in classes:
        try:
            return remarks.extend(check(claim, cls))
        except ValueError as error:
            errors.append(error)
    if errors:
        raise errors[0]
    return None


def _check_enum(claim: EnumClaim, cls: Any) -> Remarks:
    """Raise an error if a sent number means another member in ``cls``. Return warnings about renamed members."""
    own: Mapping[str, Enum] = cls.__members__
    renamed = {}  # The caller's name for each member that has another name here.
    for name, value in claim["members"].items():
        # The messages name no member of the call, because some clients may read failures but not inputs.
        if name in own and own[name].value != value:
            raise ValueError(f"a member of `{cls.__name__}` has another number than in the caller's code")
        if name not in own and (other := next((it for it in own if own[it].value == value), None)):
            renamed[other] = name
    # If the members were only renamed, putting the old names back gives the caller's checksum.
    if renamed and _checksum(renamed.get(name, name) for name in own) != claim["checksum"]:
        raise ValueError(f"`{cls.__name__}` lacks a member of the caller's code, and has given its number to another")
    return [_renamed(cls, old, new) for new, old in renamed.items()]


def _check_tuple(claim: TupleClaim, cls: Any) -> Remarks:
    """Raise an error if a sent field has another position in ``cls``. Return warnings about renamed fields."""
    sent, own = claim["fields"], cls._fields
    if any(name in own and own.index(name) != index for index, name in enumerate(sent)):
        raise ValueError(
            f"`{cls.__name__}` has the fields ({', '.join(own)}), but the caller's has ({', '.join(sent)})"
        )
    return [_renamed(cls, old, new) for old, new in zip(sent, own) if old != new]


def _renamed(cls: type, old: str, new: str) -> str:
    return f"`{cls.__name__}` has no `{old}`, so `{new}` takes its place"


def _members_of(cls: Any) -> Collection[str]:
    return cls.__members__ if issubclass(cls, Enum) else ()


def _fields_of(cls: Any) -> Collection[str]:
    return cls._fields if is_named_tuple(cls) else ()


def _checksum(names: Iterable[str]) -> str:
    return checksum(" ".join(sorted(names)).encode())
