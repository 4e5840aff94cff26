"""Loads the whole output of children that are commands.

If a command prints a lot, its result contains only the end of the output, and names the file on a node that has all of
it. Each attempt gets the same report or an error, because only the stored results decide which files are loaded.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

from .._base.text import json_text
from .._http import Transport
from ..batch._outputs import pieces, put_stream, report_of


def with_whole_outputs(http: Transport, children: Iterable[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    """Yield the children of one step, with their files in their results. A ``stdout`` is whole or ``None``."""
    bytes_left = LOADED_MAX
    for child in children:
        report = report_of(child) if child["state"] in ("done", "failed") else {}
        if "cut" not in report:
            yield child
            continue
        for stream in ("stdout", "stderr"):
            if (file := report.get(f"{stream}_file")) and file["bytes"] <= bytes_left:
                bytes_left -= file["bytes"]
                put_stream(report, stream, b"".join(pieces(http, child, stream)))
        if report.get("cut", {}).get("stdout_bytes"):
            report["stdout"] = None
        yield {**child, "output": json_text(report)}


#: The size of all files that one step loads into memory, in bytes.
LOADED_MAX = 256 * 1024 * 1024
