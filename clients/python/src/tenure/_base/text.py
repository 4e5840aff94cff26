"""Text that others have written, as it may be shown or sent."""

from __future__ import annotations

import json
import re


def printable(text: str, keep: str = "") -> str:
    """Return a text whose control characters cannot command a terminal. Those in ``keep`` stay."""
    return _CONTROL.sub(lambda sign: sign[0] if sign[0] in keep else sign[0].encode("unicode_escape").decode(), text)


def sendable(text: str) -> str:
    """Return a text that has a form in UTF-8. The name of a file may have parts that no node accepts."""
    return text.encode("utf-8", "replace").decode()


def json_text(data: object) -> str:
    """Return JSON whose letters take their bytes in UTF-8. A surrogate has no such form, and becomes an escape."""
    return _JSON.encode(data).encode("utf-8", "backslashreplace").decode()


_JSON = json.JSONEncoder(ensure_ascii=False)

_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")
