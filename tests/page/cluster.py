"""The cluster whose page is tested, and requests to it."""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import tempfile
import urllib.parse
import urllib.request
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from processes import PATIENCE, environment, running

MARKUP = "<img src=x onerror=alert(1)><b>bold</b>"
# A name for a set of shards and an actor, as a part of an address.
NAME = urllib.parse.quote(f"{MARKUP}?%2F#ü", safe="")
# A number that JavaScript would round.
LARGE = 2**53 + 1


class Cluster:
    """The nodes of `tenure dev`."""

    def __init__(self, stack: contextlib.ExitStack, binary: str, *flags: str) -> None:
        self.binary = binary
        self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self.env = {**environment(), "TENURE_CONTEXT": str(self.folder / "context")}
        command = [binary, "dev", "--demo-actors", "--no-restart", "-o", "jsonl", *flags]
        dev = stack.enter_context(running(command, stdout=subprocess.PIPE, env=self.env))
        assert dev.stdout is not None
        self.nodes = json.loads(dev.stdout.readline())["nodes"]

    def master(self) -> Any:
        """Wait until there is a master, and return it."""
        command = [self.binary, "status", "--exit-when-ready", "--timeout=20s", "-o", "json"]
        label = json.loads(subprocess.check_output(command, env=self.env))["master_label"]
        return next(node for node in self.nodes if node["label"] == label)


@contextlib.contextmanager
def frozen(nodes: list[Any]) -> Iterator[None]:
    """Stop the processes of nodes until the end of the block."""
    for node in nodes:
        os.kill(node["pid"], signal.SIGSTOP)
    try:
        yield
    finally:
        for node in nodes:
            os.kill(node["pid"], signal.SIGCONT)


def send(node: str, method: str, path: str, body: bytes | None = None) -> Any:
    """Send a request to a node, and return the document that it answers."""
    request = urllib.request.Request(f"http://{node}{path}", body, method=method)
    with urllib.request.urlopen(request, timeout=PATIENCE) as answer:
        return json.load(answer)


def post(node: str, path: str, **fields: Any) -> Any:
    """Send a document with these fields."""
    return send(node, "POST", path, json.dumps(fields).encode())


def shell(node: str, script: str) -> str:
    """Submit a command that is not repeated, and return the id of its task."""
    return post(node, "/v1/tasks", kind="exec", payload={"command": ["sh", "-c", script]}, retries=0)["id"]


def ended(node: str, task: str) -> str:
    """Wait until a task has ended, and return its id."""
    assert send(node, "GET", f"/v1/tasks/{task}?wait=15s")["is_final"], task
    return task
