"""The options of the commands that run a worker."""

from __future__ import annotations

import argparse
import re

from ..._forms.resources import memory_of
from ..._processes.cores import cores
from ..supervisor import STOP_WAIT


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the options of a worker."""
    add = parser.add_argument
    add("--kind", action="append", help="run only tasks of this type; can be repeated")
    add(
        "--processes",
        type=_processes,
        metavar="N",
        help="number of processes, or `auto` for one per core [default: auto, or 1 with --slots]",
    )
    add("--slots", type=_positive_number, metavar="N", help="concurrent tasks per process, in threads [default: 1]")
    add("--reload", action="store_true", help="restart the processes when their Python files change; for development")
    add("--max-tasks", type=_positive_number, metavar="N", help="replace a process after this many tasks")
    add(
        "--max-memory",
        type=_size,
        metavar="SIZE",
        help="replace a process that uses more memory after a task, such as 2GiB",
    )
    add(
        "--stop-wait",
        type=_whole_number,
        default=STOP_WAIT,
        metavar="SECONDS",
        help="time that other tasks get to finish before their process is killed to stop a task [default: %(default)s]",
    )
    add("--name", help="the worker's name in `tenure worker ls` and in task histories [default: HOST:PID]")
    add(
        "--label",
        type=_label,
        action="append",
        default=[],
        metavar="KEY=VALUE",
        help="a label that tasks can require; can be repeated",
    )
    add("-q", "--quiet", action="store_true", help="do not log successful attempts")
    add = parser.add_argument_group("resources that the worker offers (totals for all of its processes)").add_argument
    add("--cpus", type=_whole_number, metavar="N", help="number of CPUs")
    add("--memory", type=_memory, metavar="SIZE", help="amount of memory, such as 32GiB")
    add(
        "--gpus",
        type=_whole_number,
        metavar="N",
        help="number of GPUs: the first N in CUDA_VISIBLE_DEVICES, or else 0 to N-1",
    )
    add("--gpu-ids", metavar="IDS", help="GPU ids, such as 2,3")
    add(
        "--resource",
        type=_resource,
        action="append",
        default=[],
        metavar="NAME=N",
        help="a custom resource, such as licence=2; can be repeated",
    )


def _positive_number(text: str) -> int:
    if not re.fullmatch(r"0*[1-9][0-9]{0,17}", text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number of at least 1")
    return int(text)


def _processes(text: str) -> int:
    return cores() if text == "auto" else _positive_number(text)


def _size(text: str) -> int:
    """Parse the size of ``--max-memory`` into bytes. ``MB`` is decimal, and ``MiB`` is binary."""
    found = re.fullmatch(r"([0-9]{1,12}(?:\.[0-9]+)?) ?([kmgt])(i?)b?", text.lower())
    if not found or not float(found[1]):
        raise argparse.ArgumentTypeError(f"{text!r} is not a size; use for example 500MB or 2GiB")
    base = 1024 if found[3] else 1000
    exponent = 1 + "kmgt".index(found[2])
    return int(float(found[1]) * base**exponent)


def _whole_number(text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,18}", text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a whole number")
    return int(text)


def _memory(text: str) -> int:
    """Parse the memory that a worker offers into bytes. Unlike in ``_size``, all units are binary."""
    try:
        return memory_of(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _resource(text: str) -> tuple[str, int]:
    name, separator, amount = text.partition("=")
    if not name or not separator:
        raise argparse.ArgumentTypeError(f"{text!r} is not a resource; use for example licence=2")
    return name, _memory(amount) if name == "memory" else _whole_number(amount)


def _label(text: str) -> tuple[str, str]:
    key, separator, value = text.partition("=")
    if not key or not separator:
        raise argparse.ArgumentTypeError(f"{text!r} is not a label; use KEY=VALUE")
    return key, value
