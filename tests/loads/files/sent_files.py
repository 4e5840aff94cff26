"""Measures `--send` and `--return` between machines that share no files. Needs netpbm, and root or user namespaces."""

import base64
import hashlib
import itertools
import os
import random
import resource
import shutil
import statistics
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from checks import expect
from cluster import NODES
from job import Job
from large_output import GROWTH_MAX_MIB, peak_mib
from map_job import run
from options import positive

from .isolated import Isolated, enter_own_network, network_bytes
from .machines import TRANSFER_TIMEOUT_S

Figures = Iterator[dict[str, object]]

# With `-mix` instead of `-alphapam`, the pixels of some images vary from run to run.
THUMBNAIL = """#!/bin/bash
set -o pipefail
pngtopam -quiet -alphapam "$1" | pamscale -quiet -xysize 32 32 | pamtopng >"thumbnails/${1##*/}"
"""
# The pause lets all nodes take part. The shell does not read the padding that follows.
NAME_MACHINE = '#!/bin/sh\nsleep 0.2\necho "$MACHINE"\nexit\n'
PADDING_BYTES = 8_000_000
TRAFFIC_LINES = 60
ECHO = '#!/bin/sh\necho "$1"\n'
WARM_UP_LINES = 100


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--only", nargs="+", choices=PARTS, default=list(PARTS), help="parts; each gets a new cluster")
    parser.add_argument("--images", type=Path, default=Path("docs/images"), help="directory tree with PNG files")
    parser.add_argument("--thumbnails", type=positive, default=1000, help="number of images; too few are repeated")
    parser.add_argument("--lines", type=positive, default=10_000, help="number of short lines in a job")
    parser.add_argument("--rounds", type=positive, default=3, help="number of such jobs with and without --send")
    parser.add_argument("--min-ratio", type=float, default=0.7, help="lowest median of the ratios of their rates")
    parser.add_argument("--mb", type=positive, default=200, help="size of the large file")
    parser.add_argument("--profile", choices=("lan", "wan"), default="lan", help="timers of the nodes")


def measure(options: Namespace) -> Figures:
    enter_own_network()
    for part in options.only:
        with Isolated(options.binary, options.profile) as cluster:
            for figures in PARTS[part](cluster, options):
                yield {"part": part, **figures}


