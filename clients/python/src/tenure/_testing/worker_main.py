"""The program of a worker process that a test has started. It works like ``python -m tenure worker``."""

from __future__ import annotations

import json
import sys
import threading
from typing import Any, NamedTuple

from .._http import Transport
from .._worker.reports import Notes
from .._worker.signals import draining
from .._worker.supervisor import STOP_WAIT, Supervisor, process_plan
from ..client import Client
from ..errors import TenureError


class Settings(NamedTuple):
    """The settings of the worker, which it reads from stdin as a JSON array."""

    name: str
    nodes: list[str]
    modules: list[str]
    kinds: list[str]
    path: list[str]
    argv: list[str]
    slots: int | None
    processes: int | None
    ttl: float
    labels: dict[str, str]
    offer: dict[str, Any]


def main() -> None:
    """Run the worker, and tell the test in a line of JSON on stdout: ``null`` once it has registered, or its error."""
    settings = Settings(*json.loads(sys.stdin.readline()))
    sys.path[:], sys.argv[:] = settings.path, settings.argv
    try:
        with Client(settings.nodes) as client:
            supervisor = _supervisor(settings, client._http)
            threading.Thread(target=_report_registration, args=[supervisor], daemon=True).start()
            with draining(supervisor.stop, owns_process=True):
                supervisor.run()
    except (TenureError, ValueError) as error:
        print(json.dumps(str(error)), flush=True)
        sys.exit(1)


def _supervisor(settings: Settings, http: Transport) -> Supervisor:
    plan = process_plan(
        settings.modules,
        settings.kinds,
        processes=settings.processes,
        slots=settings.slots,
        max_tasks=None,
        max_memory=None,
        stop_wait=STOP_WAIT,
    )
    notes = Notes(event=lambda line: None, routine=lambda lines: None)
    return Supervisor(
        plan, lambda _: http, notes, ttl=settings.ttl, name=settings.name, labels=settings.labels, offer=settings.offer
    )


def _report_registration(supervisor: Supervisor) -> None:
    supervisor.is_registered.wait()
    print("null", flush=True)
