"""``python -m tenure worker MODULE``: run the tasks of a module."""

from __future__ import annotations

import argparse
import os
import re
import signal
import sys
from collections.abc import Mapping
from contextlib import suppress

from ._forms.text import printable
from ._http import Transport
from ._worker.reports import Notes
from ._worker.supervisor import Supervisor, process_plan
from .client import Client
from .errors import TenureError


def main(words: list[str] | None = None) -> int:
    """Run the command line, and return its exit code."""
    parser = _parser()
    args = parser.parse_args(words)
    limits = {"slots": args.slots, "max_tasks": args.max_tasks, "max_memory": args.max_memory}
    plan = process_plan(args.modules, None, processes=args.processes, **limits)
    notes = Notes(event=_say, routine=(lambda line: None) if args.quiet else _say)
    try:
        supervisor = Supervisor(plan, _connect, notes, ttl=10.0, name=args.name, labels=dict(args.label))
    except ValueError as error:
        parser.error(str(error))

    def stop(*_: object) -> None:
        for kind in _ENDING:
            signal.signal(kind, signal.SIG_DFL)  # A second signal ends the worker and its children at once.
        supervisor.stop()

    for kind in _ENDING:
        signal.signal(kind, stop)
    try:
        supervisor.run()
    except TenureError as error:
        _say(f"error: {error}".rstrip(), keep="\n")
        return 3 if error.code == "unreachable" else 1
    return 0


def _connect(settings: Mapping[str, str]) -> Transport:
    os.environ.update(settings)
    return Client()._http


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(prog="python -m tenure", description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    add = verbs.add_parser("worker", help="run the functions of modules that are marked with @tenure.task").add_argument
    add("modules", nargs="+", metavar="MODULE", help="name of a module, or path of its file")
    add(
        "--processes", type=_processes, metavar="N", help="number of processes, or `auto` for one per core [default: 1]"
    )
    add("--slots", type=_count, metavar="N", help="tasks at the same time in each [default: 4, or 1 with --processes]")
    add("--max-tasks", type=_count, metavar="N", help="renew a process after this many tasks")
    add(
        "--max-memory", type=_size, metavar="SIZE", help="renew a process that has more memory after a task, as in 2GiB"
    )
    add("--name", help="name in `tenure worker ls` and in histories [default: HOST:PID]")
    add("--label", type=_label, action="append", default=[], metavar="KEY=VALUE", help="a label that tasks can need")
    add("-q", "--quiet", action="store_true", help="print no lines for attempts that succeed")
    return parser


def _count(text: str) -> int:
    if not re.fullmatch(r"0*[1-9][0-9]{0,17}", text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of at least 1")
    return int(text)


def _processes(text: str) -> int:
    if text != "auto":
        return _count(text)
    return len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1


def _size(text: str) -> int:
    found = re.fullmatch(r"([0-9]{1,12}(?:\.[0-9]+)?) ?([kmgt])(i?)b?", text.lower())
    if not found or not float(found[1]):
        raise argparse.ArgumentTypeError(f"{text!r} is not a size; use for example 500MB or 2GiB")
    return int(float(found[1]) * (1024 if found[3] else 1000) ** (1 + "kmgt".index(found[2])))


def _label(text: str) -> tuple[str, str]:
    key, separator, value = text.partition("=")
    if not key or not separator:
        raise argparse.ArgumentTypeError(f"{text!r} is not a label; use KEY=VALUE")
    return key, value


def _say(line: str, keep: str = "") -> None:
    with suppress(OSError):  # The terminal is gone, or the disk is full.
        sys.stderr.write(f"{printable(line, keep)}\n")
        sys.stderr.flush()


_ENDING = (signal.SIGTERM, signal.SIGINT)

if __name__ == "__main__":
    sys.exit(main())
