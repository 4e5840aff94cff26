"""Compares the files of `map --job --results` with `xargs` after the master was killed, and attaches again."""

import hashlib
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from pathlib import Path

from checks import expect
from cluster import NODES
from job import Job
from job_faults import until_done
from map_job import Workers, readable_files, run
from options import positive

# A sum is a part of the replicated result. A dump is so large that it is stored in files.
COMMANDS = {"sums": ["sha256sum"], "dumps": ["od", "-v", "-N1024"]}


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--files", type=positive, default=5000, help="number of files")
    parser.add_argument("--folder", type=Path, default=Path("/usr"), help="folder with these files")
    parser.add_argument("--profile", choices=("lan", "wan"), default="lan", help="timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    files = readable_files(options.folder, options.files)
    for name, command in COMMANDS.items():
        with Workers(options.binary, options.profile) as cluster:
            results = cluster.folder / "out"
            job = Job(cluster, name, 0, ["-0", f"--results={results}", "--", *command])
            job.source.write_bytes(b"\0".join(files))
            expected = run(["xargs", "-0", "-n1", *command], job.source, [])
            yield {"job": name, **run_and_kill_master(job, results, len(files), expected)}
            yield {"job": name, **attach_without_one_node(job, results)}


def run_and_kill_master(job: Job, results: Path, lines: int, expected: tuple[int, str]) -> dict[str, object]:
    began, client = time.monotonic(), job.start_client()
    job.until(bool)
    done = until_done(job, lines // 3)
    job.cluster.crash(job.cluster.master_index())
    until_done(job, lines)
    expect_success(job, client.wait())
    seconds = round(time.monotonic() - began, 1)
    saved = b"".join((results / f"{line}.out").read_bytes() for line in range(1, lines + 1))
    expect("size and hash of the results", (len(saved), hashlib.sha256(saved).hexdigest()), expected)
    expect("number of files", len(stamps(results)), lines)
    return {"lines": lines, "done_at_kill": done, "equal_bytes": len(saved), "seconds": seconds}


def attach_without_one_node(job: Job, results: Path) -> dict[str, object]:
    # A line that runs again gets a new task.
    list_tasks = ("attach", "-o", "name")
    files, tasks = stamps(results), job.call(*list_tasks)
    node = job.cluster.processes[(job.cluster.master_index() + 1) % NODES]
    node.kill()
    node.wait()
    began = time.monotonic()
    job.call("attach", f"--results={results}")
    seconds = round(time.monotonic() - began, 1)
    expect("size and hash of the list of tasks", job.call(*list_tasks), tasks)
    expect("number of changed files", len({name for name, _, _ in stamps(results) ^ files}), 0)
    return {"unchanged_files": len(files), "seconds": seconds}


def expect_success(job: Job, exit_code: int) -> None:
    expect(f"{job.log.read_text()[-2000:]}\nexit code of `map`", exit_code, 0)


def stamps(folder: Path) -> set[tuple[str, int, int]]:
    """Return the name, the inode and the time of the last change of each file."""
    return {(path.name, path.stat().st_ino, path.stat().st_mtime_ns) for path in folder.glob("[0-9]*")}
