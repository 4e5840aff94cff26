"""Shapes: parsed annotations that restore the types which a value loses as JSON.

Every language must be able to read inputs and results, so tuples are sent as lists, keys as strings, and enums of
strings or numbers as plain values. For example, ``{1: (2, 3)}`` arrives as ``{"1": [2, 3]}``, and the shape of
``dict[int, tuple[int, int]]`` turns that back into the original. A shape also builds the classes that another language
can only send as plain JSON. The sender applies the same shape to its value, to learn what the receiver will get.
"""

from .base import ANY, NONE, Notes, Shape
from .reader import Reader

__all__ = ["ANY", "NONE", "Notes", "Reader", "Shape"]
