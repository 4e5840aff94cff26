"""The resources that a worker offers. All of its processes share them."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from .._forms.resources import Resources, amounts_of, resources_field
from .._processes import gpus


def offer_of(resources: Resources, gpu_ids: Iterable[str | int] | None) -> dict[str, Any]:
    """Return the fields of a registration. Nothing is detected, since several workers may share a machine."""
    amounts = amounts_of(resources)
    ids = _inherited(amounts.get("gpus", 0)) if gpu_ids is None else _checked(gpu_ids)
    if ids is not None and amounts.setdefault("gpus", len(ids)) != len(ids):
        source = gpus.source() if gpu_ids is None else "the list of their ids"
        raise ValueError(f"the number of GPUs to offer is {amounts['gpus']}, but {source} has {len(ids)}")
    return {**resources_field(amounts), **({"gpu_ids": ids} if ids else {})}


def _inherited(count: int) -> list[str] | None:
    """Return the first GPUs to which this process is limited. Without a limit, the node numbers them from 0."""
    ids = gpus.inherited()
    return None if ids is None else _checked(ids[:count])


def _checked(gpu_ids: Iterable[str | int]) -> list[str]:
    ids = [str(one).strip() for one in (gpu_ids.split(",") if isinstance(gpu_ids, str) else gpu_ids)]
    if len(set(ids)) < len(ids) or not all(one and "," not in one for one in ids):
        raise ValueError(f"{gpu_ids!r} is not a list of different GPU ids; use for example 0,1")
    return ids
