"""``python -m tenure worker MODULE``: run the tasks of a module."""

from __future__ import annotations

import argparse
import sys

from ._worker import command


def main(words: list[str] | None = None) -> int:
    """Run the command line, and return its exit code."""
    parser = argparse.ArgumentParser(prog="python -m tenure", description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    worker = verbs.add_parser("worker", help="run the functions of modules that are marked with @tenure.task")
    worker.add_argument("modules", nargs="+", metavar="MODULE", help="name of a module, or path of its file")
    command.add_options(worker)
    args = parser.parse_args(words)
    return command.run(args.modules, vars(args))


if __name__ == "__main__":
    sys.exit(main())
