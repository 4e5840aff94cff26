"""The file in which handlers note their work. It is independent of the cluster, and outlives a killed worker."""

import importlib
import os
from pathlib import Path
from typing import Any

# The package is in the path only while a load runs, so mypy cannot read it.
tenure: Any = importlib.import_module("tenure")

JOURNAL = Path(os.environ["LOAD_JOURNAL"])


def note(*words: object) -> None:
    """Append a line with one write, so that the lines of several processes do not mix."""
    with JOURNAL.open("ab", buffering=0) as journal:
        journal.write(("\t".join(map(str, words)) + "\n").encode())
