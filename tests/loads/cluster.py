"""Clusters of processes on this machine."""

import os
import socket
import subprocess
import tempfile
import time
from abc import ABC, abstractmethod
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Self

from client import HOST, TIMEOUT_S, Client, RequestError

NODES = 3


class Cluster(ABC):
    """Servers that run, with their data in a temporary directory, while the `with` block lasts."""

    name: str
    size = NODES

    def __init__(self, binary: Path) -> None:
        self.binary = binary
        ports = free_ports(2 * self.size)
        self.peer_ports, self.http_ports = ports[: self.size], ports[self.size :]

    @abstractmethod
    def arguments(self, index: int, data: Path) -> list[str]:
        """Return the arguments of one server."""

    @abstractmethod
    def write(self, client: Client) -> None:
        """Write one small value."""

    @abstractmethod
    def epoch(self, client: Client) -> int:
        """Return the epoch, or Raft's term, that the client's server is in."""

    def __enter__(self) -> Self:
        with ExitStack() as stack:
            self.folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="tenure-load-")))
            self.processes = [self.start(index, stack) for index in range(self.size)]
            for port in self.http_ports:
                self.wait_until_writable(Client(port))
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self.stack.close()

    def start(self, index: int, stack: ExitStack) -> subprocess.Popen[bytes]:
        command = [str(self.binary), *self.arguments(index, self.folder / str(index))]
        return spawn(command, self.folder / f"{index}.log", stack)

    def wait_until_writable(self, client: Client) -> None:
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline and all(process.poll() is None for process in self.processes):
            with suppress(RequestError):
                return self.write(client)
            time.sleep(0.05)
        logs = [log.read_text(errors="replace") for log in sorted(self.folder.glob("*.log"))]
        raise SystemExit("\n".join([f"the cluster of `{self.binary}` has not started:", *logs]))

    def processor_seconds(self, *, with_children: bool = False) -> float:
        """Return the CPU time that all servers have used, optionally with their children that have ended."""
        ticks = 0
        for process in self.processes:
            after_name = Path(f"/proc/{process.pid}/stat").read_text().rpartition(")")[2].split()
            own, children = after_name[11:13], after_name[13:15]
            ticks += sum(map(int, own + children if with_children else own))
        return ticks / os.sysconf("SC_CLK_TCK")

    def resident_mib(self) -> list[int]:
        """Return the resident memory of each server."""
        pages = (int(Path(f"/proc/{process.pid}/statm").read_text().split()[1]) for process in self.processes)
        return [count * os.sysconf("SC_PAGE_SIZE") // 2**20 for count in pages]


class Tenure(Cluster):
    name = "tenure"

    def arguments(self, index: int, data: Path) -> list[str]:
        return [
            "node",
            "--cluster=load",
            f"--data={data}",
            f"--listen={HOST}:{self.peer_ports[index]}",
            f"--http={HOST}:{self.http_ports[index]}",
            "--join=" + ",".join(f"{HOST}:{port}" for port in self.peer_ports[:NODES]),
        ]

    def write(self, client: Client) -> None:
        client.put("/v1/kv/k", b"1")

    def epoch(self, client: Client) -> int:
        return int(client.get("/v1/status")["epoch"])

    def master(self) -> Client:
        """Return a new connection to the master."""
        for client in map(Client, self.http_ports):
            if client.get("/v1/status")["role"] in ("leader", "master"):
                return client
        raise RequestError("the cluster has no master")


class Etcd(Cluster):
    """etcd with its default timers, for comparison."""

    name = "etcd"

    def arguments(self, index: int, data: Path) -> list[str]:
        peers = [f"http://{HOST}:{port}" for port in self.peer_ports]
        clients = f"http://{HOST}:{self.http_ports[index]}"
        return [
            f"--name=n{index}",
            f"--data-dir={data}",
            f"--listen-peer-urls={peers[index]}",
            f"--initial-advertise-peer-urls={peers[index]}",
            f"--listen-client-urls={clients}",
            f"--advertise-client-urls={clients}",
            "--initial-cluster=" + ",".join(f"n{number}={peer}" for number, peer in enumerate(peers)),
        ]

    def write(self, client: Client) -> None:
        # `k` and `1` in Base64.
        client.post("/v3/kv/put", {"key": "aw==", "value": "MQ=="})

    def epoch(self, client: Client) -> int:
        return int(client.post("/v3/maintenance/status", {})["raftTerm"])


def spawn(command: list[str], log: Path, stack: ExitStack) -> subprocess.Popen[bytes]:
    """Start a process that appends its output to the log, and is killed when the stack closes."""
    with log.open("ab") as output:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=output, env=environment())
    stack.callback(process.wait)
    stack.callback(process.kill)
    return process


def environment() -> dict[str, str]:
    """Return the variables of this process, without those that would change the settings of a server or client."""
    settings = ("TENURE_", "ETCD_", "OTEL_", "CUDA_")
    return {name: value for name, value in os.environ.items() if not name.startswith(settings)}


def free_ports(count: int) -> list[int]:
    with ExitStack() as stack:
        return [stack.enter_context(socket.create_server((HOST, 0))).getsockname()[1] for _ in range(count)]
