"""Takes many sleeping tasks through failovers, a backup and a restore, and checks that each wakes once."""

import shutil
import statistics
import subprocess
import time
from argparse import ArgumentParser, Namespace
from collections import Counter
from collections.abc import Callable, Generator, Iterator
from contextlib import suppress
from pathlib import Path

from checks import CheckError, expect, wait_for_count, wait_until
from client import TIMEOUT_S, Client, RequestError
from cluster import NODES, environment
from options import positive
from workflows import Workflows, drain

WORKER = ["naps", "--processes=2", "--slots=16"]
BATCH = 1000
# One in so many tasks waits for a signal. These come first, and their speed decides the date at which the others wake.
SIGNALLED = 20


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--sleepers", type=positive, default=100_000, help="number of tasks")
    parser.add_argument("--rounds", type=int, default=15, help="pairs of timed failovers; 0 runs one untimed failover")
    parser.add_argument("--max-ratio", type=float, default=1.5, help="limit of their median with / without sleepers")
    parser.add_argument("--margin", type=float, default=2, help="length of the sleep, in multiples of the time needed")
    parser.add_argument("--profile", choices=["lan", "wan"], default="lan", help="the timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    count = options.sleepers
    with Workflows(options.binary, options.profile) as cluster, Workflows(options.binary, options.profile) as empty:
        began = time.monotonic()
        failover(empty)
        # The backup and the restore take about as long as two failovers with their restarts.
        faults_s = (time.monotonic() - began) * (2 * max(options.rounds, 1) + 2)

        began = time.monotonic()
        signalled, date = put_to_sleep(cluster, count, faults_s, options.margin)
        check_asleep(cluster, count, date)
        yield {"step": "sleep", "sleepers": count, "seconds": since(began), "resident_mib": cluster.resident_mib()}

        ratio = None
        if options.rounds > 0:
            ratio = yield from compare_failovers(empty, cluster, options.rounds)
        else:
            failover(cluster)

        began = time.monotonic()
        backup = save_and_restore(cluster)
        yield {"step": "backup and restore", "bytes": backup.stat().st_size, "seconds": since(began)}
        check_asleep(cluster, count, date)

        yield {"step": "wake", "sleepers": count, "signalled": len(signalled), **wake(cluster, count, signalled, date)}
        if ratio is not None and ratio > options.max_ratio:
            raise CheckError(f"the sleepers slow the failover by a factor of {ratio:.2f}")


def compare_failovers(empty: Workflows, full: Workflows, rounds: int) -> Generator[dict[str, object], None, float]:
    """Yield the times of both clusters, and return the greatest ratio of their medians.

    The clusters take turns, so that a change in the speed of the machine hits them alike.
    """
    turns = [(failover(empty), failover(full)) for _ in range(rounds)]
    ratios: list[float] = []
    for index, end in enumerate(("write", "task")):
        without, beside = ([round(times[index]) for times in side] for side in zip(*turns, strict=True))
        ratios.append(statistics.median(beside) / statistics.median(without))
        yield {"step": f"failover until a {end}", "empty_ms": without, "full_ms": beside, "ratio": round(ratios[-1], 2)}
    return max(ratios)


def failover(cluster: Workflows) -> tuple[float, float]:
    """Return the milliseconds from the kill of the master to the next write, and to the result of a new task."""
    wait_until_level(cluster)
    master = cluster.master_index()
    client = Client(cluster.http_ports[(master + 1) % NODES])
    began = time.monotonic()
    cluster.processes[master].kill()
    insist(lambda: cluster.write(client))
    written = time.monotonic()
    task = client.post("/v1/tasks", {"kind": "tenure.noop"})["id"]
    expect("the state of a new task", client.get(f"/v1/tasks/{task}?wait=30s")["state"], "done")
    done = time.monotonic()
    cluster.crash(master)
    # The restart must not slow the turn of the other cluster.
    wait_until_level(cluster)
    return (written - began) * 1000, (done - began) * 1000


def insist(send: Callable[[], None]) -> None:
    """Repeat a request until it succeeds. The pauses of `wait_until` would be a large part of a failover."""
    deadline = time.monotonic() + TIMEOUT_S
    while time.monotonic() < deadline:
        with suppress(RequestError):
            return send()
        time.sleep(0.002)
    raise CheckError("the cluster has no new master")


def wait_until_level(cluster: Workflows) -> None:
    def is_level() -> bool:
        with suppress(RequestError):
            statuses = [Client(port).get("/v1/status") for port in cluster.http_ports]
            are_voters = all(status["ready"] and len(status["voters"]) == NODES for status in statuses)
            return are_voters and len({(status["applied"], status["state_hash"]) for status in statuses}) == 1
        return False

    wait_until("all nodes vote, and have the same state", is_level)


def put_to_sleep(cluster: Workflows, count: int, faults_s: float, margin: float) -> tuple[list[str], float]:
    """Return the tasks that wait for a signal, and the date until which the others sleep."""
    first = -(-count // SIGNALLED)
    worker = cluster.start_worker(*WORKER)
    cluster.wait_for_kind("nap")
    began = time.monotonic()
    signalled = prepare(cluster, range(first), None)
    date = time.time() + margin * ((time.monotonic() - began) * (count - first) / first + faults_s)
    prepare(cluster, range(first, count), date)
    drain(worker)
    return signalled, date


def prepare(cluster: Workflows, numbers: range, date: float | None) -> list[str]:
    """Submit tasks, and wait until each has stored its step."""
    ids = []
    for start in range(0, len(numbers), BATCH):
        batch = numbers[start : start + BATCH]
        tasks = [{"kind": "nap", "payload": [number, date], "once_key": f"nap-{number}"} for number in batch]
        ids += [task["id"] for task in cluster.post("tasks:batch", {"tasks": tasks})["tasks"]]
    wait_for_count("stored steps", lambda: cluster.counter("prepared"), numbers.stop)
    return ids


def check_asleep(cluster: Workflows, count: int, date: float) -> None:
    asleep = sum("waits_for" in task for task in cluster.tasks("nap"))
    if asleep < count and time.time() > date:
        raise SystemExit("the sleep has ended before the restore; use a larger --margin")
    expect("the number of sleeping tasks", asleep, count)


def save_and_restore(cluster: Workflows) -> Path:
    """Save a backup, remove all nodes with their data, and make a new cluster from the backup."""
    backup = cluster.folder / "backup"
    call(cluster.command("backup", "save", str(backup)))
    for index, process in enumerate(cluster.processes):
        process.kill()
        process.wait()
        shutil.rmtree(cluster.folder / str(index))
    call([str(cluster.binary), "backup", "restore", str(backup), f"--data={cluster.folder / '0'}"])
    cluster.processes = [cluster.start(0, cluster.stack)]
    cluster.wait_until_writable(Client(cluster.http_ports[0]))
    cluster.processes += [cluster.start(index, cluster.stack) for index in range(1, NODES)]
    wait_until_level(cluster)
    return backup


def call(command: list[str]) -> None:
    ended = subprocess.run(command, capture_output=True, text=True, env=environment(), check=False)
    expect(f"the exit code of `{' '.join(command)}`: {ended.stderr}", ended.returncode, 0)


def wake(cluster: Workflows, count: int, signalled: list[str], date: float) -> dict[str, object]:
    cluster.journal.write_text("")
    worker = cluster.start_worker(*WORKER)
    for task in signalled:
        cluster.post(f"tasks/{task}/signals/wake", {"value": "null"})
    wait_for_count("signalled tasks that are done", lambda: cluster.counter("woken"), len(signalled))
    time.sleep(max(0, date - time.time()))
    began = time.monotonic()
    wait_for_count("tasks that are done", lambda: cluster.counter("woken"), count)
    seconds = since(began)
    drain(worker)

    notes = cluster.notes()
    expect("the work of the handlers since the restore", Counter(event for event, _ in notes), {"woke": count})
    expect("the number of different tasks that woke", len({number for _, number in notes}), count)
    counters = {name: cluster.counter(name) for name in ("prepared", "woken")}
    expect("the effects", counters, {"prepared": count, "woken": count})
    return {**counters, "seconds": seconds}


def since(began: float) -> float:
    return round(time.monotonic() - began, 1)
