"""Reads the complete output of a command. A long output is a file on a node, and the result has only its end.

A *command* is a task that runs a program. Its result is a JSON *report*, which names such a file in ``stdout_file`` or
``stderr_file``. A *view* is the JSON document of a task, as the HTTP API returns it. ``pieces`` reads one of the two
streams in several requests, and ``whole_result`` uses it to put both streams into the result.
"""

from __future__ import annotations

import hashlib
import json
import logging
import math
import time
from collections.abc import Iterator, Mapping
from typing import Any

from .._calls.results import read_result
from .._forms.fields import decoded, encoded
from .._http import Transport, escape
from .._http.polling import OUTAGE_TIMEOUT
from ..errors import Invalid, NotFound, TenureError
from ..tasks import TaskFunction


class Absences:
    """Tracks since when the nodes with output files have been unreachable.

    A reader waits for such a node, because it may be restarting. The wait counts from the first failure, so a reader of
    many files waits only once for each node. No wait goes beyond the monotonic time ``end``.
    """

    def __init__(self, end: float = math.inf) -> None:
        self._end = end
        self._since: dict[str, float] = {}

    def piece(self, http: Transport, path: str, node: str) -> bytes:
        """Read a piece of a file of this node."""
        while True:
            try:
                piece = _piece(http, path)
            except NotFound as error:
                # The file is also reported as not found while its node is unreachable.
                now = time.monotonic()
                if now - self._since.setdefault(node, now) >= ABSENCE_MAX:
                    raise
                if now >= self._end:
                    raise TimeoutError(error.message) from None
                time.sleep(0.2)
            else:
                self._since.pop(node, None)
                return piece


def pieces(http: Transport, view: Mapping[str, Any], stream: str, absences: Absences | None = None) -> Iterator[bytes]:
    """Yield ``stdout`` or ``stderr`` of a finished task. Each piece is one request, which any node can serve."""
    path = f"/v1/tasks/{escape(view['id'])}/{stream}?limit={PIECE}"
    file = report_of(view).get(f"{stream}_file")
    if not file:
        # There is no file, so the output is part of the result. Ask the node, which knows if that part is complete.
        if whole := _piece(http, path):
            yield whole
        return
    absences = absences or Absences()
    offset, digest = 0, hashlib.sha256()
    while offset < file["bytes"] and (piece := absences.piece(http, f"{path}&offset={offset}", file["node"])):
        offset += len(piece)
        digest.update(piece)
        yield piece
    if digest.hexdigest() != file["sha256"]:
        raise TenureError(f"the {stream} of {view['id']} is damaged", code="compacted", hint="run the task again")


def whole_result(
    http: Transport, view: Mapping[str, Any], absences: Absences, function: TaskFunction[Any, Any] | None = None
) -> Any:
    """Return the result of a finished task. A command's result is completed with the content of its files."""
    result = read_result(function, view)
    if not (report := report_of(view)):
        return result
    if report.get("stdout_file"):
        _load(result, view["id"], "stdout", pieces(http, view, "stdout", absences))
    if report.get("stderr_file"):
        try:
            _load(result, view["id"], "stderr", pieces(http, view, "stderr", absences))
        except (TenureError, TimeoutError) as error:
            logging.getLogger("tenure").warning("%s has only the end of its stderr: %s", view["id"], error)
    return result


def _load(result: dict[str, Any], task: str, stream: str, content: Iterator[bytes]) -> None:
    """Replace the end of a stream by the content of its file. An error leaves the result as it was."""
    size = result[f"{stream}_file"]["bytes"]
    if size > LOADED_MAX:
        hint = f"read it in pieces with client.task({task!r}).{stream}()"
        raise Invalid(f"the {stream} of {task} has {size} bytes", code="invalid", hint=hint)
    put_stream(result, stream, b"".join(content))


def put_stream(result: dict[str, Any], stream: str, content: bytes) -> None:
    """Give a result a whole stream, in place of its end and its file."""
    result.update({f"{stream}_encoding": "utf-8", **encoded(content, stream)})
    del result[f"{stream}_file"]
    # The field `cut` has the number of bytes that the result lacks of each stream.
    cut = {**result.pop("cut", {}), f"{stream}_bytes": 0}
    if any(cut.values()):
        result["cut"] = cut


def _piece(http: Transport, path: str) -> bytes:
    return http.send("GET", path, timeout=OUTAGE_TIMEOUT).body


def report_of(view: Mapping[str, Any]) -> dict[str, Any]:
    """Return the JSON result of a command, which names its output files. For another task, return an empty dict."""
    try:
        report = json.loads(decoded(view, "output")) if view.get("kind") == "exec" else None
    except ValueError:
        return {}
    return report if isinstance(report, dict) else {}


#: Size of one piece, in bytes. It exceeds the size of a result.
PIECE = 2 * 1024 * 1024

#: Size of the largest file that becomes a part of a result, in bytes.
LOADED_MAX = 64 * 1024 * 1024

#: Time in seconds for which the node with a file may be unreachable, as during a restart.
ABSENCE_MAX = 15.0
