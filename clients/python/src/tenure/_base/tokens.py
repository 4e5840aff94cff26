"""Keeps tokens out of errors and tracebacks."""

from __future__ import annotations

import re


class Hidden(str):
    """A string whose ``repr`` hides it. Test runners and error trackers print the variables of each frame."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "<hidden>"


def masked(text: str) -> str:
    """Return a string with its tokens, secrets and proofs masked."""
    return _SECRET.sub(r"\1...", text)


#: Matches at least what ``crates/security/src/redaction.rs`` hides. Names that people choose are shorter than a whole
#: credential, and they are very short or have no capital letters.
_SECRET = re.compile(r"(tenure-(?:token|secret|join|proof)-)(?:[\w-]{32,}|(?=[\w-]*[A-Z])[\w-]{16,})")
