"""A small imitation of a cluster: a few HTTP servers on this machine that share their tasks."""

from __future__ import annotations

import json
import sys
import threading
import time
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import parse_qs, urlsplit

Answer = tuple[int, dict[str, Any]]


class MockCluster:
    """Some nodes. Each has workers of its own, and all have the same tasks."""

    def __init__(self, count: int = 1) -> None:
        self.changed = threading.Condition()
        self.tasks: dict[str, dict[str, Any]] = {}
        self.workers: dict[str, dict[str, Any]] = {}
        self.schedules: dict[str, dict[str, Any]] = {}
        self.fence = 0
        #: False if the session of a worker has always ended when the worker tries to move.
        self.accepts_moves = False
        #: Called for every request. It may answer itself, or raise an error to break the connection.
        self.fault: Callable[[str, str], Answer | None] = lambda method, path: None
        #: All requests, each as its method and path.
        self.requests: list[str] = []
        #: The values of the header ``User-Agent`` in these requests.
        self.user_agents: set[str | None] = set()
        self.servers = [_Server(self) for _ in range(count)]

    @property
    def nodes(self) -> list[str]:
        return [server.address for server in self.servers]

    def __enter__(self) -> MockCluster:
        return self

    def __exit__(self, *_: object) -> None:
        for node in self.nodes:
            self.kill(node)

    def kill(self, node: str) -> None:
        """End a node. The attempts of its workers run again elsewhere."""
        server = next(server for server in self.servers if server.address == node)
        server.end()
        with self.changed:
            for id in [id for id, worker in self.workers.items() if worker["node"] == node]:
                self.drop(id)

    def drop(self, id: str) -> None:
        self.workers.pop(id)["kinds"] = []  # Its open poll gets no task.
        for task in self.tasks.values():
            if task["state"] == "assigned" and task["worker"] == id:
                task.update(state="pending", worker=None)
        self.changed.notify_all()

    def answer(self, node: str, method: str, target: str, body: dict[str, Any]) -> Answer:
        if target == "/livez":
            return 200, {}
        if target == "/v1/idempotency":
            return 200, {"since": 1}
        url = urlsplit(target)
        query = {name: values[0] for name, values in parse_qs(url.query, keep_blank_values=True).items()}
        parts = url.path.strip("/").split("/")[1:]
        with self.changed:
            if parts[0] == "tasks:acknowledge":
                return 200, {}
            if parts[0] == "tasks:withdraw":
                waiting = [id for id in body["tasks"] if not self.tasks[id]["attempts"]]
                for id in waiting:
                    self.tasks[id].update(state="cancelled", message=body["reason"])
                self.changed.notify_all()
                return 200, {"tasks": waiting}
            if parts[0] == "tasks:batch":
                return 201, {"tasks": [self.submit(task) for task in body["tasks"]]}
            if parts[0] == "tasks" and method == "POST":
                if len(parts) == 3:
                    self.tasks[parts[1]].update(state="cancelled", message="the task was cancelled")
                    self.changed.notify_all()
                    return 200, self.view(parts[1])
                return 201, self.submit(body)
            if parts[0] == "tasks":
                ids = query["ended"].split(",") if "ended" in query else [parts[1]]
                self.changed.wait_for(lambda: self.ended(ids), int(query.get("wait", "0ms")[:-2]) / 1000)
                return 200, {"tasks": self.ended(ids), "missing": []} if "ended" in query else self.view(ids[0])
            if parts[0] == "schedules":
                return self.of_schedule(method, parts[1:], query, body)
            if len(parts) == 1 and method == "GET":
                return 200, {"workers": []}
            if "resume" in body:
                if self.accepts_moves and (id := body["resume"]["worker"]) in self.workers:
                    self.workers[id]["node"] = node
                    return 201, {"worker": id, "id": id, "ttl_ms": body["ttl_ms"]}
                return 404, {"code": "not-found", "detail": "the session of the worker has ended"}
            if len(parts) == 1:
                id = f"w{len(self.workers)}{time.monotonic_ns()}"
                self.workers[id] = {**body, "node": node}
                return 201, {"worker": id, "id": id, "ttl_ms": body["ttl_ms"]}
            worker = self.workers.get(parts[1])
            if worker is None or worker["node"] != node:
                return 404, {"code": "not-found", "detail": "no such worker"}
            if method == "DELETE":
                self.drop(parts[1])
                return 200, {}
            return self.of_worker(parts[1], worker, parts[2], body)

    def submit(self, new: dict[str, Any]) -> dict[str, Any]:
        for task in self.tasks.values():
            if task["once_key"] == new["once_key"]:
                return {"id": task["id"], "kind": task["kind"], "fresh": False}
        id = f"t{len(self.tasks) + 1}"
        new["payload"] = json.loads(new["payload_text"] or "null")
        self.tasks[id] = {**new, "id": id, "state": "pending", "attempts": 0, "worker": None, "results": 0}
        self.changed.notify_all()
        return {"id": id, "fresh": True}

    def ended(self, ids: list[str]) -> list[dict[str, Any]]:
        return [view for view in map(self.view, ids) if view["is_final"]]

    def view(self, id: str) -> dict[str, Any]:
        task = self.tasks[id]
        fields = ("id", "kind", "state", "attempts", "output", "output_encoding", "message", "warning")
        return {
            **{name: task.get(name) for name in fields},
            "is_final": task["state"] in ("done", "failed", "cancelled"),
        }

    def of_schedule(self, method: str, words: list[str], query: dict[str, str], body: dict[str, Any]) -> Answer:
        if not words:
            name = min((name for name in self.schedules if name > query.get("after", "")), default=None)
            return 200, {"schedules": [self.schedules[name]] if name else [], "next": name}
        if method == "PUT":
            dates = [f"2026-12-{day}T02:00:00+01:00" for day in range(24, 29)]
            about = {"name": words[0], "kind": body["task"]["kind"], "is_paused": False, "last": None, "skipped": 0}
            self.schedules[words[0]] = {**body, **about, "next": dates}
        if words[0] not in self.schedules:
            return 404, {"code": "not-found", "detail": f"there is no schedule `{words[0]}`"}
        schedule = self.schedules[words[0]]
        if method == "DELETE":
            return 200, self.schedules.pop(words[0])
        if words[1:] == ["run"]:
            return 201, self.submit({**schedule["task"], "once_key": f"{words[0]} {len(self.tasks)}"})
        if words[1:]:
            schedule["is_paused"] = words[1] == "pause"
        dates = [] if schedule["is_paused"] else schedule["next"][: int(query.get("next", 1))]
        return 200, {**schedule, "next": dates}

    def of_worker(self, id: str, worker: dict[str, Any], verb: str, body: dict[str, Any]) -> Answer:
        if verb == "drain":
            worker["kinds"] = []
            return 200, {}
        if verb == "poll":
            waiting: list[dict[str, Any]] = []

            def look() -> bool:
                found = (task for task in self.tasks.values() if task["state"] == "pending")
                waiting[:] = [task for task in found if task["kind"] in worker["kinds"]][: body["max"]]
                return bool(waiting) or id not in self.workers

            self.changed.wait_for(look, body["wait_ms"] / 1000)
            return 200, {"tasks": [self.assign(task, id) for task in waiting], "is_leaving": False}
        own = {task["fence"]: task for task in self.tasks.values() if task["worker"] == id}
        if verb == "heartbeat":
            self.changed.wait(body["wait_ms"] / 1000)
            return 200, {"stop": [fence for fence in body["held"] if own.get(fence, {}).get("state") != "assigned"]}
        if verb == "results":
            for it in body["results"]:
                if "log" in it:
                    self.of_worker(id, worker, "log", {"fence": it["fence"], "offset": 0, "output": it.pop("log")})
            statuses = {it["fence"]: self.of_worker(id, worker, "complete", it)[0] for it in body["results"]}
            return 200, {"recorded": [fence for fence, status in statuses.items() if status == 200]}
        task = own.get(body["fence"])
        if task is None or task["state"] != "assigned":
            return 409, {"code": "fenced", "detail": "the result was refused: another worker has the task"}
        if verb == "checkpoint":
            task["checkpoint"] = body["checkpoint"]
            return 200, {}
        if verb in ("undo", "log", "wait"):
            task.setdefault(verb, []).append(body)
            return 200, {}
        task.update(body, results=task["results"] + 1)
        may_retry = verb == "fail" and body["retry"] and task["attempts"] <= task.get("retries", 3)
        task["state"] = "done" if verb == "complete" else "pending" if may_retry else "failed"
        self.changed.notify_all()
        return 200, {"state": task["state"]}

    def assign(self, task: dict[str, Any], id: str) -> dict[str, Any]:
        self.fence += 1
        task.update(state="assigned", worker=id, fence=self.fence, attempts=task["attempts"] + 1)
        fields = ("id", "fence", "kind", "once_key", "checkpoint", "resources", "gpu_ids", "env")
        given: dict[str, Any] = {name: task[name] for name in fields if name in task}
        given.update({"at_most_once": task.get("delivery") == "at-most-once", **task.get("given", {})})
        attempt = f"{task['id']}#{task['attempts']}"
        if task.get("message"):
            given["previous"] = {"number": task["attempts"] - 1, "end": "failed", "message": task["message"]}
        return {**given, "attempt": attempt, "payload": task["payload_text"], "payload_encoding": "utf-8"}


