"""Compares the output of `tenure map` with the output of `xargs`, while the master and then a worker are killed."""

import hashlib
import itertools
import os
import subprocess
import time
from argparse import ArgumentParser, Namespace
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path

from client import HOST, TIMEOUT_S, Client, RequestError
from cluster import NODES, Tenure
from options import positive

CHUNK_BYTES = 65_536


class Workers(Tenure):
    slots = 4

    def __init__(self, binary: Path, profile: str = "lan") -> None:
        super().__init__(binary)
        self.profile = profile

    def arguments(self, index: int, data: Path) -> list[str]:
        return [*super().arguments(index, data), "--allow-exec", f"--slots={self.slots}", f"--profile={self.profile}"]

    def command(self, *words: str) -> list[str]:
        """Return a call of `tenure` that knows all nodes."""
        return [str(self.binary), "--node=" + ",".join(f"{HOST}:{port}" for port in self.http_ports), *words]

    def master_index(self) -> int:
        deadline = time.monotonic() + TIMEOUT_S
        while time.monotonic() < deadline:
            with suppress(RequestError):
                return self.http_ports.index(self.master().connection.port)
            time.sleep(0.05)
        raise SystemExit("the cluster has no master")

    def crash(self, index: int) -> None:
        """Kill a node, and start it again when the others work without it."""
        self.processes[index].kill()
        self.processes.pop(index).wait()
        self.wait_until_writable(Client(self.http_ports[(index + 1) % NODES]))
        self.processes.insert(index, self.start(index, self.stack))

    def crash_all(self) -> None:
        """Kill all nodes, and start them again."""
        for process in self.processes:
            process.kill()
            process.wait()
        self.processes = [self.start(index, self.stack) for index in range(self.size)]
        self.wait_until_writable(Client(self.http_ports[0]))


def add_options(parser: ArgumentParser) -> None:
    parser.add_argument("--files", type=positive, default=20_000, help="number of files for `sha256sum`")
    parser.add_argument("--folder", type=Path, default=Path("/usr"), help="folder with these files")
    parser.add_argument("--total-mib", type=positive, default=2048, help="size of all outputs of the second job")
    parser.add_argument("--output-kb", type=positive, default=250, help="size of each of them")
    parser.add_argument("--quota-mib", type=positive, help="another quota than the standard one")


def measure(options: Namespace) -> Iterator[dict[str, object]]:
    files = readable_files(options.folder, options.files)
    yield {"job": "sha256sum", **compare(options, files, ["sha256sum"])}
    size = options.output_kb * 1000
    numbers = [b"%d" % start for start in range(0, options.total_mib << 20, size)]
    yield {"job": "large outputs", **compare(options, numbers, ["sh", "-c", f'seq "$0" inf | head -c {size}'])}


def readable_files(folder: Path, count: int) -> list[bytes]:
    paths = (Path(parent, name) for parent, _, names in os.walk(folder.resolve()) for name in names)
    readable = (bytes(path) for path in paths if not path.is_symlink() and path.is_file() and os.access(path, os.R_OK))
    files = list(itertools.islice(readable, count))
    if len(files) < count:
        raise SystemExit(f"`{folder}` has only {len(files)} readable files")
    return files


def compare(options: Namespace, lines: list[bytes], command: list[str]) -> dict[str, object]:
    with Workers(options.binary) as cluster:
        source = cluster.folder / "lines"
        source.write_bytes(b"\0".join(lines))
        size, expected = run(["xargs", "-0", "-n1", *command], source, [])
        if options.quota_mib:
            run(cluster.command("quota", f"{options.quota_mib}MiB"), source, [])
        faults = [
            (size // 3, lambda: cluster.crash(cluster.master_index())),
            (size * 2 // 3, lambda: cluster.crash((cluster.master_index() + 1) % NODES)),
        ]
        began = time.monotonic()
        found = run(cluster.command("map", "-0", "--", *command), source, faults)
        if found != (size, expected):
            raise SystemExit(f"size and hash of the output are {found}, but {(size, expected)} with xargs")
        seconds = round(time.monotonic() - began, 1)
        return {"lines": len(lines), "equal_bytes": size, "seconds": seconds, "resident_mib": cluster.resident_mib()}


def run(command: list[str], source: Path, faults: list[tuple[int, Callable[[], None]]]) -> tuple[int, str]:
    """Return the size and the hash of a command's output. Each fault happens after so many bytes of it."""
    size, digest = 0, hashlib.sha256()
    environment = {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}
    with (
        source.open("rb") as stdin,
        subprocess.Popen(command, bufsize=0, stdin=stdin, stdout=subprocess.PIPE, env=environment) as process,
    ):
        assert process.stdout
        while chunk := process.stdout.read(CHUNK_BYTES):
            size += len(chunk)
            digest.update(chunk)
            while faults and size >= faults[0][0]:
                faults.pop(0)[1]()
    if process.returncode:
        raise SystemExit(f"`{' '.join(command)}` has exited with {process.returncode}")
    return size, digest.hexdigest()
