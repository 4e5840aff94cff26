"""The task header ``tenure-names``, which holds the facts about a call that cannot be part of its input.

The call ``purge(a, b, dry_run=True)`` is sent as a list of three values, which does not say that the third one was
passed by name. The input cannot be extended: workers of other languages read it as a list, and its bytes identify a
task of a job and are part of a child's idempotency key. So the names travel in a header, here ``purge(-, -, dry_run)``.
The header begins with the task type, because a stored task may have a copy of the header of a task of another type,
which must be ignored.

A *seal* may follow the names, as in ``purge(-, -, dry_run, {"input":"3610a686"})``. It is a JSON object with:

* ``input``, a checksum of the input. An operator can replace the input but not the header, and the checksum then shows
  that the header is outdated.
* The caller's :mod:`.claims`, if it has any. They list the arguments that do not match the caller's own annotations,
  such as a string for an ``int``. If the worker finds any other mismatch, it runs another version of the code.
* ``"by_name":true`` instead of claims, if the caller has submitted the task by the name of its type, and so does not
  know the annotations.
"""

from __future__ import annotations

import json
import zlib
from collections.abc import Mapping
from typing import Any, NamedTuple

from .claims import Claims
from .remarks import log

HEADER, UNNAMED = "tenure-names", "-"

#: The names of arguments by their positions, counted from 0.
Names = Mapping[int, str]


class Header(NamedTuple):
    """The header of a task."""

    names: Names
    #: The JSON of the seal, or an empty string.
    seal: str

    def contents(self, payload: bytes) -> tuple[Names | None, Claims | None]:
        """Return the names and the claims, or neither if the seal belongs to an input that has been replaced.

        Claims of ``None`` mean that nothing is known: there is no seal, or the caller did not know the function. Empty
        claims mean that the caller has checked its arguments, and has nothing to report.
        """
        if not self.seal:
            return self.names, None
        if self.seal == seal_for(payload, {}):  # A seal without claims needs no parsing.
            return self.names, {}
        claims = json.loads(self.seal)
        if claims.pop("input", None) != checksum(payload):
            return None, None
        return self.names, None if "by_name" in claims else claims


def seal_for(payload: bytes, claims: Claims | None) -> str:
    """Return the seal for an input. A caller that knows only the name of the task type has no claims."""
    if claims is None:
        return f'{{"by_name":true,"input":"{checksum(payload)}"}}'
    if not claims:
        return f'{{"input":"{checksum(payload)}"}}'  # `json.dumps` would slow down the submission of a large job.
    seal = json.dumps({"input": checksum(payload), **claims}, separators=(",", ":"), sort_keys=True)
    # `header_in` takes the last "(" for the end of the task type, so the seal must not contain one.
    return seal.replace("(", "\\u0028")


def checksum(data: bytes) -> str:
    """Return a short checksum of the data."""
    return f"{zlib.crc32(data):x}"


def headers_for(kind: str, names: Names, seal: str = "", seal_place: int = 0) -> dict[str, str]:
    """Return the header for these names and this seal, if there are any.

    ``seal_place`` is the position in the list of names at which the seal is written, and the list is padded with ``-``
    up to it. It is beyond the last argument.
    """
    entries = [UNNAMED] * (seal_place if seal else max(names, default=-1) + 1)
    for position, name in names.items():
        entries[position] = name
    return {HEADER: f"{kind}({', '.join([*entries, seal] if seal else entries)})"} if entries or seal else {}


def header_in(headers: Mapping[str, str], kind: str) -> Header | None:
    """Find and parse this header among the headers of a task of the type ``kind``."""
    if HEADER not in headers:
        return None
    # The format is `KIND(NAME, NAME, SEAL)`, and the seal begins at the first brace in the list.
    named_kind, _, listed = headers[HEADER].removesuffix(")").rpartition("(")
    listed, brace, seal = listed.partition("{")
    names = {position: name for position, name in enumerate(listed.split(", ")) if name not in (UNNAMED, "")}
    return Header(names, brace + seal) if named_kind == kind and (names or brace) else None


def with_header(own: Mapping[str, str], new: Mapping[str, Any]) -> dict[str, str]:
    """Add this header to the application's headers, ``own``. The seal is dropped if it exceeds the limits.

    ``new`` is the JSON body of a new task. Its field ``headers``, if present, is the result of ``headers_for``.
    """
    headers = {**own, **new.get("headers", {})}
    # A character has at most four bytes, so a short header fits without being measured.
    if "headers" not in new or (not own and len(headers[HEADER]) < HEADER_BYTES_MAX // 4):
        return headers

    # Keep the headers if they fit or have no seal to drop. Otherwise write the names again without the seal.
    size = sum(len(f"{name}{value}".encode(errors="replace")) for name, value in headers.items())
    header = header_in(headers, new["kind"])
    if not header or not header.seal or (len(headers) <= HEADERS_MAX and size <= HEADER_BYTES_MAX):
        return headers
    log([f"a call of `{new['kind']}` has no room in its headers, so a worker with other code may misread it"])
    return {**own, **headers_for(new["kind"], header.names)}


def own_headers(headers: Mapping[str, str]) -> dict[str, str]:
    """Return the headers that the application has set."""
    return {name: value for name, value in headers.items() if name != HEADER}


#: The maximum number of headers of a task, and the maximum size of all their names and values in bytes.
HEADERS_MAX, HEADER_BYTES_MAX = 32, 16 * 1024
