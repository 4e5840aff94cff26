"""Converts the fields of requests and responses: bytes, results, durations and dates.

A *document* is a JSON object in a response, and a *view* is the document that describes a task.
"""

from __future__ import annotations

import base64
import dataclasses
import json
import logging
import re
from collections.abc import Mapping
from datetime import datetime, timedelta, timezone
from typing import TYPE_CHECKING, Any, TypeVar

from .._base.text import printable
from ..errors import Invalid, TaskFailed
from .decoding import from_json

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

R = TypeVar("R", bound="DataclassInstance")


def record(cls: type[R], document: Mapping[str, Any], **converted: Any) -> R:
    """Return a dataclass with the fields of a document. Missing ones are ``None``, and unknown ones are ignored."""
    values = {**document, **converted}
    return cls(**{field.name: values.get(field.name) for field in dataclasses.fields(cls)})


def decoded(document: Mapping[str, Any], field: str) -> bytes:
    """Return the bytes of a field. It is plain text, unless the field ``FIELD_encoding`` says ``base64``."""
    text = document.get(field) or ""
    return base64.b64decode(text) if document.get(f"{field}_encoding") == "base64" else text.encode()


def encoded(data: bytes, field: str) -> dict[str, str]:
    """Return a field with bytes, and its encoding."""
    try:
        return {field: data.decode()}
    except ValueError:
        return {field: base64.b64encode(data).decode(), f"{field}_encoding": "base64"}


def state_of(view: Mapping[str, Any]) -> str:
    """Return the state of a task in the manual's terms: ``waiting`` and ``running``."""
    state: str = view["state"]
    return {"pending": "waiting", "assigned": "running"}.get(state, state)


def result_of(view: Mapping[str, Any]) -> Any:
    """Return the result of a task that has ended: its JSON value, or its text if it is no JSON."""
    output = decoded(view, "output")
    if view["state"] != "done":
        message = view.get("message") or f"the task is {view['state']}"
        raise TaskFailed(f"{view['id']}: {message}", task=view["id"], state=view["state"], output=output)
    if warning := view.get("warning"):
        logging.getLogger("tenure").warning("%s: %s", view["id"], printable(warning))
    try:
        return value_of(output)
    except ValueError as error:
        raise Invalid(f"the result of {view['id']} cannot be read: {error}", code="invalid") from error


def value_of(output: bytes) -> Any:
    """Return the JSON value of an output, or its text if it is no JSON. Raises :class:`ValueError` for a wrong type."""
    if not output:
        return None
    try:
        data = json.loads(output)
    except ValueError:
        return _text_or_bytes(output)
    return from_json(data, output)


def _text_or_bytes(output: bytes) -> str | bytes:
    try:
        return output.decode()
    except ValueError:
        return output


def millis(span: float | timedelta) -> int:
    """Return a duration, which may be given in seconds, in milliseconds. A positive one is at least 1 ms."""
    seconds = span.total_seconds() if isinstance(span, timedelta) else span
    if seconds < 0:
        raise ValueError(f"a duration cannot be negative: {span}")
    return max(1, round(seconds * 1000)) if seconds else 0


def moment(name: str, when: datetime | timedelta | float | None) -> dict[str, Any]:
    """Return the field ``NAME_at`` for a date, or ``NAME_in_ms`` for a duration from now.

    A date without a time zone is in local time.
    """
    if when is None:
        return {}
    if isinstance(when, datetime):
        return {f"{name}_at": when.astimezone(timezone.utc).isoformat()}
    if isinstance(when, timedelta):
        return {f"{name}_in_ms": millis(max(when, timedelta()))}
    if isinstance(when, bool) or not isinstance(when, (int, float)):
        raise TypeError(f"`{name}` must be a datetime, a timedelta or a number of seconds, not {when!r}")
    # The negated comparison also rejects NaN.
    if not when < TIMESTAMP_MIN:
        raise ValueError(f"`{name}` counts seconds from now, not {when!r}; for a timestamp, use datetime.fromtimestamp")
    return {f"{name}_in_ms": millis(max(when, 0))}


def span_of(ms: int | None) -> timedelta | None:
    """Return the duration in a field of a response."""
    return None if ms is None else timedelta(milliseconds=ms)


def date_of(text: str | None) -> datetime | None:
    """Return the date in a field of a response (RFC 3339)."""
    if not text:
        return None
    # Python before 3.11 reads no `Z`, and only three or six decimals.
    text = re.sub(r"\.\d+", lambda decimals: decimals[0].ljust(7, "0")[:7], text)
    return datetime.fromisoformat(text.replace("Z", "+00:00"))


def check_options(options: Mapping[str, object], known: type) -> None:
    """Raise :class:`TypeError` for a named argument that is no key of a ``TypedDict``."""
    if unknown := options.keys() - known.__annotations__.keys():
        raise TypeError(f"`{min(unknown)}` is not an option; use one of {', '.join(known.__annotations__)}")


#: The number of seconds from which a duration is taken for a Unix timestamp that was passed by mistake: 31 years.
TIMESTAMP_MIN = 1e9