def _marked(status: int, document: dict[str, Any]) -> dict[str, Any]:
    """Add the mark of a node, unless the answer stands for the error of a proxy."""
    if status < 400:
        return {"schema": "tenure/v1", **document}
    is_problem = isinstance(document.get("code"), str) and status != 429
    return {"type": f"about:blank#{document['code']}", **document} if is_problem else document


class _Server(ThreadingHTTPServer):
    daemon_threads = True
    request_queue_size = 64

    def __init__(self, cluster: MockCluster) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.cluster = cluster
        self.address = f"127.0.0.1:{self.server_port}"
        self.is_dead = False
        threading.Thread(target=self.serve_forever, args=(0.01,), daemon=True).start()

    def handle_error(self, request: Any, client_address: Any) -> None:
        if not isinstance(sys.exc_info()[1], ConnectionError):  # A client was killed.
            super().handle_error(request, client_address)

    def end(self) -> None:
        if not self.is_dead:
            self.is_dead = True
            self.shutdown()
            self.server_close()


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: _Server

    def setup(self) -> None:
        super().setup()
        self.connection.setsockopt(6, 1, 1)  # TCP_NODELAY

    def respond(self) -> None:
        cluster = self.server.cluster
        length = int(self.headers.get("content-length") or 0)
        body = json.loads(self.rfile.read(length) or b"{}")
        cluster.requests.append(f"{self.command} {self.path}")
        cluster.user_agents.add(self.headers["User-Agent"])
        try:
            answer = cluster.fault(self.command, self.path)
            status, document = answer or cluster.answer(self.server.address, self.command, self.path, body)
        except ConnectionError:
            status, document = 0, {}
        if self.server.is_dead or status == 0:
            self.close_connection = True
            return
        text = b"ok\n" if (self.path, status) == ("/livez", 200) else json.dumps(_marked(status, document)).encode()
        self.send_response(status)
        self.send_header("content-length", str(len(text)))
        self.end_headers()
        self.wfile.write(text)

    do_GET = do_POST = do_PUT = do_DELETE = respond

    def log_message(self, format: str, *args: Any) -> None:
        pass
