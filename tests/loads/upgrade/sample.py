"""Tasks of every origin, with options that differ from the defaults, and the values that they must keep."""

import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from checks import differences, expect, wait_until

from .nodes import Node

Fields = dict[str, Any]

HOUR_MS = 3_600_000
ANY_DEADLINE = "any deadline"
DATES = {"cron": "7 3 29 2 *", "zone": "Europe/Berlin", "missed": "skip", "overlap": "parallel"}


class Sample:
    """Tasks and a schedule that one node submits. They have a kind of their own, so they wait until `finish`.

    The input of each task is its role in the sample.
    """

    def __init__(self, name: str, origin: Node, found: list[str]) -> None:
        self.name, self.origin, self.found = name, origin, found
        self.trace = secrets.token_hex(16)
        self.tenant = f"tenant-{name}"
        self.options: Fields = {
            "priority": 2,
            "retries": 7,
            "backoff_ms": 1234,
            "timeout_ms": HOUR_MS,
            "keep_ms": 2 * HOUR_MS,
            "needs": {"site": "here"},
            "limits": [name],
            "one_per": f"one-{name}",
        }
        self.ids: dict[str, str] = {}
        # The expected answers of `task get`, by the id of the task.
        self.views: dict[str, Fields] = {}

    def submit(self) -> None:
        node = self.origin
        node.request("PUT", f"limits/{self.name}", {"at_once": 3})
        self.fail_two_tasks()
        self.replay(node, "replayed-early")
        self.add("first")
        self.add("dependent", after=[self.ids["first"]], deadline_in_ms=HOUR_MS)
        self.views[self.ids["dependent"]]["deadline_ms"] = ANY_DEADLINE
        self.session = node.post("sessions", ttl_ms=HOUR_MS)["session"]
        self.add("attached", once_key=f"while-{self.session}-{secrets.token_hex(16)}")
        node.request("PUT", f"schedules/{self.name}", {**DATES, "task": self.task("scheduled")})
        self.run_schedule(node)

    def task(self, role: str) -> Fields:
        return {"kind": self.name, "payload": role, "queue": True, "tenant": self.tenant, **self.options}

    def add(self, role: str, **fields: object) -> None:
        body = {**self.task(role), "once_key": f"{self.name}-{role}", **fields}
        headers = {"traceparent": f"00-{self.trace}-00f067aa0ba902b7-01", "tracestate": f"sample={self.name}"}
        self.ids[role] = self.origin.request("POST", "tasks", body, headers)["id"]
        self.note(self.ids[role], **{field: body[field] for field in ("once_key", "after") if field in body})

    def note(self, task: str, **fields: object) -> None:
        self.views[task] = {
            "kind": self.name,
            "state": "pending",
            "tenant": self.tenant,
            "options": self.options,
            **fields,
        }

    def fail_two_tasks(self) -> None:
        """Leave two dead tasks, an undo task, and an undo record that becomes a task after that one."""
        node = self.origin
        with worker(node, self.name) as path:
            for role, undos in ("replayed-early", []), ("replayed-late", ["undo-1", "undo-2"]):
                self.add(role)
                attempt = self.fetch(node, path)
                for undo in undos:
                    node.post(f"{path}/undo", fence=attempt["fence"], kind=f"{self.name}.undo", payload=undo)
                node.post(f"{path}/fail", attempt=attempt["attempt"], fence=attempt["fence"], message=role, retry=False)
                self.views[self.ids[role]]["state"] = "failed"

    def replay(self, node: Node, role: str) -> None:
        dead = self.ids[role]
        replay = node.post("tasks:replay", tasks=[dead])["tasks"][0]["replay"]
        self.views[dead]["replay"] = replay
        self.note(replay, replay_of=dead)

    def run_schedule(self, node: Node) -> None:
        self.note(node.post(f"schedules/{self.name}/run")["id"])

    def read(self, node: Node) -> None:
        """Compare the answers of a node with the submitted values."""
        for task, view in self.views.items():
            answer = node.get(f"tasks/{task}")
            if view.get("deadline_ms") == ANY_DEADLINE and answer.get("deadline_ms"):
                # The cluster computes the deadline, so the first answer sets the expected value.
                view["deadline_ms"] = answer["deadline_ms"]
            self.compare(node, task, answer, view)
        schedule = {**DATES, "kind": self.name, "tenant": self.tenant, "options": self.options}
        self.compare(node, "the schedule", node.get(f"schedules/{self.name}"), schedule)
        self.compare(node, "the limit", node.get(f"limits/{self.name}"), {"at_once": 3})

    def finish(self, node: Node) -> None:
        """Run all tasks in an external worker at this node, and check what the worker gets."""
        self.undo(node)
        self.replay(node, "replayed-late")
        self.run_schedule(node)
        self.read(node)
        node.request("DELETE", f"sessions/{self.session}")
        expected = ["first", "dependent", "replayed-early", "replayed-late", "scheduled", "scheduled"]
        with worker(node, self.name) as path:
            roles = [complete(node, path, self.fetch(node, path)) for _ in expected]
            expect(f"the tasks of {self.name} that the {node} has run", sorted(roles), sorted(expected))
            for task, view in self.views.items():
                if view["state"] == "pending":
                    state = "cancelled" if task == self.ids.get("attached") else "done"
                    self.compare(node, task, node.get(f"tasks/{task}?wait=30s"), {"state": state})

    def undo(self, node: Node) -> None:
        with worker(node, f"{self.name}.undo") as path:
            roles = [complete(node, path, poll(node, path, self.name)) for _ in range(2)]
        expect(f"the undo tasks of {self.name}", roles, ["undo-2", "undo-1"])

    def fetch(self, node: Node, path: str) -> Any:
        """Return the next attempt, after a check of its time limit and its trace."""
        attempt = poll(node, path, self.name)
        expected: Fields = {"timeout_ms": HOUR_MS}
        if attempt["id"] in self.ids.values() and self.origin.has_traces and node.has_traces:
            expected |= {"trace": self.trace, "tracestate": f"sample={self.name}"}
        trace = (attempt.get("traceparent") or "-").split("-")[1]
        self.compare(node, attempt["attempt"], {**attempt, "trace": trace}, expected)
        return attempt

    def compare(self, node: Node, subject: str, answer: Any, expected: Fields) -> None:
        self.found.extend(differences(f"{subject} of {self.name}, at the {node}", answer, expected))


@contextmanager
def worker(node: Node, kind: str) -> Iterator[str]:
    """Register an external worker, and yield the path of its routes."""
    path = "workers/" + node.post("workers", kinds=[kind], ttl_ms=60_000)["worker"]
    yield path
    node.request("DELETE", path)


def poll(node: Node, path: str, sample: str) -> Any:
    return wait_until(f"the {node} has a task of {sample}", lambda: node.post(f"{path}/poll", wait_ms=1000)["tasks"])[0]


def complete(node: Node, path: str, attempt: Any) -> str:
    """Report a result, and return the role of the task."""
    node.post(f"{path}/complete", attempt=attempt["attempt"], fence=attempt["fence"], output=attempt["payload"])
    return str(attempt["payload"]).strip('"')
