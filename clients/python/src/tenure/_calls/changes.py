"""The options that a replay or the retry of a job changes."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from .._forms.fields import check_options
from .._forms.resources import Resources, amounts_of
from .options import PolicyOptions, fields_of


class Changes(PolicyOptions, total=False):
    """New options for tasks that run again. In ``needs`` and ``headers``, ``None`` removes a name."""

    needs: Mapping[str, str | None] | None
    headers: Mapping[str, str | None] | None
    tenant: str | None


def changed_fields(changes: Changes, resources: Resources | None) -> dict[str, Any]:
    """Return the fields of a request. Empty ones are left out."""
    check_options(changes, Changes)
    options = fields_of({**changes, "headers": None})
    if headers := changes.get("headers"):
        options["headers"] = dict(headers)
    fields = {"changes": options, "resources": amounts_of(resources or {})}
    return {name: value for name, value in fields.items() if value}
