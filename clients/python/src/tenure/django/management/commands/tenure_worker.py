"""The command ``manage.py tenure_worker``, which runs a worker for the tasks of a Django project.

The script that starts the worker, usually ``manage.py``, may prepare Django. So each executor process runs that script
again, up to this command, where the exception ``Prepared`` ends it.
"""

from __future__ import annotations

import sys
from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand
from django.db import connections

from ...._worker import command, modules
from ..._script import Prepared, script_of
from ..._tasks import discover, known_queues, labels_of


class Command(BaseCommand):
    """Runs a worker whose processes set up the project."""

    help = "Runs this project's tasks: both django.tasks tasks and @tenure.task functions."

    #: The module that each executor imports.
    _module = "tenure.django._project"

    def run_from_argv(self, argv: list[str]) -> None:
        if modules.is_loading:
            raise Prepared
        if script := script_of(argv):
            # The script may have changed the working directory.
            sys.argv[0], self._module = script, "tenure.django._manage"
        super().run_from_argv(argv)

    def add_arguments(self, parser: ArgumentParser) -> None:
        about = "a django.tasks queue to serve; can be repeated [default: all queues in settings and decorators]"
        parser.add_argument("--queue", action="append", metavar="NAME", help=about)
        command.add_options(parser)

    def handle(self, *_: str, **options: Any) -> None:
        try:
            discover()
        except Exception as error:
            if not options["reload"]:
                raise
            # The executors report the error, and wait for a change.
            command.say(f"serves only the queues that were declared before this error: {error}")
        connections.close_all()  # Only the executors use the database.
        labels = labels_of(*options["queue"] or known_queues())
        options["label"] = [*labels.items(), *options["label"]]
        options["quiet"] |= options["verbosity"] == 0
        if code := command.run([self._module], options):
            sys.exit(code)
