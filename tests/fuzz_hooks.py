"""Changes the requests of `fuzz-http`, so that they reach more than "not found" and do not stop the fuzzer.

Two of three requests name objects that exist, and one of these two has the greatest numbers that its types allow.
Waits and streams are correct answers, but take too long.
"""

import itertools
import json
import urllib.error
import urllib.request
from collections import Counter
from typing import Any

import schemathesis

NODE = "http://127.0.0.1:7480/v1"
WAITS = {"wait": "10ms", "wait_ms": 10}
KIND = "fuzz"
ACTOR = "demo.counter"
TASK = {"kind": KIND, "queue": True}
MODES: dict[str, dict[str, int]] = {
    "locks": {},
    "elections": {},
    "groups": {},
    "once": {},
    "queues": {},
    "semaphores": {"limit": 2},
    "barriers": {"parties": 1},
}
CLAIMS = {"/v1/elections/{name}/campaign", *(f"/v1/{family}/{{name}}" for family in MODES)}
NARROW = {"retries", "max", "count", "limit", "parties", "at_once", "starts", "version", "access_version"}
SIGNED = {"priority": 2**31 - 1, "by": 2**63 - 1}
# The fields in which requests announce the size of a job.
SIZES = {"/v1/jobs/{name}": "expected_tasks", "/v1/tasks/{id}/steps/children": "total"}
# The slots of all workers have a limit, beyond which 507 is the correct answer.
KEPT = {"slots"}

turns: Counter[str] = Counter()
numbers = itertools.count()
workers: list[str] = []


@schemathesis.hook
def before_call(_context: Any, case: Any, _arguments: Any = None) -> None:
    turns[case.operation.label] += 1
    turn = turns[case.operation.label] % 3
    if turn == 2:
        enlarge(case.body)
        enlarge(case.query)
    if turn > 0:
        use_real_ids(case)
    if case.path == "/v1/quota/{prefix}":
        # A quota for the names of other requests would refuse them.
        case.path_parameters["prefix"] = f"unused-{case.path_parameters['prefix']}"
    shorten(case)


@schemathesis.check
def no_unexpected_server_error(_context: Any, response: Any, case: Any) -> None:
    if response.status_code >= 500 and not is_late_claim(response, case) and not is_huge_job(response, case):
        raise AssertionError(f"server error {response.status_code}")


def is_late_claim(response: Any, case: Any) -> bool:
    """Returns true if a claim was not stored within its `wait_ms`. The correct answer is then `no-quorum`."""
    is_claim = case.method.upper() == "POST" and case.path in CLAIMS
    waits = isinstance(case.body, dict) and "wait_ms" in case.body and not case.body.get("stay")
    return is_claim and waits and response.status_code in (503, 504) and response.json()["code"] == "no-quorum"


def is_huge_job(response: Any, case: Any) -> bool:
    """Returns true if a job was refused for the size that it announces. The correct answer is then `quota`."""
    announces = isinstance(case.body, dict) and SIZES.get(case.path) in case.body
    return bool(announces and response.status_code == 507 and response.json()["code"] == "quota")


def use_real_ids(case: Any) -> None:
    in_path, in_fields = create_objects(case.path)
    replace(case.path_parameters, in_path)
    replace(case.query, {name: in_fields[name] for name in ("session", "held-by") if name in in_fields})
    replace(case.body, in_fields)


