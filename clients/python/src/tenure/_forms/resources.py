"""Amounts of resources, which tasks ask for and workers offer."""

from __future__ import annotations

import re
from collections.abc import Mapping
from fractions import Fraction
from numbers import Real
from typing import Any, Union

#: Whole amounts by name. ``memory`` is a number of bytes, or a string such as ``8GiB``.
Resources = Mapping[str, Union[int, str]]


def amounts_of(resources: Resources) -> dict[str, int]:
    """Return the amounts as numbers. The node checks their names and their upper bound."""
    if not isinstance(resources, Mapping) or not all(isinstance(name, str) for name in resources):
        raise TypeError(f'`resources` must be a dict, such as {{"cpus": 4, "memory": "8GiB"}}, not {resources!r}')
    return {name: _amount(name, value) for name, value in resources.items()}


def resources_field(resources: Resources) -> dict[str, Any]:
    """Return the ``resources`` field of a request, with the amounts above zero.

    If there are none, the field is left out.
    """
    amounts = {name: amount for name, amount in amounts_of(resources).items() if amount}
    return {"resources": amounts} if amounts else {}


def memory_of(text: str) -> int:
    """Return a size in bytes. All units are binary, as in Docker and Slurm."""
    if text == "0":
        return 0
    # A number, and a unit in any case: `8g`, `8GB` and `8 GiB` all mean the same.
    found = re.fullmatch(r"([0-9]{1,15}(?:\.[0-9]{1,15})?) ?([kmgt])i?b?", text.lower())
    if not found:
        raise ValueError(f"{text!r} is not a size of memory; use for example 512MiB or 8GiB")
    return int(Fraction(found[1]) * 1024 ** (1 + "kmgt".index(found[2])))


def _amount(name: str, value: Any) -> int:
    if name == "memory" and isinstance(value, str):
        return memory_of(value)
    is_number = isinstance(value, Real) and not isinstance(value, bool)
    if not is_number or value < 0 or value % 1:
        raise ValueError(f"the amount of {name!r} must be a whole number of at least 0, not {value!r}")
    return int(value)
