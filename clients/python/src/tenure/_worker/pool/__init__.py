"""The executors of a supervisor and their attempts."""

from .attempts import GRACE, Pool
from .lines import WRITING
from .processes import Plan
from .runs import Run

__all__ = ["GRACE", "WRITING", "Plan", "Pool", "Run"]
