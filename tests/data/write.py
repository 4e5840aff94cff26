"""Writes the data that tests/cluster/formats.rs expects, in the format of a binary.

Usage: python3 tests/data/write.py BINARY ARCHIVE

The archive has the data folder `n1` and its backup `saved.backup`. The content since format 13 exists twice: with names
that begin with `snapshot`, and after the last snapshot with names that begin with `log`. Tasks get traces if the binary
has the feature `otel`.
"""

import json
import shlex
import socket
import subprocess
import sys
import tempfile
import time
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from urllib.error import HTTPError
from urllib.request import Request, urlopen

#: Durations count in cluster time, which stands still in the archive.
MONTH_MS = 30 * 24 * 3600 * 1000

COMMANDS = """\
kv put app/colour blue
kv put app/gone soon
kv del app/gone
counter add visits 5
queue push jobs a
queue push jobs b
once import -- true
submit tenure.echo '"hello"' --keep 720h --wait
submit tenure.unknown --queue
submit tenure.cancelled --queue --keep 720h
task cancel t3
quota 300MiB
limit set ceph --at-once 5
submit tenure.unknown --queue --in 720h --limit ceph
schedule add nightly --cron '0 2 * * *' -- true
schedule pause nightly
actor call demo.account ada '{"deposit":2}' --once first --keep 720h
actor send demo.account ada '{"withdraw":9}'
actor call demo.account ada '{"deposit":3}'
schedule add stuck --every 1s --needs gpu=yes -- true"""


class Node:
    """A single voter. Its programs run in `/` with few variables, so that the data has no paths of this machine."""

    def __init__(self, binary, folder):
        self.binary, self.folder = binary, folder
        self.link, self.http = free_address(), free_address()
        self.env = {
            "PATH": "/usr/bin:/bin",
            "TENURE_CONTEXT": folder,
            "TENURE_NODES": self.http,
            "TRACEPARENT": f"00-{1:032x}-{2:016x}-01",
            "TRACESTATE": "vendor=1",
            # The node refuses its own spans, but stores their context.
            "OTEL_EXPORTER_OTLP_ENDPOINT": f"http://{self.http}",
        }

    @contextmanager
    def running(self, snapshot_every):
        line = (
            f"node --cluster test --data {self.folder}/n1 --listen {self.link} --http {self.http} --label name=n1 "
            f"--profile wan --slots 1 --cpus 2 --memory 1GiB --allow-exec --demo-actors --snapshot-every {snapshot_every}"
        )
        with subprocess.Popen([self.binary, *line.split()], cwd="/", env=self.env) as process:
            try:
                self.run("status --exit-when-ready")
                yield
            finally:
                process.terminate()

    def run(self, line):
        words = [self.binary, *shlex.split(line)]
        subprocess.run(words, cwd="/", env=self.env, stdout=subprocess.DEVNULL, check=True, timeout=60)

    def call(self, path, method=None, **body):
        request = Request(f"http://{self.http}/v1/{path}", json.dumps(body).encode() if body else None, method=method)
        try:
            with urlopen(request, timeout=60) as answer:
                return json.loads(answer.read() or "null")
        except HTTPError as error:
            sys.exit(f"{path}: {error.read().decode()}")

    def submit(self, name, **fields):
        """Submit a task, by default of the kind `name`, and store its id in the key `name`."""
        task = self.call("tasks", **{"kind": name, "queue": True, "keep_ms": MONTH_MS, **fields})["id"]
        self.run(f"kv put {name} {task}")
        return task


class Attempt:
    """The next attempt of a kind, at a worker that ends with it."""

    def __init__(self, node, kind, **offer):
        self.node = node
        self.worker = "workers/" + node.call("workers", kinds=[kind], ttl_ms=60_000, **offer)["worker"]
        [self.task] = node.call(f"{self.worker}/poll", wait_ms=30_000)["tasks"]

    def step(self, verb, name, **fields):
        self.node.call(f"tasks/{self.task['id']}/steps/{verb}", fence=self.task["fence"], name=name, **fields)

    def end(self, verb, **fields):
        self.node.call(f"{self.worker}/{verb}", attempt=self.task["attempt"], fence=self.task["fence"], **fields)
        self.node.call(self.worker, "DELETE")


def write_earlier_content(node):
    for line in COMMANDS.splitlines():
        node.run(line)
    vault = {"create": "vault", "container": True, "access": ["digest:ada:aGFzaA==:cdrwa"]}
    door = {"create": "door", "access": ["sasl:ada:r", "x509:CN=ada:w"]}
    node.call("tree", admin=True, steps=[vault, {"create": "vault/n-", "numbered": True}, door])
    until(lambda: any(problem["code"] == "schedule-skips" for problem in node.call("problems")["problems"]))


