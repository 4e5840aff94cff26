"""Runs `examples/order` with each of four faults at each point between its steps, and with a bad deployment."""

import json
import subprocess
import time
from argparse import ArgumentParser, Namespace
from collections import Counter
from collections.abc import Callable, Iterator
from typing import Any

from checks import expect, wait_until
from client import TIMEOUT_S
from workflows import Workflows, drain

# In the order in which an order passes them. At `during`, it sleeps. `handlers/order_probe.py` holds it at the others.
POINTS = (
    "before charge",
    "charge begun",
    "charge not stored",
    "after charge",
    "during pack",
    "after pack",
    "during approval",
    "after approval",
    "during grace",
    "after grace",
    "after ship",
)
# The code that is running at a point, and so runs again if its worker ends.
INTERRUPTED = {"charge begun": "charge", "charge not stored": "charge", "during pack": "pack"}
ITEMS = ["tea", "cups"]
CENTS = 1900
# The time after which a paused task tries again.
PAUSE_S = 60


class Order:
    """An order, its customer, and the records that the handlers and the payment service have of it."""

    def __init__(self, cluster: Workflows, fault: str, point: str, line: str = "main") -> None:
        self.cluster, self.point, self.name = cluster, point, f"{fault} {point}"
        headers = {"order": self.name, "point": point}
        task = [self.name, ITEMS, CENTS]
        self.id = cluster.submit("shop.order", task, self.name, headers=headers, needs={"line": line})

    def status(self) -> Any:
        return self.cluster.get(f"tasks/{self.id}")

    def reach_point(self) -> bool:
        """End a wait that comes before the point. Return true if the order is held there."""
        status = self.status()
        expect(f"the end of `{self.name}`: {status.get('message')}", status["is_final"], False)
        step, is_held = status.get("waits_for", {}), (self.cluster.folder / f"{self.name}.held").exists()
        if self.point != f"during {step.get('name')}":
            self.end_wait(step.get("name"))
            return is_held and not self.point.startswith("during")
        return not step.get("children") or (is_held and step["children"]["done"] == len(ITEMS) - 1)

    def free(self) -> None:
        (self.cluster.folder / f"{self.name}.free").touch()

    def reach_end(self) -> bool:
        """End the present wait. Return true if the order, its children and its undo tasks have ended."""
        status = self.status()
        self.end_wait(status.get("waits_for", {}).get("name"))
        return bool(status["is_final"] and not status.get("is_closing"))

    def end_wait(self, step: str | None) -> None:
        if step == "approval":
            self.cluster.post(f"tasks/{self.id}/signals/approval", {"value": '"yes"'})
        elif step == "grace":
            self.cluster.post(f"tasks/{self.id}/steps/skip", {"name": "grace"})

    def has_reached(self, point: str) -> bool:
        return POINTS.index(self.point) >= POINTS.index(point)

    def runs(self) -> list[str]:
        """Return the steps and tasks that have run, in order. No step may run after a handler has seen it stored."""
        stored, runs = set(), []
        for _, event, name in (words for words in self.cluster.notes() if words[0] == self.name):
            if event == "stored":
                stored.add(name)
            else:
                expect(f"a run of the stored step `{name}` of `{self.name}`", name in stored, False)
                runs.append(name)
        return runs

    def requests(self) -> list[int]:
        """Return the money that each request to the payment service has moved."""
        entries = map(json.loads, self.cluster.ledger.read_text().splitlines())
        return [entry["cents"] for entry in entries if entry["order"] == self.name]

    def check_shipped(self, further_runs: list[str], requests: list[int]) -> None:
        status, result = self.status(), f"{self.name} shipped: box of tea, box of cups, {CENTS} cents paid"
        expect(f"the state of `{self.name}`: {status.get('message')}", status["state"], "done")
        expect(f"the result of `{self.name}`", json.loads(status["output"]), result)
        expected = Counter(["charge", *["pack"] * len(ITEMS), "ship", *further_runs])
        expect(f"the runs of `{self.name}`", Counter(self.runs()), expected)
        expect(f"the payments of `{self.name}`", self.requests(), requests)

    def check_resumed(self, new_steps: list[str]) -> None:
        """Check an order whose worker has ended at the point."""
        repeated = [INTERRUPTED[self.point]] if self.point in INTERRUPTED else []
        self.check_shipped([*repeated, *new_steps], [CENTS, 0] if self.point == "charge not stored" else [CENTS])

    def check_cancelled(self) -> None:
        expect(f"the state of `{self.name}`", self.status()["state"], "cancelled")
        runs = [
            *["charge"] * self.has_reached("charge begun"),
            *["pack"] * len(ITEMS) * self.has_reached("during pack"),
            *["ship", "recall"] * self.has_reached("after ship"),
            *["refund"] * self.has_reached("charge begun"),
        ]
        expect(f"the runs of `{self.name}`", self.runs(), runs)
        requests = self.requests()
        # The stop may reach the handler before it pays. The refund then finds no payment.
        if (self.point, requests) != ("charge begun", [0]):
            expect(f"the payments of `{self.name}`", requests, [CENTS, -CENTS] * self.has_reached("charge begun"))


