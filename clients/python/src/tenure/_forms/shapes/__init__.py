"""Shapes: parsed annotations, which check a value and convert the plain JSON of other languages.

For example, the shape of ``dict[int, date]`` accepts ``{1: date(2026, 1, 2)}`` as it is, converts
``{"1": "2026-01-02"}`` to that value, and refuses ``{1: 2}``.
"""

from .base import ANY, NONE, Shape
from .reader import Reader

__all__ = ["ANY", "NONE", "Reader", "Shape"]