def create_objects(path: str) -> tuple[dict[str, Any], dict[str, Any]]:
    """Creates the objects for one request, which may remove them. Returns the values for its path and its fields."""
    family, name = path.removeprefix("/v1/").split("/")[0].split(":")[0], f"fuzz-{next(numbers)}"
    if family == "workers":
        return create_attempt()
    if path.startswith(("/v1/tasks/{id}/steps", "/v1/tasks/{id}/signals")):
        _, fields = create_attempt()
        return {"id": fields["attempt"].partition("#")[0]}, {"fence": fields["fence"], "kind": "tenure.echo"}
    if family in ("tasks", "schedules", "kinds"):
        task = submit({"kind": "tenure.echo", "payload": 1})["id"]
        if family == "schedules":
            ask("PUT", f"/schedules/{name}", {"every_ms": 3_600_000, "task": {"kind": "tenure.noop"}})
        return {"id": task, "name": name, "kind": name}, {"kind": "tenure.echo", "after": task, "tasks": task}
    if family in MODES or family in ("sessions", "kv", "txn", "tree"):
        session = ask("POST", "/sessions", {"ttl_ms": 60_000})["session"]
        ask("PUT", f"/kv/{name}", "value")
        ids = {"id": session, "name": name, "key": name}
        if family == "queues":
            ask("POST", f"/queues/{name}/items", {"value": "item"})
        if family in MODES:
            ids["claim"] = ask("POST", f"/{family}/{name}", {"session": session, **MODES[family]})["claim"]
        keys = dict.fromkeys(("key", "get", "delete", "set", "set_access", "check"), name)
        return ids, {"session": session, "held-by": session, **keys}
    if family == "shards":
        session = ask("POST", "/sessions", {"ttl_ms": 60_000})["session"]
        [grant] = ask("PUT", f"/shards/{name}/members/{session}", {"count": 1})["grants"]
        return {"name": name, "session": session}, {"fences": grant["fence"]}
    if family in ("actors", "dead-letters"):
        ask("POST", f"/actors/{ACTOR}/{name}/call", {"message": 1})
        # The counter cannot read this message, so a later request finds it as a dead letter.
        letter = ask("POST", f"/actors/{ACTOR}/{name}-dead/send", {"message": "text"})["id"]
        return {"kind": ACTOR, "key": name}, {"ids": letter}
    if family == "limits":
        ask("PUT", f"/limits/{name}", {"at_once": 1})
    elif family == "counters":
        ask("POST", f"/counters/{name}", {"by": 1})
    elif family == "tokens":
        ask("POST", "/tokens", {"name": name, "role": "observer"})
    return {"name": name, "node": ask("GET", "/status")["node"]}, {}


def create_attempt() -> tuple[dict[str, Any], dict[str, Any]]:
    """Registers a worker, and waits until it has an attempt."""
    ask("POST", f"/nodes/{ask('GET', '/status')['node']}/undrain")
    # The previous worker must not take the new task.
    while workers:
        try:
            ask("DELETE", f"/workers/{workers.pop()}")
        except urllib.error.HTTPError as error:
            if error.code != 404:
                raise
    worker = ask("POST", "/workers", {"kinds": [KIND], "ttl_ms": 60_000})["worker"]
    workers.append(worker)
    submit(TASK)
    [task] = ask("POST", f"/workers/{worker}/poll", {"wait_ms": 30_000})["tasks"]
    return {"id": worker}, {"attempt": task["attempt"], "fence": task["fence"], "held": task["fence"]}


def submit(task: dict[str, Any]) -> Any:
    # The fuzzer takes names from earlier answers, so it may have paused or drained this kind.
    ask("POST", f"/kinds/{task['kind']}/resume")
    return ask("POST", "/tasks", task)


def ask(method: str, path: str, body: Any = None) -> Any:
    data = None if body is None else json.dumps(body).encode()
    with urllib.request.urlopen(urllib.request.Request(NODE + path, data, method=method), timeout=60) as answer:
        return json.load(answer)


def replace(part: Any, ids: dict[str, Any]) -> None:
    """Puts the ids into the fields with their names, at any depth."""
    for name, value in entries(part):
        if name in ids and isinstance(value, str | int):
            part[name] = ids[name]
        elif name in ids and isinstance(value, list) and not any(isinstance(entry, dict) for entry in value):
            part[name] = [ids[name]]
        else:
            replace(value, ids)


def enlarge(part: Any) -> None:
    for name, value in entries(part):
        if type(value) is int and name not in KEPT:
            part[name] = SIGNED.get(name, 2**32 - 1 if name in NARROW else 2**64 - 1)
        else:
            enlarge(value)


def entries(part: Any) -> list[tuple[Any, Any]]:
    if isinstance(part, dict):
        return list(part.items())
    return list(enumerate(part)) if isinstance(part, list) else []


def shorten(case: Any) -> None:
    for part in (case.query, case.body):
        if isinstance(part, dict):
            part.update({name: short for name, short in WAITS.items() if name in part})
    if case.query:
        case.query.pop("follow", None)
        if case.path.startswith("/v1/kv") and "watch" in case.query:
            case.query["wait"] = WAITS["wait"]
        else:
            case.query.pop("watch", None)
    if case.headers:
        # With a time limit near zero, 504 is the correct answer.
        case.headers.pop("X-Timeout-Ms", None)
        # A request that names another cluster would never reach its handler.
        case.headers.pop("X-Only-Cluster", None)
        if not (case.method.upper() == "GET" and case.path.startswith("/v1/kv")):
            case.headers.pop("X-Cluster-Id", None)
