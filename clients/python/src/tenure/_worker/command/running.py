"""Runs a worker for a command, until a signal or an error ends it.

This is the last part of ``python3 -m tenure worker``, after its options are parsed. *Command* means that command line
here, and not a task that runs a program.

The tasks run in executor processes. ``run`` builds a *plan*, which says what these processes import and which limits
they have, and gives it to a ``Supervisor``, which starts them and connects them to the cluster.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import datetime, timezone
from typing import Any

from ..._base.text import printable
from ..._http import Transport
from ..._processes.cores import cores
from ..._processes.lifeline import reap_orphans
from ...client import Client
from ...errors import TenureError
from ..offer import offer_of
from ..pool import WRITING
from ..reports import Notes
from ..signals import draining
from ..supervisor import Supervisor, process_plan


def run(modules: Sequence[str], options: Mapping[str, Any]) -> int:
    """Run the tasks of these modules with the parsed options, and return the exit code.

    The code is 2 for invalid options, 3 if the cluster is unreachable, and 1 for any other error of Tenure.
    """
    limits = {name: options[name] for name in ("processes", "slots", "max_tasks", "max_memory", "stop_wait")}
    if limits["processes"] is None and limits["slots"] is None:
        limits["processes"] = cores()
    plan = process_plan(modules, options["kind"], checks_schedules=True, **limits)

    def log(lines: list[str]) -> None:
        # The lines during the start are the command's direct output. Later lines form a log, and get a timestamp.
        # The slice removes the offset `+00:00`, which `Z` replaces.
        time = f"{datetime.now(timezone.utc).isoformat(timespec='milliseconds')[:-6]}Z "
        _say_all([time + line for line in lines] if supervisor.is_registered.is_set() else lines)

    # The routine lines report the start and the result of each attempt. `--quiet` hides only these lines.
    notes = Notes(event=lambda line: log([line]), routine=(lambda lines: None) if options["quiet"] else log)
    try:
        identity = {"name": options["name"], "labels": dict(options["label"]), "offer": _offer(options)}
        supervisor = Supervisor(plan, _connect, notes, ttl=10.0, reloads=options["reload"], **identity)
    except ValueError as error:
        say(f"error: {error}")
        return 2

    # As process 1, for example in a container, the worker inherits orphaned processes and must collect them.
    reap_orphans()
    try:
        # The first signal stops the worker gracefully, and the second one ends the program.
        with draining(supervisor.stop, owns_process=True):
            supervisor.run()
    except TenureError as error:
        say(f"error: {error}".rstrip(), keep="\n")
        return 3 if error.code == "unreachable" else 1
    return 0


def _offer(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the resources that the worker offers, from ``--cpus``, ``--memory``, ``--gpus`` and ``--resource``."""
    standard = {name: options[name] for name in ("cpus", "memory", "gpus") if options[name] is not None}
    amounts = {**dict(options["resource"]), **standard}
    for name, amount in options["resource"]:
        if amounts[name] != amount:
            raise ValueError(f"the resource {name!r} has two amounts")
    return offer_of(amounts, options["gpu_ids"])


def _connect(settings: Mapping[str, str]) -> Transport:
    """Find the cluster as a default client does, with the environment variables that an executor has reported."""
    os.environ.update(settings)
    return Client()._http


def say(line: str, keep: str = "") -> None:
    """Write a line to stderr. Control characters are escaped, except those in ``keep``."""
    _say_all([line], keep)


def _say_all(lines: list[str], keep: str = "") -> None:
    # `WRITING` is the lock for both stdout and stderr, which may be the same pipe.
    with WRITING, suppress(OSError):  # The terminal is gone, or the disk is full.
        sys.stderr.write("".join(f"{printable(line, keep)}\n" for line in lines))
        sys.stderr.flush()
