"""Functions that release 0.7.0 has in ``tenure.submitted``. Only applications call them."""

from __future__ import annotations

from typing import Any

from .._calls.options import RunOptions, fields_of
from ..tasks import Call
from .describe import describe as describe_with


def describe(call: Call[Any], nodes: tuple[str, ...] = (), *, key: str | None = None) -> dict[str, Any]:
    """Return the description of a new task for these nodes."""
    return describe_with(call, nodes, {"key": key})


def running(options: RunOptions) -> dict[str, Any]:
    """Return the fields that say how a task runs."""
    return fields_of({name: value for name, value in options.items() if name in RunOptions.__annotations__})


def planned(start: Any, deadline: Any, after: Any, after_any: Any) -> dict[str, Any]:
    """Return the fields for these options of :meth:`tenure.Client.submit`."""
    return fields_of({"start": start, "deadline": deadline, "after": after, "after_any": after_any})
