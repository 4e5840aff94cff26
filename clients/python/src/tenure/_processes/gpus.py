"""The GPUs to which the environment limits this process."""

from __future__ import annotations

import os
from itertools import takewhile


def inherited() -> list[str] | None:
    """Return the ids of the visible GPUs, or ``None`` if the environment sets no limit."""
    return _listed(source())


def source() -> str:
    """Return the name of the environment variable that determines the visible GPUs."""
    return AMD_VARIABLE if _listed(AMD_VARIABLE) else VARIABLE


def _listed(variable: str) -> list[str] | None:
    visible = os.environ.get(variable)
    if visible is None:
        return None
    # CUDA ignores an invalid id such as -1, and all after it.
    return list(takewhile(lambda one: one and not one.startswith("-"), map(str.strip, visible.split(","))))


#: The environment variable that lists the GPUs, and the one that AMD's runtime prefers to it.
VARIABLE = "CUDA_VISIBLE_DEVICES"
AMD_VARIABLE = "HIP_VISIBLE_DEVICES"
