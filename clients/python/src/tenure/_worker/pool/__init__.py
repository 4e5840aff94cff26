"""The children of a supervisor and their attempts."""

from .attempts import Pool
from .processes import Plan
from .runs import Run

__all__ = ["Plan", "Pool", "Run"]
