"""Marks: white space around the JSON of a task's input, which tells a Python worker how the function was called.

The calls ``f(1, 2)`` and ``f([1, 2])`` both have the input ``[1, 2]``. The JSON cannot change, because workers of
other languages read it, too. But they ignore white space, so the caller adds two facts in it.
``Input.sent`` writes them for the caller, and ``Origin.of`` reads them for the receiver.

**After the JSON: the number of arguments.** The caller appends ``MARK`` (two spaces), and then ``GIVEN`` (a space)
for each value. This also distinguishes ``f(None)`` from ``f()``::

    f(1, 2)      "[1, 2]" + MARK + GIVEN + GIVEN
    f([1, 2])    "[1, 2]" + MARK + GIVEN

Inputs of release 0.11.0 and before also hold the defaults of the parameters that the caller has left out. These values
have a tab in place of ``GIVEN``, and are ignored.

**Before the JSON: one space, if all arguments match the caller's annotations.** Suppose that the worker then finds a
string for ``width: int``. It knows that it runs another version of the code than the caller. If the caller sees a
mismatch itself, it omits the space, and lists the mismatches, its *claims*, in a task header. The claims travel there
with a checksum of the input, and this pair is the *seal*. That header also names the arguments that were passed by
name.

Some inputs cannot take more white space. The bytes of an input identify a task of a job, and are part of the
idempotency key of a child, so they must stay as they are. Other inputs would become too large. Such an
input has marks only if its JSON is ambiguous, and its claims are always in the header.
"""

from __future__ import annotations

from typing import NamedTuple

from .claims import Claims
from .header import Header, Names, headers_for, seal_for

MARK, GIVEN = "  ", " "


class Input(NamedTuple):
    """The input for a call."""

    #: The JSON of the call. It already has its marks if it would be ambiguous without them.
    text: str
    #: The marks that ``text`` still lacks. :meth:`sent` appends them, unless the bytes must stay as they are.
    ending: str
    #: The caller's claims. They are empty if everything matches, and ``None`` if the caller makes no statement.
    claims: Claims | None
    #: The names of the arguments that were passed by name, by their positions.
    names: Names
    #: An argument position that neither the call nor the function has. The header is a list of argument names, such as
    #: ``purge(-, -, dry_run)``, and has the seal at this position.
    free_place: int

    def sent(self, kind: str, *, keeps_bytes: bool = False) -> tuple[str, dict[str, str]]:
        """Return the text and the headers of the task.

        With ``keeps_bytes``, the text gets no further marks, because its bytes identify the task.
        """
        all_match = self.claims == {}
        text = (" " if all_match else "") + self.text + self.ending
        # A character has at most four bytes, so a short text need not be encoded to be measured.
        if keeps_bytes or (len(text) > INPUT_MAX // 4 and len(text.encode()) > INPUT_MAX):
            # No white space may be added, so even empty claims must travel in the header.
            text, needs_seal = self.text, True
        else:
            needs_seal = bool(self.claims)

        seal = seal_for(text.encode(), self.claims) if needs_seal and self.claims is not None else ""
        headers = headers_for(kind, self.names, seal, self.free_place) if seal or self.names else {}
        return text, headers


def marks_of(payload: bytes) -> str | None:
    """Return the marks of the values in an input, or ``None`` if it lacks ``MARK``."""
    ending = payload[len(payload.rstrip(b" \t")) :].decode()
    return ending[len(MARK) :] if ending.startswith(MARK) else None


def without_marks(text: str) -> str:
    """Return an input as the application should see it."""
    return text if marks_of(text.encode(errors="replace")) is None else text.strip(" \t")


class Origin(NamedTuple):
    """The facts about a call that its receiver learns from the marks and the header."""

    #: One character for each value, or ``None`` if the input lacks ``MARK``.
    marks: str | None
    #: The names of the arguments that were passed by name, or ``None`` if the task has no header for this input.
    names: Names | None
    claims: Claims | None

    @classmethod
    def of(cls, payload: bytes, header: Header | None) -> Origin:
        marks = marks_of(payload)
        # `contents` returns two `None` if the seal shows that an operator has replaced the input.
        names, claims = header.contents(payload) if header else (None, None)
        # A space before a marked input stands for empty claims.
        if claims is None and marks is not None and payload[:1] == b" ":
            claims = {}
        return cls(marks, names, claims)

    @property
    def is_foreign(self) -> bool:
        """True if the input may be from another language, because it has neither marks nor a header."""
        return self.marks is None and self.names is None


#: The maximum size of an input, in bytes.
INPUT_MAX = 1024 * 1024