def make_thumbnails(cluster: Isolated, options: Namespace) -> Figures:
    """Compare the thumbnails of one `map` with a local run. The node with the most files is lost halfway."""
    work, local = cluster.work(), cluster.folder / "local"
    images = copy_images(options.images, options.thumbnails, work / "images")
    (work / "lines").write_text("".join(f"images/{name}\n" for name in images))
    write_script(work / "thumbnail", THUMBNAIL)
    shutil.copytree(work, local)
    (local / "thumbnails").mkdir()
    run(["env", f"--chdir={local}", "xargs", "-n1", "./thumbnail"], local / "lines", [])

    files = ["--paths", "--send=thumbnail", "--send={}", "--return=thumbnails/{/}"]
    began = time.monotonic()
    client = cluster.start_client("map", "--job=thumbnails", "--input=lines", *files, "--", "./thumbnail", "{}")
    job = Job(cluster, "thumbnails", 0, [])
    job.until(lambda status: status.get("done", 0) >= len(images) // 2 or client.poll() is not None)
    victim = max(range(NODES), key=lambda index: count_files(cluster.folder / str(index) / "data"))
    was_master, done = victim == cluster.master_index(), job.until(lambda _: True).get("done")
    cluster.lose(victim)
    cluster.finish(client)
    seconds = round(time.monotonic() - began, 1)

    returned, expected = hashes(work / "thumbnails"), hashes(local / "thumbnails")
    expect("the missing or surplus thumbnails", returned.keys() ^ expected.keys(), set())
    expect("the thumbnails that differ", [name for name in expected if returned[name] != expected[name]], [])
    yield {
        "distinct_images": len(set(images.values())),
        "sent_bytes": sum(path.stat().st_size for path in (work / "images").iterdir()),
        "done_at_kill": done,
        "victim": "master" if was_master else "voter",
        "equal_thumbnails": len(returned),
        "seconds": seconds,
    }


def copy_images(source: Path, count: int, target: Path) -> dict[str, str]:
    """Copy the largest PNG files with different contents, and return the hash of each copy."""
    paths = sorted(source.rglob("*.png"), key=lambda path: (-path.stat().st_size, path))
    distinct = {hash_of(path): path for path in paths}
    if not distinct:
        raise SystemExit(f"`{source}` has no PNG files; name another directory with --images")
    target.mkdir()
    for number, path in enumerate(itertools.islice(itertools.cycle(distinct.values()), count)):
        shutil.copyfile(path, target / f"{number}.png")
    return hashes(target)


def count_crossings(cluster: Isolated, _: Namespace) -> Figures:
    """Count how often a script crosses the network, from the traffic that random padding adds to its job."""
    script = cluster.work() / "script"
    padding = base64.b64encode(random.randbytes(PADDING_BYTES))[:PADDING_BYTES].decode()

    def traffic(job: str, text: str) -> int:
        write_script(script, text)
        before = network_bytes()
        machines = set(map_numbers(cluster, job, TRAFFIC_LINES, "--send=script").split())
        expect("the machines that ran the script", machines, set(cluster.names.values()))
        return network_bytes() - before

    plain = traffic("plain", NAME_MACHINE)
    padded = [traffic(job, NAME_MACHINE + padding) for job in ("first", "again")]
    first, again = (max(size - plain, 0) / PADDING_BYTES for size in padded)
    yield {"lines": TRAFFIC_LINES, "crossings": round(first, 2), "crossings_in_second_job": round(again, 2)}
    expect("the crossings in the first and the second job", (round(first), round(again)), (NODES, 0))


class Cost(NamedTuple):
    seconds: float
    cpu_seconds: float


def compare_rates(cluster: Isolated, options: Namespace) -> Figures:
    """Run the same script with `--send`, and from a copy that each machine already has, in turns."""
    for machine in ("client", *range(NODES)):
        write_script(cluster.work(machine) / "script", ECHO)
    ways = {"installed": [], "sent": ["--send=script"]}
    for way, flags in ways.items():
        cost_of_job(cluster, f"warm-up-{way}", WARM_UP_LINES, flags)
    ratios, cpu_ratios = [], []
    for number in range(1, options.rounds + 1):
        order = sorted(ways, reverse=number % 2 == 1)
        costs = {way: cost_of_job(cluster, f"{way}-{number}", options.lines, ways[way]) for way in order}
        yield {
            "round": number,
            "per_s": {way: round(options.lines / costs[way].seconds) for way in ways},
            "cpu_seconds": {way: round(costs[way].cpu_seconds, 1) for way in ways},
        }
        ratios.append(costs["installed"].seconds / costs["sent"].seconds)
        cpu_ratios.append(costs["installed"].cpu_seconds / costs["sent"].cpu_seconds)
    ratio = statistics.median(ratios)
    yield {"round": "median", "ratio": round(ratio, 2), "cpu_ratio": round(statistics.median(cpu_ratios), 2)}
    if ratio < options.min_ratio:
        raise SystemExit(f"the ratio of the rates is below {options.min_ratio}")


def cost_of_job(cluster: Isolated, job: str, lines: int, flags: list[str]) -> Cost:
    cpu_before, began = cpu_seconds(cluster), time.monotonic()
    output = map_numbers(cluster, job, lines, *flags)
    cost = Cost(time.monotonic() - began, cpu_seconds(cluster) - cpu_before)
    expect(f"the output of `{job}` equals its input", output == (cluster.work() / "lines").read_text(), True)
    return cost


def cpu_seconds(cluster: Isolated) -> float:
    """Return the CPU time of the nodes, and of the commands and clients that have ended."""
    clients = resource.getrusage(resource.RUSAGE_CHILDREN)
    return cluster.processor_seconds(with_children=True) + clients.ru_utime + clients.ru_stime


def measure_growth(cluster: Isolated, options: Namespace) -> Figures:
    """Compare the peak memory of each process after a large file with that after a small one."""
    before = send_and_return(cluster, 1)
    began = time.monotonic()
    after = send_and_return(cluster, options.mb * 1000)
    growth = {name: round(after[name] - before[name], 1) for name in after}
    yield {"equal_bytes": options.mb * 1_000_000, "seconds": round(time.monotonic() - began, 1), "growth_mib": growth}
    if max(growth.values()) > GROWTH_MAX_MIB:
        raise SystemExit(f"a process has grown by more than {GROWTH_MAX_MIB} MiB")


def send_and_return(cluster: Isolated, kb: int) -> dict[str, float]:
    """Send a random file to each node in turn, and get it back. Return the peak memory of each process in MiB."""
    sent, returned = cluster.work() / "sent", cluster.work() / "returned"
    with sent.open("wb") as file:
        file.writelines(os.urandom(1000) for _ in range(kb))
    peaks = {"client": 0.0}
    for name in cluster.names.values():
        flags = [f"--needs=name={name}", "--send=sent", "--return=returned"]
        client = cluster.start_client("run", *flags, "--", "mv", "sent", "returned")
        deadline = time.monotonic() + TRANSFER_TIMEOUT_S
        while client.poll() is None and time.monotonic() < deadline:
            peaks["client"] = max(peaks["client"], peak_mib(client.pid))
            time.sleep(0.005)
        cluster.finish(client)
        expect(f"the hash of the file from {name}", hash_of(returned), hash_of(sent))
        returned.unlink()
    return peaks | {name: peak_mib(cluster.processes[index].pid) for index, name in cluster.names.items()}


def map_numbers(cluster: Isolated, job: str, lines: int, *flags: str) -> str:
    """Run the client's `script` for the numbers from 1, and return the output."""
    (cluster.work() / "lines").write_text("".join(f"{number}\n" for number in range(1, lines + 1)))
    return cluster.finish(cluster.start_client("map", f"--job={job}", "--input=lines", *flags, "--", "./script"))


def write_script(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o755)


def count_files(directory: Path) -> int:
    return sum(len(names) for _, _, names in os.walk(directory))


def hashes(directory: Path) -> dict[str, str]:
    return {path.name: hash_of(path) for path in sorted(directory.iterdir())}


def hash_of(path: Path) -> str:
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


PARTS: dict[str, Callable[[Isolated, Namespace], Figures]] = {
    "thumbnails": make_thumbnails,
    "traffic": count_crossings,
    "rate": compare_rates,
    "memory": measure_growth,
}
