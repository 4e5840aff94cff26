"""An imitation of a cluster that also stores steps. It has no clock, so only a skip ends a wait that is not due."""

from __future__ import annotations

from datetime import datetime, timezone
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from mock_cluster import Answer, MockCluster

from tenure._workflows.records import is_ready

Document = dict[str, Any]


class Refusal(Exception):
    """A code and a message."""


class MockSteps(MockCluster):
    def __init__(self, count: int = 1) -> None:
        super().__init__(count)
        self.steps: dict[str, dict[str, Document]] = {}
        self.counters: dict[str, int] = {}
        #: The last word of the route, and the body, of each request about steps.
        self.bodies: list[tuple[str, Document]] = []

    def answer(self, node: str, method: str, target: str, body: Document) -> Answer:
        url = urlsplit(target)
        query, parts = dict(parse_qsl(url.query)), [*map(unquote, url.path.split("/")[2:])]
        with self.changed:
            try:
                document = self.route(method, parts, query, body)
            except Refusal as refusal:
                return 409, dict(zip(("code", "detail"), refusal.args))
            answer = super().answer(node, method, target, body) if document is None else (200, document)
            if self.wake():
                self.changed.notify_all()
            return answer

    def route(self, method: str, parts: list[str], query: dict[str, str], body: Document) -> Document | None:
        if parts[:1] == ["counters"]:
            return {"value": self.counters.get(parts[1], 0)}
        if parts[:1] == ["jobs"]:
            return self.page_of_children(parts[1], int(query.get("after", 1)))
        if "once_key" in query:
            return {"tasks": [self.view(id) for id, it in self.tasks.items() if it["once_key"] == query["once_key"]]}
        if parts[2:3] == ["explain"]:
            task = self.tasks[parts[1]]
            return {"budget": {"failures": task["attempts"] - 1, "retries": task.get("retries", 3)}}
        if parts[2:3] not in (["steps"], ["signals"]):
            return None
        if method == "GET":
            return self.page_of_steps(parts[1], query)
        verb, name = ("signal", parts[3]) if parts[2] == "signals" else (parts[3], body["name"])
        self.bodies.append((verb, body))
        task = self.tasks[parts[1]]
        if "fence" in body and (task["state"], task["fence"]) != ("assigned", body["fence"]):
            raise Refusal("fenced", "the attempt has ended")
        early = self.steps.get(task["id"], {}).get(name)
        if early and not early["is_reached"] and verb in ("undo", "store", "children"):
            del self.steps[task["id"]][name]
        step = getattr(self, f"on_{verb}")(task, name, body)
        if "fence" in body:
            step["is_reached"] = task["has_steps"] = True
        self.wake()
        self.changed.notify_all()
        return {"step": dict(step)}

    def page_of_steps(self, id: str, query: dict[str, str]) -> Document:
        steps = self.steps.get(id, {})
        names = [name for name in sorted(steps) if name > query.get("after", "") and query.get("name", name) == name]
        return {"steps": [steps[name] for name in names[:2]], "next": names[1] if names[2:] else None}

    def page_of_children(self, job: str, first: int) -> Document:
        ids = [id for id, task in self.tasks.items() if task.get("job") == job][first - 1 :]
        inputs = {id: {"kind": self.tasks[id]["kind"], "input": self.tasks[id]["payload_text"]} for id in ids[:7]}
        return {"tasks": [{**self.view(id), **inputs[id]} for id in inputs], "next": first + 7 if ids[7:] else None}

    def open(self, task: Document, name: str, *kinds: str) -> Document:
        steps = self.steps.setdefault(task["id"], {})
        new = {"name": name, "kind": kinds[0], "number": len(steps) + 1, "state": "pending", "is_reached": False}
        step = steps.setdefault(name, {**new, "has_undo": False})
        if step["kind"] not in kinds:
            raise Refusal("conflict", "the step has another kind")
        return step

    def on_undo(self, task: Document, name: str, body: Document) -> Document:
        step = self.open(task, name, "run")
        self.add_undo(task, step, body["task"])
        return step

    def add_undo(self, task: Document, step: Document, undo: Document | None) -> None:
        if undo is not None and not step["has_undo"]:
            step["has_undo"] = True
            task.setdefault("undos", []).append(undo)

    def on_store(self, task: Document, name: str, body: Document) -> Document:
        step = self.open(task, name, "run")
        if step["state"] == "pending":
            step.update(
                {field: body[field] for field in ("output", "error", "error_detail", "took_ms") if field in body}
            )
            step["state"] = "failed" if "error" in body else "done"
            for effect in body.get("effects", ()):
                self.counters[effect["add"]] = self.counters.get(effect["add"], 0) + effect["by"]
        return step

    def on_retry(self, task: Document, name: str, body: Document) -> Document:
        step = self.open(task, name, "run")
        step.update(tries=body["tries"], is_resting=body["pause_ms"] > 0)
        return step

    def on_blame(self, task: Document, name: str, body: Document) -> Document:
        return self.open(task, name, "run", "children")

    def on_wait(self, task: Document, name: str, body: Document) -> Document:
        kind = "sleep" if body["for"] == "time" else "signal"
        step = self.open(task, name, kind, "sleep")
        step["of"] = body.get("of", ())
        self.decide(step, self.steps[task["id"]])
        is_due = body.get("timeout_ms") == 0 or body.get("until", "z") < datetime.now(timezone.utc).isoformat()
        step.update(kind=kind, state="elapsed" if is_due and step["state"] == "pending" else step["state"])
        return step

    def decide(self, step: Document, steps: dict[str, Document]) -> None:
        for source in filter(None, map(steps.get, step.get("of", ()))):
            if step["state"] == "pending" != source["state"]:
                step.update(state="done", winner=source["name"], output=source.get("output"))

    def on_signal(self, task: Document, name: str, body: Document) -> Document:
        step = self.open(task, name, "signal")
        if step["state"] != "pending" and step.get("output") != body["value"]:
            raise Refusal("conflict", "the signal has another value, or has timed out")
        step.update(state="done", output=body["value"])
        return step

    def on_skip(self, task: Document, name: str, body: Document) -> Document:
        step = self.open(task, name, "sleep", "signal", "run")
        if not step.pop("is_resting", False) and step["state"] == "pending":
            step["state"] = "elapsed"
        return step

    def on_children(self, task: Document, name: str, body: Document) -> Document:
        step, job = self.open(task, name, "children"), f"{task['kind']}/{name}/{task['id']}"
        new = {"job": job, "job_id": 1, "total": body["total"], "submitted": 0, "pending": 0}
        children = step.setdefault("children", new)
        self.add_undo(task, step, body.get("undo"))
        for number, child in enumerate(body["tasks"], body["first"]):
            assert "once_key" not in child and number <= children["submitted"] + 1
            self.submit({**child, "once_key": f"{job} {number}", "job": job})
            children["submitted"] = max(number, children["submitted"])
        return step

    def wake(self) -> bool:
        """Join children, wake tasks and begin undo tasks. Returns true if a task can run."""
        has_woken = False
        for id, steps in self.steps.items():
            task = self.tasks[id]
            for step in steps.values():
                if step["state"] == "pending" and "children" in step:
                    self.join(step, step["children"])
                self.decide(step, steps)
            if task["state"] == "asleep" and any(is_ready(steps[name]) for name in task["awaits"]):
                task["state"], has_woken = "pending", True
            is_undoing = "undoing" in task and not self.view(task["undoing"])["is_final"]
            if task["state"] in ("failed", "cancelled") and task.get("undos") and not is_undoing:
                task["undoing"] = self.submit({**task["undos"].pop(), "once_key": f"undo {len(self.tasks)}"})["id"]
                self.tasks[task["undoing"]]["undoes_step"] = True
        return has_woken

    def join(self, step: Document, children: Document) -> None:
        states = [task["state"] for task in self.tasks.values() if task.get("job") == children["job"]]
        children.update(done=states.count("done"), failed=states.count("failed"))
        if children["done"] + children["failed"] == children["total"]:
            step["state"] = "done"
            if children["total"] == 1:
                (only,) = self.page_of_children(children["job"], 1)["tasks"]
                children["only"] = {"summary": only.pop("input"), **only}

    def view(self, id: str) -> Document:
        task, view = self.tasks[id], super().view(id)
        if task["state"] == "asleep":
            return {**view, "state": "pending", "waits_for": self.steps[id][task["awaits"][0]]}
        return {**view, "state": "pending", "pause": task["pause"]} if task["state"] == "paused" else view

    def of_worker(self, id: str, worker: Document, verb: str, body: Document) -> Answer:
        if verb not in ("suspend", "release"):
            return super().of_worker(id, worker, verb, body)
        self.bodies.append((verb, body))
        task = next(task for task in self.tasks.values() if task.get("fence") == body["fence"])
        if verb == "release":
            task["state"] = "pending"
        elif restart := body.get("restart"):
            task.update(state="pending", payload_text=restart["payload"], restarts=task.get("restarts", 0) + 1)
            self.steps[task["id"]] = {name: it for name, it in self.steps[task["id"]].items() if not it["is_reached"]}
        elif "pause" in body:
            task.update(state="paused", pause={"step": body["name"], "why": body["pause"]})
        else:
            task.update(state="asleep", awaits=[body["name"], *body.get("also", ())])
        task.update(message=None, retries=task.get("retries", 3) + 1, waits=task.get("waits", 0) + 1)
        self.changed.notify_all()
        return 200, {"state": "pending"}

    def assign(self, task: Document, id: str) -> Document:
        given = super().assign(task, id)
        if "previous" in given:
            given["previous"]["skipped"] = task.get("waits", 0)
        given["is_child"], given["undoes_step"] = "job" in task, task.get("undoes_step", False)
        restarts = given["restarts"] = task.get("restarts", 0)
        key = f"{task['once_key']}/round-{restarts}" if restarts else task["once_key"]
        return {**given, "has_steps": task.get("has_steps", False), "step_key": key}
