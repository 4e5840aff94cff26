"""Keeps tokens out of errors and tracebacks."""

from __future__ import annotations

import re


class Hidden(str):
    """A text that its ``repr`` does not show. Test runners and error trackers print the variables of each frame."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "<hidden>"


def masked(text: str) -> str:
    """Return a text without the tokens and secrets in it."""
    return _SECRET.sub(r"\1...", text)


#: Names that people choose are short, or have no capital letters.
_SECRET = re.compile(r"(tenure-(?:token|secret|join)-)(?=[\w-]*[A-Z])[\w-]{16,}")
