"""Shapes: annotations in a form that gives a value back the types that it loses as JSON.

Every language reads inputs and results, so their tuples are lists, their keys are texts, and their enums of texts or
numbers are plain values. The receiver restores these from its annotation, and builds the classes that another language
can only send as plain JSON. The sender applies the same shape to its value, to learn what the receiver will get.
"""

from .base import ANY, NONE, Notes, Shape
from .reader import Reader

__all__ = ["ANY", "NONE", "Notes", "Reader", "Shape"]
