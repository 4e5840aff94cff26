"""Counts new epochs, and the longest time without a write, while other processes overload CPUs and disk."""

import itertools
import multiprocessing
import os
import statistics
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from client import Client, RequestError
from cluster import Cluster, Etcd, Tenure
from options import positive

WRITE_PAUSE_S = 0.05
WRITE_TIMEOUT_S = 2.0
FILE_MIB = 128


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--seconds", type=positive, default=45, help="length of a round")
    parser.add_argument("--rounds", type=positive, default=3, help="number of rounds, each with a new cluster")
    parser.add_argument("--spinners", type=int, default=4, help="busy processes for each processor")
    parser.add_argument("--syncers", type=int, default=3, help=f"processes that write and sync {FILE_MIB} MiB")
    parser.add_argument("--etcd", type=Path, help="path of etcd's binary, which is then measured in turns")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    systems: dict[type[Cluster], Path] = {Tenure: options.binary}
    if options.etcd:
        systems[Etcd] = options.etcd
    rounds: dict[str, list[dict[str, float]]] = {system.name: [] for system in systems}
    for number in range(1, options.rounds + 1):
        for system, binary in systems.items():
            with system(binary) as cluster:
                figures = one_round(cluster, options)
            rounds[system.name].append(figures)
            yield {"system": system.name, "round": number, **figures}
    for name, results in rounds.items():
        medians = {figure: statistics.median(result[figure] for result in results) for figure in results[0]}
        yield {"system": name, "round": "median", **medians}


def one_round(cluster: Cluster, options: Namespace) -> dict[str, float]:
    first_epoch = newest_epoch(cluster)
    clients = itertools.cycle([Client(port, WRITE_TIMEOUT_S) for port in cluster.http_ports])
    acknowledged = []
    with overload(cluster.folder, options):
        began = time.monotonic()
        while time.monotonic() < began + options.seconds:
            with suppress(RequestError):
                cluster.write(next(clients))
                acknowledged.append(time.monotonic())
            time.sleep(WRITE_PAUSE_S)
        moments = [began, *acknowledged, time.monotonic()]
    # An election may still be in progress.
    cluster.wait_until_writable(Client(cluster.http_ports[0]))
    return {
        "new_epochs": newest_epoch(cluster) - first_epoch,
        "writes": len(acknowledged),
        "longest_gap_s": round(max(later - earlier for earlier, later in itertools.pairwise(moments)), 2),
    }


def newest_epoch(cluster: Cluster) -> int:
    return max(cluster.epoch(Client(port)) for port in cluster.http_ports)


@contextmanager
def overload(folder: Path, options: Namespace) -> Iterator[None]:
    processors = len(os.sched_getaffinity(0))
    processes = [multiprocessing.Process(target=spin) for _ in range(options.spinners * processors)]
    processes += [multiprocessing.Process(target=sync, args=(folder / f"file-{n}",)) for n in range(options.syncers)]
    try:
        for process in processes:
            process.start()
        yield
    finally:
        for child in multiprocessing.active_children():
            child.kill()
            child.join()


def spin() -> None:
    parent = os.getppid()
    while os.getppid() == parent:
        sum(range(100_000))


def sync(path: Path) -> None:
    parent, mebibyte = os.getppid(), os.urandom(2**20)
    while os.getppid() == parent:
        with path.open("wb", buffering=0) as file:
            file.writelines([mebibyte] * FILE_MIB)
            os.fsync(file.fileno())
