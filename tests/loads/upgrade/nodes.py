"""A cluster of three voters and two nodes without the log, whose binaries can be replaced."""

import json
import re
import subprocess
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from checks import expect, wait_until
from client import HOST, TIMEOUT_S, Client, RequestError
from cluster import Tenure, spawn

VOTERS = (0, 1, 2)
MEMBERS = (3, 4)
FORMATS = Path(__file__).parents[3] / "docs/operating/upgrade.md"


@dataclass(frozen=True)
class Node:
    """A node with the old or the new binary. Requests are never retried."""

    index: int
    port: int
    is_new: bool
    # The released binaries lack the feature `otel`.
    has_traces: bool = False

    def __str__(self) -> str:
        return f"{'new' if self.is_new else 'old'} {'voter' if self.index in VOTERS else 'member'} {self.name}"

    @property
    def name(self) -> str:
        return f"n{self.index}"

    def get(self, path: str) -> Any:
        return self.request("GET", path)

    def post(self, path: str, **body: object) -> Any:
        return self.request("POST", path, body)

    def request(self, method: str, path: str, body: object = None, headers: dict[str, str] | None = None) -> Any:
        client = Client(self.port)
        try:
            with closing(client.connection):
                return client.request(
                    method, f"/v1/{path}", None if body is None else json.dumps(body).encode(), headers
                )
        except RequestError as error:
            raise RequestError(f"{self}: {error}") from None


class Nodes(Tenure):
    size = len(VOTERS + MEMBERS)

    def __init__(self, old: Path, new: Path, collector: str) -> None:
        super().__init__(old)
        self.old, self.new, self.collector = old, new, collector
        self.old_version, self.new_version = version_of(old), newest_version()
        self.all = [Node(index, port, is_new=False) for index, port in enumerate(self.http_ports)]

    def arguments(self, index: int, data: Path) -> list[str]:
        # A busy machine can keep the timers of `wan`. With frequent snapshots, a restart reads a snapshot and the log.
        flags = [f"--label=name=n{index}", "--label=site=here", "--profile=wan", "--snapshot-every=200"]
        return [*super().arguments(index, data), *flags, "--demo-actors", "--allow-exec"]

    def start(self, index: int, stack: ExitStack) -> subprocess.Popen[bytes]:
        traces = (
            [f"OTEL_EXPORTER_OTLP_ENDPOINT={self.collector}", f"NO_PROXY={HOST}"] if self.binary == self.new else []
        )
        command = ["env", *traces, str(self.binary), *self.arguments(index, self.folder / str(index))]
        return spawn(command, self.folder / f"{index}.log", stack)

    def log(self, index: int) -> str:
        return (self.folder / f"{index}.log").read_text(errors="replace")

    def addresses(self, first: int) -> str:
        """Return the HTTP addresses of all nodes, beginning with this one."""
        return ",".join(f"{HOST}:{self.http_ports[(first + step) % self.size]}" for step in range(self.size))

    def switch_release(self, index: int) -> None:
        """Upgrade an old node, or roll a new node back."""
        is_new = not self.all[index].is_new
        self.processes[index].terminate()
        expect(f"the exit code of the {self.all[index]}", self.processes[index].wait(TIMEOUT_S), 0)
        self.binary = self.new if is_new else self.old
        self.processes[index] = self.start(index, self.stack)
        self.wait_until_ready()
        has_traces = is_new and "this build exports no traces" not in self.log(index)
        self.all[index] = Node(index, self.http_ports[index], is_new, has_traces)

    def restart(self) -> None:
        """Kill all nodes before any starts again, so that the state comes from the disks."""
        for process in self.processes:
            process.kill()
            process.wait()
        self.processes = [self.start(index, self.stack) for index in range(self.size)]
        self.wait_until_ready()

    def transfer(self, index: int) -> None:
        target = self.all[index]

        def is_master() -> bool:
            # The leader refuses a target that has not caught up.
            with suppress(RequestError):
                target.post("master/transfer", to=target.name)
            return target.get("status")["role"] in ("leader", "master")

        wait_until(f"the {target} is master", is_master)
        self.wait_until_ready()

    def wait_until_ready(self) -> None:
        def are_ready() -> bool:
            self.check_processes()
            with suppress(RequestError):
                return all(node.get("status")["ready"] for node in self.all)
            return False

        wait_until("all nodes are ready", are_ready)

    def statuses(self) -> list[Any]:
        return [self.all[index].get("status") for index in VOTERS]

    def version(self) -> int:
        """Return the cluster version that all voters have reached."""
        return min(int(status["version"] or 0) for status in self.statuses())

    def wait_for_version(self, version: int) -> None:
        wait_until(f"the cluster has version {version}", lambda: self.version() >= version)

    def check(self) -> None:
        """Check that the voters have the same state, that the others have no log, and that no node reports an error."""

        def hashes() -> set[str] | None:
            statuses = self.statuses()
            is_level = len({status["applied"] for status in statuses}) == 1
            return {status["state_hash"] for status in statuses} if is_level else None

        self.check_processes()
        expect("the number of different states", len(wait_until("the voters have applied the same entries", hashes)), 1)
        for index in MEMBERS:
            expect(f"the part of the {self.all[index]}", self.all[index].get("status")["part"], "member")
        for node in self.all:
            log = self.log(node.index)
            expect(f"the errors of {node.name}", re.findall(r"(?m)^.*(?:ERROR|panicked).*", log), [])

    def check_processes(self) -> None:
        expect("the exit codes of the nodes", [process.poll() for process in self.processes], [None] * self.size)


def version_of(binary: Path) -> int:
    """Return the cluster version that the manual gives for the release of this binary."""
    release = subprocess.check_output([binary, "--version"], text=True).split()[1]
    rows = re.findall(rf"(?m)^\| \d+ \| (\d+) \| {re.escape(release)} ", FORMATS.read_text())
    if not rows:
        raise SystemExit(f"release {release} is not in the table of formats in {FORMATS}")
    return int(rows[-1])


def newest_version() -> int:
    """Return the cluster version of these sources. Until their release, the binary has the number of the last one."""
    return max(map(int, re.findall(r"(?m)^\| \d+ \| (\d+) \| \d+\.", FORMATS.read_text())))
