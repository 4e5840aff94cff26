"""Three servers that answer ZooKeeper's protocol on loopback: Tenure nodes, or ZooKeeper itself as the reference."""

from __future__ import annotations

import contextlib
import socket
import subprocess
import tempfile
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple, TypeVar

from processes import HOST, environment, reserve_address, reserve_port

# The longest wait for any condition, in seconds. Only a failing test waits that long.
PATIENCE = 60.0
# A ZooKeeper server that is starting may accept a connection and never close it, so a probe is given up and repeated.
PROBE_PATIENCE = 2.0
# Debian's zookeeper.jar does not name the parts of Netty that TLS needs.
JARS = ["zookeeper", "netty-codec", "netty-resolver", "netty-transport-native-unix-common"]
CLASS_PATH = ":".join(f"/usr/share/java/{name}.jar" for name in JARS)
SMALL_JVM = ["-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData"]

T = TypeVar("T")


def wait_until(condition: Callable[[], T | None], what: str) -> T:
    """Wait until the condition returns a true value, and return that value."""
    deadline = time.monotonic() + PATIENCE
    while not (value := condition()):
        if time.monotonic() > deadline:
            raise AssertionError(f"waited {PATIENCE:.0f} s for {what}")
        time.sleep(0.02)
    return value


@dataclass(eq=False)
class Server:
    """One server process, which can be killed and restarted with the same data and ports."""

    command: list[str]
    port: int
    log: Path
    http: str | None = None
    process: subprocess.Popen[bytes] | None = None

    @property
    def address(self) -> str:
        return f"{HOST}:{self.port}"

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment()
            )

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            self.process = None

    def ask(self, word: str, patience: float = PATIENCE) -> str:
        """Send a four-letter word, and return the text up to the end of the connection."""
        with socket.create_connection((HOST, self.port), patience) as connection, connection.makefile("rb") as reply:
            connection.sendall(word.encode())
            return reply.read().decode()

    def mode(self) -> str | None:
        """Return the mode that `srvr` shows, or None if the server does not serve clients."""
        if not self.process:
            return None
        if (status := self.process.poll()) is not None:
            raise AssertionError(f"the server at {self.address} exited with status {status}")
        try:
            lines = self.ask("srvr", PROBE_PATIENCE).splitlines()
        except (ConnectionError, TimeoutError):
            return None
        return next((line.removeprefix("Mode: ") for line in lines if line.startswith("Mode: ")), None)


class Additions(NamedTuple):
    """Further settings of the servers."""

    #: Flags of `tenure node`.
    flags: Sequence[str] = ()
    #: Lines of zoo.cfg.
    lines: Sequence[str] = ()
    #: Options of ZooKeeper's JVM.
    options: Sequence[str] = ()


NO_ADDITIONS = Additions()


class Cluster(contextlib.ExitStack):
    """Tenure nodes, or ZooKeeper servers if there is no binary. They end with the `with` block."""

    def __init__(self, binary: str | None, size: int = 3, additions: Additions = NO_ADDITIONS) -> None:
        super().__init__()
        self.binary, self.additions = binary, additions
        self.numbers = range(1, size + 1)
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="tenure-zookeeper-")))
        self.servers = self._nodes(binary) if binary else self._ensemble()
        for server in self.servers:
            self.callback(server.kill)

    def heal(self) -> None:
        """Start the servers that do not run, and wait until all serve clients."""
        for server in self.servers:
            if not server.process:
                server.start()
        self.master()

    def master(self) -> Server:
        """Wait until one server leads and all other running servers follow, and return the leading one."""

        def settled() -> Server | None:
            running = [server for server in self.servers if server.process]
            modes = [server.mode() for server in running]
            if modes == ["standalone"]:
                return running[0]
            if modes.count("leader") == 1 and modes.count("follower") + modes.count("observer") == len(modes) - 1:
                return running[modes.index("leader")]
            return None

        return wait_until(settled, "one leader with followers")

    def starting_with(self, first: Server) -> list[Server]:
        return [first, *(server for server in self.servers if server is not first)]

    def _nodes(self, binary: str) -> list[Server]:
        peers = [reserve_address(self) for _ in self.numbers]
        servers = []
        for number, listen in enumerate(peers, 1):
            name, port, http = f"n{number}", reserve_port(self), reserve_address(self)
            command = [binary, "node", "--cluster", "test", "--data", str(self.folder / name), "--listen", listen]
            command += ["--http", http, "--join", ",".join(peers), "--label", f"name={name}"]
            command += ["--zookeeper", f"{HOST}:{port}", *self.additions.flags]
            servers.append(Server(command, port, self.folder / f"{name}.log", http))
        return servers

    def _ensemble(self) -> list[Server]:
        shared = [f"server.{number}={reserve_address(self)}:{reserve_port(self)}" for number in self.numbers]
        shared += ["tickTime=2000", "initLimit=5", "syncLimit=5", "maxClientCnxns=0", f"clientPortAddress={HOST}"]
        shared += ["admin.enableServer=false", "4lw.commands.whitelist=*", *self.additions.lines]
        java = ["java", *SMALL_JVM, "-Dzookeeper.extendedTypesEnabled=true", "-Dznode.container.checkIntervalMs=1000"]
        java += [*self.additions.options, "-cp", f"{CLASS_PATH}:/usr/share/java/slf4j-simple.jar"]
        servers = []
        for number in self.numbers:
            data, port = self.folder / f"n{number}", reserve_port(self)
            data.mkdir()
            (data / "myid").write_text(str(number))
            (data / "zoo.cfg").write_text("\n".join([*shared, f"dataDir={data}", f"clientPort={port}"]))
            command = [*java, "org.apache.zookeeper.server.quorum.QuorumPeerMain", str(data / "zoo.cfg")]
            servers.append(Server(command, port, self.folder / f"n{number}.log"))
        return servers
