"""The clients and external workers of the previous release, which keep working while the nodes are replaced."""

import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from threading import Event
from typing import Self

from checks import CheckError, expect, wait_until
from client import TIMEOUT_S
from cluster import environment, spawn

from .nodes import MEMBERS, VOTERS, Nodes

APPLICATION = str(Path(__file__).with_name("application.py"))
# The pause between two rounds of a client keeps the load light.
PAUSE_S = 0.3


class Traffic:
    """Clients that run while the `with` block lasts. They fail over automatically, and the test repeats no request."""

    def __init__(self, nodes: Nodes, package: Path) -> None:
        self.nodes, self.package = nodes, package
        self.stopped = Event()
        self.workers: list[subprocess.Popen[bytes]] = []

    def __enter__(self) -> Self:
        clients = {
            "keys": self.write_key,
            "tasks": self.run_task,
            "outside": self.run_outside_task,
            "actors": self.call_actor,
            "python": self.run_application,
        }
        with ExitStack() as stack:
            self.start_worker(self.command(MEMBERS[0], "worker", "exec", "copy", "--slots=2", "--", "cat"), stack)
            tick = {"every_ms": 1000, "task": {"kind": "copy", "queue": True}}
            self.nodes.all[0].request("PUT", "schedules/tick", tick)
            self.start_worker(self.python("-m", "tenure", "worker", APPLICATION, "--slots=4"), stack)
            self.start_application(stack)
            self.rounds = dict.fromkeys(clients, 0)
            pool = stack.enter_context(ThreadPoolExecutor(len(clients)))
            stack.callback(self.stopped.set)
            self.clients = [pool.submit(self.repeat, name, client) for name, client in clients.items()]
            self.stack = stack.pop_all()
        return self

    def __exit__(self, error: object, *_: object) -> None:
        self.stack.close()
        if error is None:
            self.check_clients()

    def start_worker(self, command: list[str], stack: ExitStack) -> None:
        worker = spawn(command, self.nodes.folder / "workers.log", stack)
        # A graceful stop also ends the children of the worker.
        stack.callback(worker.wait, TIMEOUT_S)
        stack.callback(worker.terminate)
        self.workers.append(worker)

    def start_application(self, stack: ExitStack) -> None:
        pipe = subprocess.PIPE
        process = subprocess.Popen(self.python(APPLICATION), stdin=pipe, stdout=pipe, text=True, env=environment())
        self.application = stack.enter_context(process)

    def repeat(self, name: str, client: Callable[[int], None]) -> None:
        while not self.stopped.wait(PAUSE_S):
            client(self.rounds[name] + 1)
            self.rounds[name] += 1

    def write_key(self, number: int) -> None:
        self.run(number, "kv", "put", f"keys/{number}", str(number))
        expect("the key", self.run(number + 1, "kv", "get", f"keys/{number}"), str(number))

    def run_task(self, number: int) -> None:
        expect("the result", self.run(number, "submit", "tenure.echo", str(number), "--wait"), str(number))

    def run_outside_task(self, number: int) -> None:
        expect("the result", self.run(number, "submit", "copy", str(number), "--queue", "--wait"), str(number))

    def call_actor(self, number: int) -> None:
        expect("the balance", self.run(number, "actor", "call", "demo.account", "shell", '{"deposit":1}'), str(number))

    def run_application(self, number: int) -> None:
        assert self.application.stdout
        print(number, file=self.application.stdin, flush=True)
        expect("the answer of the Python application", self.application.stdout.readline(), f"{number}\n")

    def wait_for_progress(self) -> None:
        """Wait until each client has begun and ended a round, and a new task of the schedule is done."""
        before = dict(self.rounds)

        def have_advanced() -> bool:
            self.check_clients()
            expect(
                "the workers that have ended", [worker.args for worker in self.workers if worker.poll() is not None], []
            )
            return all(self.rounds[name] > count + 1 for name, count in before.items())

        wait_until("all clients have advanced", have_advanced)
        node = self.nodes.all[0]
        last = node.get("schedules/tick")["last_task"]
        wait_until("the schedule is due", lambda: node.get("schedules/tick")["last_task"] != last)
        task = node.get("schedules/tick")["last_task"]
        expect("the task of the schedule", node.get(f"tasks/{task}?wait=30s")["state"], "done")

    def check_clients(self) -> None:
        """Raise the error of a client that has failed."""
        for client in self.clients:
            if client.done():
                client.result()

    def check_totals(self) -> None:
        """Check that the cluster has every acknowledged key and deposit."""
        keys = self.run(0, "kv", "ls", "keys/", "--output=name").split()
        expect("the keys", set(keys), {f"keys/{number + 1}" for number in range(self.rounds["keys"])})
        self.call_actor(self.rounds["actors"] + 1)

    def run(self, first: int, *arguments: str) -> str:
        """Run the old command line, which asks this node first, and return its output."""
        command = self.command(first, f"--timeout={TIMEOUT_S:.0f}s", *arguments)
        ended = subprocess.run(
            command, input="", capture_output=True, text=True, env=environment(), timeout=2 * TIMEOUT_S, check=False
        )
        if ended.returncode != 0:
            raise CheckError(f"`tenure {' '.join(arguments)}` has ended with {ended.returncode}: {ended.stderr}")
        return ended.stdout.strip()

    def command(self, first: int, *arguments: str) -> list[str]:
        return ["env", *self.variables(first), str(self.nodes.old), *arguments]

    def python(self, *arguments: str) -> list[str]:
        return ["env", *self.variables(VOTERS[0]), f"PYTHONPATH={self.package}", sys.executable, *arguments]

    def variables(self, first: int) -> list[str]:
        return [f"TENURE_NODES={self.nodes.addresses(first)}", f"TENURE_CONTEXT={self.nodes.folder / 'context'}"]
