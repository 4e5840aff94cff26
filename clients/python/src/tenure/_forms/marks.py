"""Marks: white space that shows that an input was written for a Python function, and how to read it.

For example, ``f(1, 2)`` and ``f([1, 2])`` both have the input ``[1, 2]``. Released workers and workers in other
languages must still read the same JSON, so the difference is encoded in white space around it:

* ``MARK`` follows the JSON, and then ``GIVEN`` or ``DEFAULT`` for each value, which says whether the caller has
  passed it or it is the parameter's default. Their number distinguishes one list argument from several arguments, and
  ``null`` from no argument. In the example, ``f(1, 2)`` has two of them, and ``f([1, 2])`` has one.
* The :mod:`.claims` of a caller list the arguments that do not match its own annotations. A space before the JSON
  stands for empty claims, which say that everything matches. Any other claims travel in a task :mod:`.header`, which
  also has the *names* of the arguments that were passed by name.

The bytes of an input identify a task of a job, and are part of the idempotency key of a child, so they must stay the
same in every release. Such an input has ``MARK`` only if its JSON is ambiguous, and its claims are always in the
header. The same holds for an input that would be too large with the marks.
"""

from __future__ import annotations

from typing import NamedTuple

from .claims import Claims
from .header import Header, Names, headers_for, seal_for

MARK, GIVEN, DEFAULT = "  ", " ", "\t"


class Input(NamedTuple):
    """The input for a call."""

    #: The text that all releases write for the call.
    text: str
    #: The marks that ``text`` still lacks. :meth:`sent` appends them, unless the bytes must stay as they are.
    ending: str
    claims: Claims | None
    names: Names
    #: An argument position that neither the call nor the function has. The header lists its *seal*, the claims with a
    #: checksum of the input, as the name of the argument at this position (see :mod:`.header`).
    free_place: int

    def sent(self, kind: str, *, keeps_bytes: bool = False) -> tuple[str, dict[str, str]]:
        """Return the text and the headers of the task.

        With ``keeps_bytes``, the text gets no further marks, because its bytes identify the task.
        """
        # The claims go into the header (`is_sealed`) if they are not empty, or if the text cannot have the marks.
        text = (" " if self.claims == {} else "") + self.text + self.ending
        # A character has at most four bytes, so a short text need not be encoded to be measured.
        if keeps_bytes or (len(text) > INPUT_MAX // 4 and len(text.encode()) > INPUT_MAX):
            text, is_sealed = self.text, True
        else:
            is_sealed = bool(self.claims)
        seal = seal_for(text.encode(), self.claims) if is_sealed and self.claims is not None else ""
        return text, headers_for(kind, self.names, seal, self.free_place) if seal or self.names else {}


def marks_of(payload: bytes) -> str | None:
    """Return the marks of the values in an input, or ``None`` if it lacks ``MARK``."""
    ending = payload[len(payload.rstrip(b" \t")) :].decode()
    return ending[len(MARK) :] if ending.startswith(MARK) else None


def without_marks(text: str) -> str:
    """Return an input as the application should see it."""
    return text if marks_of(text.encode(errors="replace")) is None else text.strip(" \t")


class Origin(NamedTuple):
    """The facts about the writer of an input."""

    marks: str | None
    #: ``None`` if the task has no header for this input.
    names: Names | None
    claims: Claims | None

    @classmethod
    def of(cls, payload: bytes, header: Header | None) -> Origin:
        marks, (names, claims) = marks_of(payload), header.contents(payload) if header else (None, None)
        if claims is None and marks is not None and payload[:1] == b" ":
            claims = {}
        return cls(marks, names, claims)

    @property
    def is_foreign(self) -> bool:
        """True if the input may be from another language, because it has neither marks nor a header."""
        return self.marks is None and self.names is None


#: The maximum size of an input, in bytes.
INPUT_MAX = 1024 * 1024
