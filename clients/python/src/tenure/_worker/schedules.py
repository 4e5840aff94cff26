"""Declared schedules: the command that deploys them, and a worker's warning if the deployed ones differ.

An application *declares* its schedules in code, in a ``tenure.ScheduleSet``. To *deploy* them is to make the cluster's
schedules match. A worker never does that itself, because its code may be older than the deployed schedules.
"""

from __future__ import annotations

import argparse
import gc
import sys
from collections import Counter

from .._base.text import printable
from ..client import Client
from ..errors import TenureError
from ..schedule_sets import DECLARED_SETS, Deployment, ScheduleSet
from . import modules

DESCRIPTION = """\
Make the cluster's schedules match each tenure.ScheduleSet that these modules create or import.

This adds and replaces the declared schedules, and removes those that the same
application has deployed before and does not declare. It leaves all others alone.
It cancels waiting runs that the new code cannot run, because they would block
their schedules. If such a run may have begun its work, it only prints the
command that cancels the run.

For a Django project, give manage.py: it loads the same modules as the worker."""


def add_verb(verbs: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add the command ``deploy-schedules``, whose options :func:`deploy` takes."""
    add = verbs.add_parser(
        "deploy-schedules",
        help="deploy the schedules that the given modules declare",
        description=DESCRIPTION,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    ).add_argument
    add("modules", nargs="+", metavar="MODULE", help="a module name, a file path, or manage.py")
    add("--dry-run", action="store_true", help="only print what would change")
    add("--adopt", action="store_true", help="take over schedules with the declared names that were made by hand")


def deploy(options: argparse.Namespace) -> int:
    """Deploy the schedules of the modules, and return the exit code."""
    try:
        for declared in _sets_in(options.modules):
            done = declared.deploy(adopt=options.adopt, dry_run=options.dry_run)
            for line in _report(done, "would have " if options.dry_run else ""):
                print(printable(f"{declared.app}: {line}"))
    except (TenureError, modules.Unusable) as error:
        print(printable(f"error: {error}"), file=sys.stderr)
        return 1
    return 0


def notes() -> list[str]:
    """Return a line for each application whose deployed schedules differ from those that this process declares."""
    lines = []
    for declared in list(DECLARED_SETS):
        try:
            with Client(timeout=TIMEOUT) as client:
                found = declared.differences(client)
        except TenureError:
            continue  # The worker reports an unreachable cluster itself, and its token need not cover schedules.
        if found:
            remedy = "if this code is the newest, run `python3 -m tenure deploy-schedules MODULE`"
            lines.append(f"leaves the schedules of `{declared.app}` as they are: {'; '.join(found)}; {remedy}")
    return lines


def _report(done: Deployment, prefix: str) -> list[str]:
    changed = [name for name in done.replaced if name not in done.unchanged]
    runs = [f"{id}, a run of {name} that this code cannot run" for name, id in done.cancelled]
    actions = {"added": done.added, "replaced": changed, "removed": done.removed, "cancelled": runs}
    return [f"{prefix}{verb} {subject}" for verb, subjects in actions.items() for subject in subjects] or ["no changes"]


def _sets_in(names: list[str]) -> list[ScheduleSet]:
    modules.load_with_project(names)
    gc.collect()  # This drops the sets whose names were defined again.
    sets = sorted(DECLARED_SETS, key=lambda declared: declared.app)
    if not sets:
        raise modules.Unusable("these modules have no tenure.ScheduleSet; to remove all schedules, keep an empty one")
    for app, count in Counter(declared.app for declared in sets).items():
        if count > 1:
            why = "so that each would remove the schedules of the others"
            raise modules.Unusable(f"`{app}` has {count} sets of schedules, {why}; create one, and import it")
    return sets


#: Time in seconds for which the start of a process may wait for the list of schedules.
TIMEOUT = 2.0