def write_tasks(node, part):
    options = {"backoff_max_ms": 7000, "jitter": "full", "survive_outage_ms": 90_000}
    node.submit(f"{part}.train", resources={"cpus": 2, "gpus": 1, "licence": 3}, headers={"request": "7f3a"}, **options)
    node.submit(f"{part}.pay", delivery="at-most-once")
    warned = node.submit(f"{part}.warned", resources={"gpus": 1})
    attempt = Attempt(node, f"{part}.warned", gpu_ids=["4"], defaults={f"{part}.warned": {"retries": 7}})
    attempt.end("complete", output="half", warning="cut short")
    node.call("tasks:acknowledge", tasks=[warned])
    command = {"command": ["head", "-c", "800000", "/dev/zero"], "short_result": True}
    large = node.submit(f"{part}.large", kind="exec", payload=command)
    node.call(f"tasks/{large}?wait=30s")
    node.submit(f"{part}.expired", keep_ms=1)
    Attempt(node, f"{part}.expired").end("complete")


def write_job(node, part):
    kind = f"{part}.frame"
    settings = {"max_running": 1, "max_failures": 2, "keep_ms": MONTH_MS, "on_failure": waiting(f"{part}.alert")}
    node.call(f"jobs/{part}", "PUT", signature="v1", expected_tasks=3, settings=settings)
    lines = [{"number": number, "text": text} for number, text in enumerate("abc", 1)]
    node.call(f"jobs/{part}/tasks", first=1, tasks=[waiting(f"{kind}-{text}") for text in "abc"], lines=lines)
    node.call(f"jobs/{part}/close", total=3)
    Attempt(node, f"{kind}-a").end("complete", output="drawn")
    Attempt(node, f"{kind}-b").end("fail", message="no light", retry=False)


def write_schedule(node, part):
    task, hook = waiting(f"{part}.report"), waiting(f"{part}.mail")
    node.call(f"schedules/{part}", "PUT", cron="@yearly", task=task, on_failure=hook)
    node.run(f"schedule run {part}")
    Attempt(node, f"{part}.report").end("fail", message="no space", retry=False)
    node.run(f"schedule pause {part}")


def write_replayed_run(node, part):
    """Leave the replay of a run asleep, and another run behind it."""
    name = f"{part}.audit"
    node.call(f"schedules/{name}", "PUT", cron="@yearly", task=waiting(name))
    node.run(f"schedule run {name}")
    dead = Attempt(node, name)
    dead.end("fail", message="no books", retry=False)
    node.call("tasks:replay", tasks=[dead.task["id"]])
    replay = Attempt(node, name)
    replay.step("wait", "books", timeout_ms=MONTH_MS, **{"for": "time"})
    replay.end("suspend", name="books")
    node.run(f"kv put {name} {node.call(f'schedules/{name}/run', 'POST')['id']}")
    node.run(f"schedule pause {name}")


def write_workflows(node, part):
    def begin(name):
        node.submit(f"{part}.{name}")
        return Attempt(node, f"{part}.{name}")

    order = begin("order")
    order.step("undo", "charge", task=waiting(f"{part}.refund"))
    order.step("store", "charge", output="paid", effects=[{"add": part, "by": 19}])
    order.step("store", "coupon", error="expired")
    order.step("wait", "grace", timeout_ms=MONTH_MS, **{"for": "time"})
    order.end("suspend", name="grace")
    node.call(f"tasks/{order.task['id']}/signals/approval", value="yes")

    parent = begin("parent")
    children = [waiting(f"{part}.tea"), waiting(f"{part}.cups")]
    parent.step("children", "pack", total=2, first=1, tasks=children, undo=waiting(f"{part}.unpack"))
    parent.end("suspend", name="pack")
    Attempt(node, f"{part}.tea").end("complete", output="packed")

    trip = begin("trip")
    for name in ["flight", "hotel", "car"]:
        trip.step("undo", name, task=waiting(f"{part}.{name}"))
        trip.step("store", name, output="booked")
    trip.end("fail", message="no visa", retry=False)
    Attempt(node, f"{part}.car").end("fail", message="closed", retry=False)

    dated = begin("dated")
    tomorrow = datetime.now(UTC) + timedelta(days=1)
    dated.step("wait", "answer", until=tomorrow.isoformat(timespec="seconds"), **{"for": "signal"})
    dated.end("suspend", name="answer")

    paused = begin("paused")
    paused.step("store", "count", output="many")
    paused.end("suspend", name="count", pause="not a number")


def write_part(node, part):
    for write in [write_tasks, write_job, write_schedule, write_replayed_run, write_workflows]:
        write(node, part)


def take_snapshot(node):
    """Write until a snapshot has all earlier entries."""
    written = node.call("status")["applied"]

    def is_covered():
        node.call("kv/filler", "PUT")
        return node.call("status")["snapshot"] >= written

    until(is_covered)


def waiting(kind):
    return {"kind": kind, "queue": True}


def until(is_so):
    for _ in range(1000):
        if is_so():
            return
        time.sleep(0.02)
    sys.exit(f"{is_so.__qualname__} does not come true")


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"


def main(binary, archive):
    with tempfile.TemporaryDirectory() as folder:
        node = Node(Path(binary).resolve(), folder)
        with node.running(snapshot_every=100):
            write_earlier_content(node)
            write_part(node, "snapshot")
            take_snapshot(node)
        with node.running(snapshot_every=10_000):
            write_part(node, "log")
            node.run(f"backup save {folder}/saved.backup")
        flags = ["--owner=0", "--group=0", "--numeric-owner", "--exclude=task-logs"]
        subprocess.run(["tar", *flags, "-C", folder, "-czf", archive, "n1", "saved.backup"], check=True)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
