"""``tenure worker MODULE``. The binary runs this module in the active Python environment."""

from __future__ import annotations

import argparse
import os
import sys

from ..errors import TenureError
from . import command
from .command.connection import add_connection_options, choose_cluster
from .modules import is_django_script

DESCRIPTION = """\
Run the @tenure.task functions of the given modules, until SIGTERM or Ctrl-C.

The worker starts one process per CPU core, and each process runs one task at a time.

examples:
  tenure worker jobs.py --reload          in development: restart when a file changes
  tenure worker shop.tasks --processes 8  eight tasks at a time
  tenure worker shop.tasks --slots 100    100 I/O-bound tasks at a time, in one process
  tenure worker manage.py --queue mail    a Django project; see `manage.py tenure_worker --help`"""


def main(words: list[str]) -> int:
    """Run the command line, and return its exit code."""
    parser = argparse.ArgumentParser(
        prog="tenure worker",
        usage="%(prog)s MODULE [MODULE ...] [options]",
        description=DESCRIPTION,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("modules", nargs="+", metavar="MODULE", help="a module name or a file path")
    command.add_options(parser)
    add_connection_options(parser)
    try:
        if script := next(filter(is_django_script, words), None):
            _run_django(script, [word for word in words if word != script])
        options = parser.parse_intermixed_args(words)
        choose_cluster(options)
    except TenureError as error:
        command.say(f"error: {error}")
        return 2
    return command.run(options.modules, vars(options))


def _run_django(script: str, words: list[str]) -> None:
    """Replace this process with ``manage.py tenure_worker``."""
    parser = argparse.ArgumentParser(prog="tenure worker", add_help=False, allow_abbrev=False)
    add_connection_options(parser)
    options, rest = parser.parse_known_args(words)
    choose_cluster(options)
    os.execv(sys.executable, [sys.executable, script, "tenure_worker", *rest])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
