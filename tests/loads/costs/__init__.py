"""Counts the requests of a default Python worker and the bytes that it receives, in short and long workflows."""

from argparse import ArgumentParser, Namespace
from collections.abc import Iterator

from checks import expect
from long_workflows import result, status_when
from options import positive
from workflows import Workflows

from .meter import Meter

# The task types of `handlers/cost_rows.py`.
ROWS = ("steps", "one-map", "gather", "restarts", "sleeps", "calls", "agent", "maps")
FACTOR = 10


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--rounds", type=positive, default=10, help=f"short run; the long one has {FACTOR} times more")
    parser.add_argument("--rows", nargs="+", choices=ROWS, default=ROWS, help="the workflows")
    parser.add_argument("--max-ratio", type=float, default=15, help="largest growth of requests and of bytes")
    parser.add_argument("--profile", choices=["lan", "wan"], default="lan", help="the timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    steep = []
    with Workflows(options.binary, options.profile) as cluster, Meter(cluster.http_ports[0]) as meter:
        cluster.stack.callback(meter.shutdown)
        cluster.start_worker("cost_rows", ports=[meter.port])
        cluster.wait_for_kind(options.rows[0])
        for row in options.rows:
            few, many = (run(cluster, meter, row, rounds) for rounds in (options.rounds, FACTOR * options.rounds))
            ratios = [round(large / small, 1) for small, large in zip(few, many, strict=True)]
            yield {"row": row, "requests": [few[0], many[0]], "answer_bytes": [few[1], many[1]], "ratios": ratios}
            steep += [row] if max(ratios) > options.max_ratio else []
    expect(f"the rows that grow more than {options.max_ratio:g} times", steep, [])


def run(cluster: Workflows, meter: Meter, row: str, rounds: int) -> tuple[int, int]:
    """Run a workflow, and return the requests and the bytes, including those of polls, heartbeats and children."""
    meter.take()
    task = cluster.submit(row, rounds, f"{row}-{rounds}")
    for turn in range(rounds if row == "agent" else 0):
        send_message(cluster, task, turn)
    expect(f"the rounds of `{row}`", result(cluster, task), rounds)
    return meter.take()


def send_message(cluster: Workflows, task: str, turn: int) -> None:
    """Send a message when the agent sleeps, so that each turn needs a wake-up."""
    name = f"message-{turn}"
    status_when(cluster, task, f"waits for `{name}`", lambda it: it.get("waits_for", {}).get("name") == name)
    cluster.post(f"tasks/{task}/signals/message/queue", {"value": '"hello"', "id": name})
