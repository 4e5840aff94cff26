"""``python -m tenure worker MODULE``: run the tasks of a module, like ``tenure worker``."""

from __future__ import annotations

import argparse
import sys

from ._worker import command, schedules

DESCRIPTION = """\
Run the @tenure.task functions of the given modules, until SIGTERM or Ctrl-C.

The worker starts one process per CPU core, and each process runs one task at a time.

examples:
  python -m tenure worker jobs.py --processes 8       eight tasks at a time
  python -m tenure worker shop.tasks --slots 100      100 concurrent I/O-bound tasks

The worker connects to the nodes in TENURE_NODES, to the current `tenure context`,
or to `tenure dev` on this machine."""


def main(words: list[str] | None = None) -> int:
    """Run the command line, and return its exit code."""
    parser = argparse.ArgumentParser(prog="python -m tenure", description="Run Python functions as Tenure tasks.")
    verbs = parser.add_subparsers(dest="verb", required=True)
    worker = verbs.add_parser(
        "worker",
        help="run the @tenure.task functions of the given modules",
        usage="%(prog)s [options] MODULE [MODULE ...]",
        description=DESCRIPTION,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    worker.add_argument("modules", nargs="+", metavar="MODULE", help="a module name or a file path")
    command.add_options(worker)
    schedules.add_verb(verbs)
    args = parser.parse_args(words)
    if args.verb == "deploy-schedules":
        return schedules.deploy(args)
    return command.run(args.modules, vars(args))


if __name__ == "__main__":
    sys.exit(main())
