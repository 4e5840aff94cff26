"""Makes untrusted strings safe to print or to send."""

from __future__ import annotations

import json
import re


def printable(text: str, keep: str = "") -> str:
    """Escape the control characters in a string, except those in ``keep``, so that it cannot control a terminal."""
    return _CONTROL.sub(lambda sign: sign[0] if sign[0] in keep else sign[0].encode("unicode_escape").decode(), text)


def sendable(text: str) -> str:
    """Replace the characters that UTF-8 cannot encode. A file name may contain some, and nodes refuse them."""
    return text.encode("utf-8", "replace").decode()


def json_text(data: object) -> str:
    """Return JSON without escapes for non-ASCII characters. Only surrogates are escaped, as UTF-8 lacks them."""
    return _JSON.encode(data).encode("utf-8", "backslashreplace").decode()


_JSON = json.JSONEncoder(ensure_ascii=False)

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")
