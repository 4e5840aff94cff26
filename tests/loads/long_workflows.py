"""Counts the requests of 10 and 100 calls. Then compares early and late rounds of a task that begins anew."""

import json
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator
from typing import Any

from checks import CheckError, expect, wait_until
from options import positive
from workflows import Workflows

EARLY_ROUND = 10
# The sender is at most so many signals ahead, which fit into the queue.
BACKLOG = 200
# A task keeps the ids of so many taken signals, so its state grows until then.
KEPT_IDS = 1000
# Later rounds have longer numbers.
BYTES_RATIO = 1.1


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--rounds", type=positive, default=10_000, help="number of rounds")
    parser.add_argument("--profile", choices=["lan", "wan"], default="lan", help="the timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    if options.rounds <= 2 * EARLY_ROUND + 1:
        raise SystemExit(f"--rounds must be above {2 * EARLY_ROUND + 1}")
    with Workflows(options.binary, options.profile) as cluster:
        cluster.start_worker("loops", "--slots=1")
        early, middle, last = run_rounds(cluster, options.rounds)
        few, many = run_calls(cluster, 10), run_calls(cluster, 100)
    yield from (few, many, early, middle, last)
    check_growth("requests", few, many, 20)
    check_growth("requests", early, last, 1)
    check_growth("answer_bytes", early, last, BYTES_RATIO)
    if middle["round"] > KEPT_IDS:
        check_growth("state_bytes", middle, last, BYTES_RATIO)


def run_calls(cluster: Workflows, count: int) -> dict[str, Any]:
    task = cluster.submit("calls", count, f"calls-{count}")
    expect("the sum of the children", result(cluster, task), sum(range(count)))
    return {"calls": count, **traffic(cluster, f"calls {count}")}


def run_rounds(cluster: Workflows, last: int) -> list[dict[str, Any]]:
    """Send a signal for each round while the task restarts. Return the figures of three rounds in which it slept."""
    task, rows = cluster.submit("rounds", [1, last], "rounds"), []
    wait_for_round(cluster, task, 1)
    previous, used = 1, cluster.processor_seconds()
    for number in range(1, last + 1):
        if number in (EARLY_ROUND, last // 2, last):
            wait_for_round(cluster, task, number)
            mean_ms = round(1000 * (cluster.processor_seconds() - used) / (number - previous), 1)
            rows.append({"round": number, "state_bytes": cluster.get("quota")["taken_bytes"], "nodes_ms": mean_ms})
            previous, used = number, cluster.processor_seconds()
        elif number % BACKLOG == 0:
            wait_for_round(cluster, task, number)
        # Some signals come twice, as after a lost answer.
        for _ in range(2 if number % 7 == 0 else 1):
            cluster.post(f"tasks/{task}/signals/number/queue", {"value": str(number), "id": f"{number:08}"})
    expect("the last round", result(cluster, task), last)
    expect("the stored steps of all rounds", cluster.counter("rounds"), last)
    return [{**row, **traffic(cluster, f"round {row['round']}")} for row in rows]


def wait_for_round(cluster: Workflows, task: str, number: int) -> None:
    status_when(
        cluster, task, f"sleeps in round {number}", lambda it: "waits_for" in it and it.get("restarts", 0) == number - 1
    )


def result(cluster: Workflows, task: str) -> object:
    return json.loads(status_when(cluster, task, "is done", lambda it: it["state"] == "done")["output"])


def status_when(cluster: Workflows, task: str, condition: str, is_so: Callable[[Any], bool]) -> Any:
    def probe() -> Any:
        status = cluster.get(f"tasks/{task}")
        if status["state"] == "failed" or "pause" in status:
            raise CheckError(f"{task} has stopped: {status.get('pause') or status['message']}")
        return is_so(status) and status

    return wait_until(f"{task} {condition}", probe)


def traffic(cluster: Workflows, account: str) -> dict[str, int]:
    sizes = [int(size) for noted, size in cluster.notes() if noted == account]
    return {"requests": len(sizes), "answer_bytes": sum(sizes)}


def check_growth(figure: str, small: dict[str, Any], large: dict[str, Any], ratio: float) -> None:
    if not 0 < large[figure] <= ratio * small[figure]:
        raise CheckError(f"`{figure}` of {large} must be positive, and at most {ratio} times that of {small}")
