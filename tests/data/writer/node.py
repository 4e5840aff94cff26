"""The node that writes the data, and the requests that all content uses."""

import json
import shlex
import socket
import subprocess
import sys
import time
from contextlib import contextmanager
from urllib.error import HTTPError
from urllib.request import Request, urlopen

#: Durations count in cluster time, which stands still in the archive.
MONTH_MS = 30 * 24 * 3600 * 1000


class Node:
    """A single voter. Its programs run in `/` with few variables, so that the data has no paths of this machine."""

    def __init__(self, binary, folder):
        self.binary, self.folder = binary, folder
        self.link, self.http = free_address(), free_address()
        self.token = None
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
    def running(self, snapshot_every, flags="", profile="wan", **variables):
        line = (
            f"node --cluster test --data {self.folder}/n1 --listen {self.link} --http {self.http} --label name=n1 "
            f"--profile {profile} --slots 1 --cpus 2 --memory 1GiB --allow-exec --demo-actors "
            f"--snapshot-every {snapshot_every}"
        )
        words = [self.binary, *line.split(), *flags.split()]
        with subprocess.Popen(words, cwd="/", env=self.env | variables) as process:
            try:
                self.run("status --exit-when-ready")
                yield
            finally:
                process.terminate()

    def run(self, line, cwd="/"):
        words = [self.binary, *shlex.split(line)]
        return subprocess.run(words, cwd=cwd, env=self.env, stdout=subprocess.PIPE, check=True, timeout=60).stdout

    def call(self, path, method=None, **body):
        return self.send(path, method, json.dumps(body).encode() if body else None)

    def send(self, path, method, body, headers=None, refusal=None):
        """Send a request, and return the response. It must succeed, or fail with the error code `refusal`."""
        request = Request(f"http://{self.http}/v1/{path}", body, headers or {}, method=method)
        if self.token:
            request.add_header("Authorization", f"Bearer {self.token}")
        try:
            with urlopen(request, timeout=60) as answer:
                code, text = None, answer.read().decode()
        except HTTPError as error:
            text = error.read().decode()
            code = json.loads(text)["code"]
        if code != refusal:
            sys.exit(f"{path}: {text}")
        return json.loads(text or "null")

    def submit(self, name, **fields):
        """Submit a task, by default of the kind `name`, and store its id in the key `name`."""
        task = self.call("tasks", **{"kind": name, "queue": True, "keep_ms": MONTH_MS, **fields})["id"]
        self.run(f"kv put {name} {task}")
        return task


class Attempt:
    """The next attempt of one of these kinds, at a worker that ends with it."""

    def __init__(self, node, *kinds, **offer):
        self.node = node
        self.worker = "workers/" + node.call("workers", kinds=kinds, ttl_ms=60_000, **offer)["worker"]
        [self.task] = node.call(f"{self.worker}/poll", wait_ms=30_000)["tasks"]

    def step(self, verb, name, **fields):
        self.node.call(f"tasks/{self.task['id']}/steps/{verb}", fence=self.task["fence"], name=name, **fields)

    def end(self, verb, **fields):
        self.node.call(f"{self.worker}/{verb}", attempt=self.task["attempt"], fence=self.task["fence"], **fields)
        self.node.call(self.worker, "DELETE")


def waiting(kind):
    return {"kind": kind, "queue": True}


def until(is_so):
    for _ in range(3000):
        if is_so():
            return
        time.sleep(0.02)
    sys.exit(f"{is_so.__qualname__} does not come true")


def free_address():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"