class Shop:
    """The faults. Each meets one order at each point, all at the same time."""

    def __init__(self, cluster: Workflows) -> None:
        self.cluster = cluster
        self.worker = self.start_worker("order")

    def start_worker(self, module: str) -> subprocess.Popen[bytes]:
        flags = ["--label=line=main", f"--slots={2 * len(POINTS)}"]
        return self.cluster.start_worker(module, "order_probe", *flags)

    def kill_worker(self, orders: list[Order]) -> None:
        self.worker.kill()
        self.worker = self.start_worker("order")
        for order in finished(orders):
            order.check_resumed([])

    def kill_master(self, orders: list[Order]) -> None:
        master = self.cluster.master_index()
        self.cluster.processes[master].kill()
        # The handlers keep running while there is no master.
        for order in orders:
            order.free()
        self.cluster.crash(master)
        for order in finished(orders):
            order.check_shipped([], [CENTS])

    def cancel(self, orders: list[Order]) -> None:
        # The handlers continue before their worker knows of the cancellation.
        for order in orders:
            self.cluster.post(f"tasks/{order.id}/cancel", {"reason": "the load"})
            order.free()
        for order in finished(orders):
            order.check_cancelled()

    def deploy(self, orders: list[Order]) -> None:
        # After one signal, the old code would continue until its next step. The second one ends it at the point.
        wait_until("the old worker has ended", self.terminate_worker)
        self.worker = self.start_worker("order_changed")
        for order in finished(orders):
            order.check_resumed([] if order.has_reached("charge begun") else ["screen"])
            steps = {step["name"] for step in self.cluster.get(f"tasks/{order.id}/steps")["steps"]}
            expect(f"the removed step of `{order.name}`", "grace" in steps, order.has_reached("during grace"))

    def terminate_worker(self) -> bool:
        self.worker.terminate()
        return self.worker.poll() is not None


class BadDeployment:
    """An order with workers of its own, so that the minute of its pause passes beside the other faults."""

    def __init__(self, cluster: Workflows) -> None:
        self.cluster = cluster
        self.worker = self.start_worker("order")
        self.order = Order(cluster, "unreadable", "during approval", line="side")

    def start_worker(self, module: str) -> subprocess.Popen[bytes]:
        return self.cluster.start_worker(module, "order_probe", "--kind=shop.order", "--label=line=side")

    def replace_worker(self, module: str) -> None:
        drain(self.worker)
        self.worker = self.start_worker(module)

    def pause(self) -> dict[str, object]:
        wait_until("the order waits for its approval", self.order.reach_point)
        self.replace_worker("order_unreadable")
        self.order.end_wait("approval")
        pause = wait_until("the order pauses", lambda: self.order.status().get("pause"))
        expect("the step of the pause", pause["step"], "charge")
        problem = wait_until("the pause is a problem", self.problem)
        expect(
            "the kind and the task of the problem", (problem["subject"], problem["task"]), ("shop.order", self.order.id)
        )
        expect("the failures of the paused order", self.order.status()["budget"]["failures"], 0)
        expect("the payments of the paused order", self.order.requests(), [CENTS])
        self.replace_worker("order")
        return {"fault": "unreadable value", "problem": problem["message"], "refunded": 0}

    def finish(self) -> dict[str, object]:
        wait_until("the pause has ended", lambda: "pause" not in self.order.status(), PAUSE_S + TIMEOUT_S)
        finished([self.order])[0].check_shipped([], [CENTS])
        wait_until("the problem has ended", lambda: not self.problem())
        return {"fault": "rollback", **figures([self.order])}

    def problem(self) -> Any:
        return next((it for it in self.cluster.get("problems")["problems"] if it["code"] == "paused-tasks"), None)


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--profile", choices=["lan", "wan"], default="lan", help="the timers of the nodes")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    with Workflows(options.binary, options.profile) as cluster:
        shop, bad = Shop(cluster), BadDeployment(cluster)
        yield bad.pause()
        yield meet(cluster, "killed worker", shop.kill_worker)
        yield meet(cluster, "killed master", shop.kill_master)
        yield meet(cluster, "cancellation", shop.cancel)
        yield meet(cluster, "deployment", shop.deploy)
        yield bad.finish()


def meet(cluster: Workflows, name: str, fault: Callable[[list[Order]], None]) -> dict[str, object]:
    """Bring an order to each point, and then cause a fault."""
    began = time.monotonic()
    orders = [Order(cluster, name, point) for point in POINTS]
    for order in orders:
        wait_until(f"`{order.name}` is at its point", order.reach_point)
    fault(orders)
    return {"fault": name, **figures(orders), "seconds": round(time.monotonic() - began, 1)}


def finished(orders: list[Order]) -> list[Order]:
    for order in orders:
        wait_until(f"`{order.name}` has ended", order.reach_end)
    return orders


def figures(orders: list[Order]) -> dict[str, int]:
    requests = [order.requests() for order in orders]
    return {
        "orders": len(orders),
        "kept": sum(sum(moved) == CENTS for moved in requests),
        "refunded": sum(-CENTS in moved for moved in requests),
        "never_charged": sum(CENTS not in moved for moved in requests),
        "repeated_charges": sum(moved == [CENTS, 0] for moved in requests),
    }
