"""The header that makes new tasks the children of the attempt that submits them."""

from __future__ import annotations

import os

from .._attempt.context import running


def parent_header() -> dict[str, str]:
    """Return the header for the calling code. A command that runs as a task has the value in a variable."""
    attempt = running()
    parent = os.environ.get("TENURE_PARENT") if attempt is None else f"{attempt.task}:{attempt.fence}"
    return {"Tenure-Parent": parent} if parent else {}
