"""The whole output of a command. A long one is a file of the node that ran it, and the result has only its end."""

from __future__ import annotations

import hashlib
import json
import time
from collections.abc import Iterator, Mapping
from typing import Any

from .._forms.fields import decoded, encoded, result_of
from .._http import Transport, escape
from .._http.polling import PATIENCE
from ..errors import Invalid, NotFound, TenureError


def pieces(http: Transport, view: Mapping[str, Any], stream: str) -> Iterator[bytes]:
    """Yield ``stdout`` or ``stderr`` of an ended task. Each piece is a request, which any node can answer."""
    path = f"/v1/tasks/{escape(view['id'])}/{stream}?limit={PIECE}"
    file = _report(view).get(f"{stream}_file")
    if not file:
        # The node knows if the result has all of it.
        if whole := _piece(http, path, 0.0):
            yield whole
        return
    offset, digest = 0, hashlib.sha256()
    while offset < file["bytes"] and (piece := _piece(http, f"{path}&offset={offset}", ABSENCE_MAX)):
        offset += len(piece)
        digest.update(piece)
        yield piece
    if digest.hexdigest() != file["sha256"]:
        raise TenureError(f"the {stream} of {view['id']} is damaged", code="compacted", hint="run the task again")


def whole_result(http: Transport, view: Mapping[str, Any]) -> Any:
    """Return the result of an ended task. That of a command gets the content of its files."""
    result, report = result_of(view), _report(view)
    for stream in ("stdout", "stderr"):
        if file := report.get(f"{stream}_file"):
            if file["bytes"] > LOADED_MAX:
                hint = f"read it in pieces with client.task({view['id']!r}).{stream}()"
                raise Invalid(f"the {stream} of {view['id']} has {file['bytes']} bytes", code="invalid", hint=hint)
            del result[f"{stream}_file"]
            result[f"{stream}_encoding"] = "utf-8"
            result.update(encoded(b"".join(pieces(http, view, stream)), stream))
            cut = {**result.pop("cut", {}), f"{stream}_bytes": 0}
            if any(cut.values()):
                result["cut"] = cut
    return result


def _piece(http: Transport, path: str, patience: float) -> bytes:
    end = time.monotonic() + patience
    while True:
        try:
            return http.send("GET", path, timeout=PATIENCE, patient=True).body
        except NotFound:
            if time.monotonic() >= end:
                raise
            time.sleep(0.2)


def _report(view: Mapping[str, Any]) -> dict[str, Any]:
    """Return the report of a command, or nothing for another task."""
    try:
        report = json.loads(decoded(view, "output")) if view["kind"] == "exec" else None
    except ValueError:
        return {}
    return report if isinstance(report, dict) else {}


#: Size of one piece, in bytes. It exceeds the size of a result.
PIECE = 2 * 1024 * 1024

#: Size of the largest file that becomes a part of a result, in bytes.
LOADED_MAX = 64 * 1024 * 1024

#: Time in seconds for which the node with a file may be away, as during a restart.
ABSENCE_MAX = 15.0
