"""Cancels the runs of a schedule that the deployed code cannot run. Such a run would block all later ones.

Suppose that a deployment renames the function of a nightly schedule while a run is waiting. No worker can ever take
that run.

A run is *obsolete* if this process has no function that accepts its input, or if it waits for a label or a resource
that the schedule no longer requires. The decision depends only on the run and the new code, so a deployment can be
repeated.

Invariants:

* No other run is cancelled, even if the schedule has been removed or has other arguments.
* An obsolete run that has had an attempt is cancelled only if it is paused or has no worker. Old workers can therefore
  finish a workflow, whose steps a cancellation would undo.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Mapping
from typing import Any
from urllib.parse import quote, urlencode

from .._base.text import printable
from .._forms.fields import decoded
from .._forms.header import header_in
from .._http import Transport
from ..errors import Fatal, TenureError
from ..tasks import MARKED

View = Mapping[str, Any]


class ObsoleteRuns:
    """The obsolete runs of a schedule. ``task`` describes its new task, or is ``None`` if the schedule is removed."""

    def __init__(self, http: Transport, schedule: str, task: View | None) -> None:
        self._http, self._schedule, self._task = http, schedule, task or {}

    def cancel(self, *, dry_run: bool) -> Iterator[str]:
        """Cancel the runs that cannot continue, and yield their ids. Log a warning for each other obsolete run."""
        # The newest comes first, because the end of a run releases the one that is queued behind it.
        for id in reversed(list(self._unfinished())):
            try:
                run = self._read(id)
                if run["is_final"] or run.get("is_held") or not self._is_obsolete(run):
                    continue
                if self._is_stuck(run) and (dry_run or self._cancel(run)):
                    yield id
                else:
                    warning = f"{id} of the schedule `{self._schedule}` needs the old code; {REMEDY}"
                    logging.getLogger("tenure").warning("%s", printable(warning))
            except TenureError as error:
                if error.code not in ("ended", "not-found"):  # Otherwise the run has finished meanwhile.
                    raise

    def _unfinished(self) -> Iterator[str]:
        query = {"schedule": self._schedule, "state": "pending,assigned", "after": "t0"}
        while query["after"]:
            page = self._http.send("GET", f"/v1/tasks?{urlencode(query, quote_via=quote)}").json()
            yield from (run["id"] for run in page["tasks"])
            query["after"] = page.get("next")

    def _is_obsolete(self, run: View) -> bool:
        demands = ((run["options"].get(name) or {}, self._task.get(name) or {}) for name in ("needs", "resources"))
        if any(old != new for old, new in demands) and "no-label" in self._reasons(run):
            return True
        return not self._is_accepted(run)

    def _is_accepted(self, run: View) -> bool:
        """Return true if the new code can take the input of a run."""
        stored = self._read(run["id"], "/input")
        payload, header = decoded(stored, "input"), header_in(stored.get("headers", {}), run["kind"])
        functions = [one._as_defined() for one in list(MARKED.values()) if one.kind == run["kind"]]
        for function in functions:
            try:
                function._arguments(payload, header)
            except Fatal:
                continue
            return True
        if functions or run["kind"] != self._task.get("kind"):
            return False
        # The schedule has only the name of its task type, so only a worker can judge the input.
        return not run.get("pause") or payload.strip() == self._task["payload_text"].encode().strip()

    def _is_stuck(self, run: View) -> bool:
        if run["state"] != "pending":
            return False
        return not run["attempts"] or bool(run.get("pause") or self._reasons(run) & {"no-handler", "no-label"})

    def _cancel(self, run: View) -> bool:
        """Cancel a run. Returns false if its first attempt has begun meanwhile."""
        reason = {"reason": f"the deployed code of the schedule `{self._schedule}` cannot run this task"}
        if run["attempts"]:
            self._http.send("POST", f"/v1/tasks/{run['id']}/cancel", reason, repeatable=True)
            return True
        body = {"tasks": [run["id"]], **reason}
        return bool(self._http.send("POST", "/v1/tasks:withdraw", body, repeatable=True).json()["tasks"])

    def _reasons(self, run: View) -> set[str]:
        return {reason["code"] for reason in self._read(run["id"], "/explain")["reasons"]}

    def _read(self, id: str, part: str = "") -> View:
        view: View = self._http.send("GET", f"/v1/tasks/{id}{part}").json()
        return view


REMEDY = "keep an old worker until it has finished, or deploy the schedules again once the old workers have stopped"
