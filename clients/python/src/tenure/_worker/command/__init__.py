"""The commands that run a worker: their options, their log lines and their exit codes."""

from .options import add_options
from .running import run, say

__all__ = ["add_options", "run", "say"]
