"""Warns about tasks that no worker can run. Their callers would otherwise wait forever without an explanation.

Suppose that a program submits a task and waits for it, but no worker was started. The code that waits calls
:meth:`Unserved.check` every few seconds, which logs the reason and a remedy.
"""

from __future__ import annotations

import logging
from collections.abc import Mapping

from .._base.clock import now
from .._base.text import printable
from .._http import Transport
from ..errors import TenureError


class Unserved:
    """Asks the cluster why a task waits, if it was the oldest one of its type at two consecutive checks."""

    def __init__(self) -> None:
        self._check_at = 0.0
        #: The id of the oldest task of each type at the last check.
        self._oldest: Mapping[str, str] = {}
        #: The tasks among them that have had their warning.
        self._reported: set[str] = set()

    def is_due(self) -> bool:
        return now() >= self._check_at

    def check(self, http: Transport, oldest: Mapping[str, str]) -> None:
        """Log a warning for each kind without a worker. ``oldest`` has the id of the oldest task of each kind."""
        stalled = [task for kind, task in oldest.items() if self._oldest.get(kind) == task]
        self._oldest, self._reported = oldest, self._reported.intersection(stalled)
        for task in [task for task in stalled if task not in self._reported][:REQUESTS_MAX]:
            try:
                reasons = http.send("GET", f"/v1/tasks/{task}/explain", timeout=TIMEOUT, once=True).json()["reasons"]
            except (TenureError, KeyError):
                break
            for reason in reasons:
                if hint := HINTS.get(reason["code"]):
                    self._reported.add(task)
                    logging.getLogger("tenure").warning("%s waits: %s; %s", task, printable(reason["text"]), hint)
        self._check_at = now() + INTERVAL if oldest else 0.0


#: The remedies for the reasons why no worker takes a task.
HINTS = {
    "no-handler": "start a worker with `tenure worker MODULE`",
    "no-label": "start a worker with its `--label`, and with enough `--cpus`, `--memory`, `--gpus` or `--resource`",
}

#: Time in seconds between two checks. It leaves a worker that was started together with the program time to register.
INTERVAL = 5.0

#: Number of requests in one check, and the time in seconds for each. New tasks are not submitted meanwhile.
REQUESTS_MAX = 8
TIMEOUT = 1.0
