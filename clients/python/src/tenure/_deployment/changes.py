"""Tells whether a deployment changes a schedule.

The cluster shows neither the input of a schedule, nor that of its hook, nor the values of its headers. It does show the
names of the headers, so a deployment adds a header whose name contains a digest of the whole definition. The settings
that the cluster shows are compared as well, because ``tenure schedule set`` changes them and keeps the headers.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from typing import Any

from .._forms.header import DEFINITION_PREFIX
from .._forms.values import with_sorted_sets


def with_digest(new: Mapping[str, Any]) -> dict[str, Any]:
    """Return the description of a schedule with the header for its digest, if there is room for another header."""
    headers = new["task"].get("headers", {})
    if len(headers) >= HEADERS_MAX:
        return dict(new)
    return {**new, "task": {**new["task"], "headers": {**headers, _digest_header(new): "1"}}}


def is_unchanged(view: Mapping[str, Any], new: Mapping[str, Any]) -> bool:
    """Return true if the cluster's view of a schedule matches a description, which has no digest yet."""
    task, options = new["task"], view.get("options", {})
    return (
        set(view.get("headers", ())) == {*task.get("headers", ()), _digest_header(new)}
        and all(view.get(field) == new.get(field) for field in SCHEDULE_FIELDS)
        and all(view.get(field) == task.get(field) for field in ("kind", "tenant"))
        and view.get("on_failure", {}).get("kind") == new.get("on_failure", {}).get("kind")
        and all(_option(options, name) == _option(task, name) for name in options.keys() | OPTIONS.keys())
    )


def _digest_header(new: Mapping[str, Any]) -> str:
    text = json.dumps(_canonical(new), sort_keys=True)
    return DEFINITION_PREFIX + hashlib.sha256(text.encode()).hexdigest()[:16]


def _canonical(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return fields whose inputs are the same in every process."""
    found = {name: _canonical(value) if name in ("task", "on_failure") else value for name, value in fields.items()}
    if "payload_text" in found:
        found["payload_text"] = with_sorted_sets(fields["payload_text"])
    return found


def _option(fields: Mapping[str, Any], name: str) -> object:
    value = fields.get(name, OPTIONS.get(name))
    return (set(value) if isinstance(value, list) else value) or None


SCHEDULE_FIELDS = ("app", "cron", "zone", "every_ms", "overlap", "missed")

#: The options of a task, with the cluster's defaults.
OPTIONS: Mapping[str, object] = {
    "delivery": "at-least-once",
    "retries": 3,
    "backoff_ms": 1000,
    "jitter": "quarter",
    "keep_ms": 3_600_000,
    **dict.fromkeys(("backoff_max_ms", "start_in_ms", "deadline_in_ms", "survive_outage_ms", "resources")),
}

#: The maximum number of headers of a task.
HEADERS_MAX = 32
