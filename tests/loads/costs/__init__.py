"""Counts the requests of one Python worker process and the bytes that it receives, in short and long workflows.

For a sliding window of calls, it also compares the CPU time of the worker.
"""

import os
from argparse import ArgumentParser, Namespace
from collections.abc import Iterator
from pathlib import Path

from checks import expect
from long_workflows import result, status_when
from options import positive
from workflows import Workflows

from .meter import Meter

# The task types of `handlers/cost_rows.py`.
ROWS = (
    "steps",
    "one-map",
    "gather",
    "window",
    "restarts",
    "sleeps",
    "calls",
    "agent",
    "maps",
)
FACTOR = 10
# The items of the short window. The long one comes close to the limit on steps.
WINDOW_ITEMS = 90


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument(
        "--rounds",
        type=positive,
        default=10,
        help=f"short run; the long one has {FACTOR} times more",
    )
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS, help="the workflows")
    parser.add_argument("--max-ratio", type=float, default=15, help="largest growth of each figure")
    parser.add_argument(
        "--profile",
        choices=["lan", "wan"],
        default="lan",
        help="the timers of the nodes",
    )


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    steep = []
    with (
        Workflows(options.binary, options.profile) as cluster,
        Meter(cluster.http_ports[0]) as meter,
    ):
        cluster.stack.callback(meter.shutdown)
        worker = cluster.start_worker("cost_rows", "--slots=4", ports=[meter.port])
        cluster.wait_for_kind(options.rows[0])
        for row in options.rows:
            short = WINDOW_ITEMS if row == "window" else options.rounds
            few, many = (run(cluster, meter, worker.pid, row, rounds) for rounds in (short, FACTOR * short))
            ratios = [round(many[name] / few[name], 1) for name in few]
            yield {
                "row": row,
                **{name: [few[name], many[name]] for name in few},
                "ratios": ratios,
            }
            steep += [row] if max(ratios) > options.max_ratio else []
    expect(f"the rows that grow more than {options.max_ratio:g} times", steep, [])


def run(cluster: Workflows, meter: Meter, worker: int, row: str, rounds: int) -> dict[str, int]:
    """Run a workflow, and return its costs, including the costs of polls, heartbeats and children."""
    meter.take()
    before = cpu_ms(worker)
    task = cluster.submit(row, rounds, f"{row}-{rounds}")
    for turn in range(rounds if row == "agent" else 0):
        send_message(cluster, task, turn)
    expect(f"the rounds of `{row}`", result(cluster, task), rounds)
    requests, size = meter.take()
    cpu = {"worker_cpu_ms": cpu_ms(worker) - before} if row == "window" else {}
    return {"requests": requests, "answer_bytes": size, **cpu}


def cpu_ms(pid: int) -> int:
    """Return the CPU time that a process and its descendants have used."""
    ticks = sum(map(int, Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:15]))
    children = (int(child) for file in Path(f"/proc/{pid}/task").glob("*/children") for child in pids_in(file))
    return 1000 * ticks // os.sysconf("SC_CLK_TCK") + sum(map(cpu_ms, children))


def pids_in(file: Path) -> list[str]:
    try:
        return file.read_text().split()
    except (FileNotFoundError, ProcessLookupError):  # The thread has ended.
        return []


def send_message(cluster: Workflows, task: str, turn: int) -> None:
    """Send a message when the agent sleeps, so that each turn needs a wake-up."""
    name = f"message-{turn}"
    status_when(
        cluster,
        task,
        f"waits for `{name}`",
        lambda it: it.get("waits_for", {}).get("name") == name,
    )
    cluster.post(f"tasks/{task}/signals/message/queue", {"value": '"hello"', "id": name})
