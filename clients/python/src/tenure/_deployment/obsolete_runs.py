"""Cancels the runs of a schedule that the deployed code cannot run. Such a run would block all later ones.

Suppose that a deployment renames the function of a nightly schedule while a run is waiting. No worker can ever take
that run.

A *run* is a task that a schedule has submitted. A worker that gets a run whose input does not fit its function
*refuses* the input: the task pauses, and is tried again later.

A run is *obsolete* if this process has no function that accepts its input, or if it waits for a label or a resource
that the schedule no longer requires. The decision depends only on the run and the new code, so a deployment can be
repeated.

Invariants:

* No other run is cancelled, even if the schedule has been removed or has other arguments.
* An obsolete run is cancelled only if it has had no attempt, or if a worker has refused its input and its record
  shows no work. A cancellation undoes steps, and the list of workers does not prove that no old worker will continue
  the run. So the operator decides about any other obsolete run, and gets a warning with the command that cancels it.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator, Mapping
from typing import Any

from .._base.text import printable
from .._calls.project import Project
from .._forms.fields import decoded
from .._forms.released.inputs import header_in
from .._http import Transport
from ..errors import _MISFIT, Fatal, TenureError
from ..tasks import MARKED, TaskFunction

#: A JSON object of the HTTP API, such as a task or a schedule.
View = Mapping[str, Any]


class ObsoleteRuns:
    """The obsolete runs of a schedule. ``new`` is its new definition, or ``None`` if the schedule is removed."""

    def __init__(self, http: Transport, schedule: str, new: View | None) -> None:
        self._http, self._schedule = http, schedule
        self._task: View = new["task"] if new else {}
        self._can_be_blocked = new is not None and new["overlap"] != "parallel"
        #: The runs about which a warning has been logged.
        self._warned_about: set[str] = set()

    def cancel(self, *, dry_run: bool = False) -> Iterator[str]:
        """Cancel the runs that have not begun their work, and yield their ids. Log a warning for each other one."""
        # The newest comes first, because the end of a run releases the one that is queued behind it.
        for id in reversed([id for id in self._unfinished() if id not in self._warned_about]):
            try:
                run = self._read_after_refusal(id)
                # A held run waits for an operator's decision after a restore, so it is left alone.
                if run["is_final"] or run.get("is_held") or not self._is_obsolete(run):
                    continue
                # The run is read again, because `_is_obsolete` may have taken long to import a whole project, and an
                # old worker may have taken the run meanwhile.
                run = self._read_after_refusal(id)
                if _is_safe_to_cancel(run) and (dry_run or self._cancel(run)):
                    yield id
                elif not run["is_final"]:
                    self._warn_about(id)
            except TenureError as error:
                if error.code not in ("ended", "not-found"):  # Otherwise the run has finished meanwhile.
                    raise

    def _unfinished(self) -> Iterator[str]:
        query = {"schedule": self._schedule, "state": "pending,assigned"}
        return (run["id"] for run in self._http.rows("/v1/tasks", "tasks", query))

    def _is_obsolete(self, run: View) -> bool:
        # `no-label` is the cluster's reason for a task whose labels or resources no worker has.
        demands = ((run["options"].get(name) or {}, self._task.get(name) or {}) for name in ("needs", "resources"))
        if any(old != new for old, new in demands) and "no-label" in self._reasons_for_waiting(run):
            return True
        return not self._is_accepted(run)

    def _is_accepted(self, run: View) -> bool:
        """Return true if the new code can take the input of a run."""
        stored = self._read(run["id"], "/input")
        payload, header = decoded(stored, "input"), header_in(stored.get("headers", {}), run["kind"])
        functions = _functions_of(run["kind"])
        module = run["options"].get("module")
        # A function that has moved to another module does not get the runs that name the old one.
        for function in (it for it in functions if module is None or it._identity.get("module", module) == module):
            try:
                # Decode the input as a worker would. This raises `Fatal` if it does not fit the function.
                function._arguments(payload, header)
            except Fatal:
                continue
            return True
        if functions or run["kind"] != self._task.get("kind"):
            return False
        # The new schedule has the same task type, but this process has no function for it, so only a worker can judge
        # the input. The run counts as accepted unless it has paused and its input differs from the new one.
        return not run.get("pause") or payload.strip() == self._task["payload_text"].encode().strip()

    def _cancel(self, run: View) -> bool:
        """Cancel a run. Returns false if its first attempt has begun meanwhile."""
        reason = {"reason": f"the deployed code of the schedule `{self._schedule}` cannot run this task"}
        if run["attempts"]:
            self._http.send("POST", f"/v1/tasks/{run['id']}/cancel", reason, repeatable=True)
            return True
        # Unlike a cancellation, a withdrawal does nothing if the task has had an attempt by then.
        body = {"tasks": [run["id"]], **reason}
        return bool(self._http.send("POST", "/v1/tasks:withdraw", body, repeatable=True).json()["tasks"])

    def _warn_about(self, id: str) -> None:
        self._warned_about.add(id)
        effect = " and blocks the schedule until it ends" if self._can_be_blocked else ""
        warning = (
            f"{id} of the schedule `{self._schedule}` needs the old code{effect}; it may have begun its work, so keep "
            f"an old worker until it has finished, or cancel it and undo its steps with `tenure task cancel {id}`"
        )
        logging.getLogger("tenure").warning("%s", printable(warning))

    def _read_after_refusal(self, id: str) -> View:
        """Read a run, after waiting briefly if a worker is probably about to refuse its input again.

        A paused run is retried from time to time. During such an attempt it is running, and could not be cancelled.
        """
        deadline = time.monotonic() + REFUSAL_TIMEOUT
        while True:
            run = self._read(id)
            may_pause_again = run["state"] == "assigned" and run["attempts"] > 1 and _has_no_trace_of_work(run)
            if not may_pause_again or time.monotonic() > deadline:
                return run
            time.sleep(REFUSAL_POLL_INTERVAL)

    def _reasons_for_waiting(self, run: View) -> set[str]:
        return {reason["code"] for reason in self._read(run["id"], "/explain")["reasons"]}

    def _read(self, id: str, part: str = "") -> View:
        view: View = self._http.send("GET", f"/v1/tasks/{id}{part}").json()
        return view


def _functions_of(kind: str) -> list[TaskFunction[Any, Any]]:
    """Return the functions for a task type, including those that only a worker of the project would have loaded."""
    # `MARKED` has the task functions that this process has defined so far.
    if all(function.kind != kind for function in list(MARKED.values())):
        Project.current.load_tasks()
    return [function._as_defined() for function in list(MARKED.values()) if function.kind == kind]


def _is_safe_to_cancel(run: View) -> bool:
    """Return true if a run is waiting, and has had no attempt, or has paused at a refused input without work."""
    # A run that has paused for another cause, such as `pause_on`, has called its function, and may have done some work.
    is_refused = run.get("pause") and run["pause"]["why"].startswith(_MISFIT)
    return run["state"] == "pending" and (not run["attempts"] or bool(is_refused and _has_no_trace_of_work(run)))


def _has_no_trace_of_work(run: View) -> bool:
    """Return true if a run has no steps, and its history is complete and has no failed or interrupted attempt."""
    events = [event["event"] for event in run["history"]]
    return events == ["assigned"] * run["attempts"] and not run.get("step_count") and not run.get("restarts")


#: The time for which a deployment waits for a worker to refuse an input again, and the interval of its checks. Seconds.
REFUSAL_TIMEOUT, REFUSAL_POLL_INTERVAL = 5.0, 0.05
