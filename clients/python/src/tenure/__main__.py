"""``python -m tenure worker MODULE``: run the tasks of a module."""

from __future__ import annotations

import argparse
import importlib
import os
import re
import signal
import sys

from ._fork import process
from .errors import TenureError
from .tasks import TaskFunction
from .worker import Worker


def main(words: list[str] | None = None) -> int:
    """Run the command line, and return its exit code."""
    parser = argparse.ArgumentParser(prog="python -m tenure", description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    worker = verbs.add_parser("worker", help="run the functions of modules that are marked with @tenure.task")
    worker.add_argument("modules", nargs="+", metavar="MODULE", help="name of a module, or path of its file")
    worker.add_argument("--slots", type=int, default=4, help="number of tasks that run at the same time [default: 4]")
    worker.add_argument("--name", help="name in `tenure worker ls` and in histories [default: HOST:PID]")
    worker.add_argument(
        "--label", type=_label, action="append", default=[], metavar="KEY=VALUE", help="a label that tasks can need"
    )
    args = parser.parse_args(words)
    functions = [function for name in args.modules for function in _load(name)]
    if not functions:
        parser.error("no function of these modules is marked with @tenure.task")
    running = Worker(functions, slots=args.slots, name=args.name, labels=dict(args.label), note=_say)
    own = process()

    def stop(kind: int, _frame: object) -> None:
        signal.signal(kind, signal.SIG_DFL)  # A second signal ends the process at once.
        if process() == own:
            running.stop()
        else:
            signal.raise_signal(kind)  # A task has forked this process, and ends it as `Pool.terminate` does.

    for kind in (signal.SIGTERM, signal.SIGINT):
        signal.signal(kind, stop)
    try:
        running.run()
    except TenureError as error:
        _say(f"error: {error}")
        return 3 if error.code == "unreachable" else 1
    return 0


def _label(text: str) -> tuple[str, str]:
    key, separator, value = text.partition("=")
    if not key or not separator:
        raise argparse.ArgumentTypeError(f"{text!r} is not a label; use KEY=VALUE")
    return key, value


def _say(line: str) -> None:
    """Print a line whose control characters cannot command the terminal."""
    print(_CONTROL.sub(lambda sign: sign[0].encode("unicode_escape").decode(), line), file=sys.stderr, flush=True)


def _load(name: str) -> list[TaskFunction[..., object]]:
    folder, file = os.path.split(name)
    # `python -m` adds the current folder, so modules beside the caller are found.
    if name.endswith(".py"):
        sys.path.insert(0, os.path.abspath(folder))
        name = file[: -len(".py")]
    module = importlib.import_module(name)
    return [value for value in vars(module).values() if isinstance(value, TaskFunction)]


_CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069]")

if __name__ == "__main__":
    sys.exit(main())
