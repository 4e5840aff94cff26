"""Writes the data of three voters that are killed under load, so that their logs end at different entries.

Usage: python3 tests/data/write_tails.py BINARY ARCHIVE

The archive has the data directories `n1` to `n3`, and the writes that were acknowledged in `acknowledged.json`.

* `n1` was the leader. Only its log has the key `unacknowledged`.
* `n2` has every acknowledged write, but does not know that the last ones are committed.
* `n3` was frozen earlier, and lacks acknowledged writes.
"""

import json
import signal
import subprocess
import sys
import tempfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from http.client import HTTPException
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

from writer.node import MONTH_MS, free_address, until

#: The data keeps these addresses, and its readers dial them at first. No other test uses their hosts.
LINKS = [f"127.0.13.{number}:17400" for number in (1, 2, 3)]
#: Each client gets this many acknowledgements before `n3` is frozen, and as many after that.
WRITES = 20
MAX_WRITES = 1000


class Voter:
    """A running node. It runs in `/` with few variables, so that its data has no paths of this machine."""

    def __init__(self, binary: Path, folder: str, index: int, stack: ExitStack) -> None:
        self.http = free_address()
        line = (
            f"node --cluster test --data {folder}/n{index + 1} --label name=n{index + 1} --profile wan --slots 2 "
            f"--listen {LINKS[index]} --http {self.http} --join {','.join(LINKS)}"
        )
        self.process = stack.enter_context(subprocess.Popen([binary, *line.split()], cwd="/", env={}))
        stack.callback(self.process.kill)

    def call(self, method: str, path: str, body: object = None, timeout: float = 60) -> Any:
        data = None if body is None else json.dumps(body).encode()
        request = Request(f"http://{self.http}/v1/{path}", data, method=method)
        with urlopen(request, timeout=timeout) as response:
            return json.load(response)

    def kill(self) -> None:
        self.process.kill()
        self.process.wait()


def write(binary: str, archive: str) -> None:
    with tempfile.TemporaryDirectory() as folder:
        with ExitStack() as stack:
            voters = [Voter(Path(binary).resolve(), folder, index, stack) for index in range(3)]
            until(lambda: leads_upgraded_cluster(voters[0]))
            acknowledged = kill_under_load(*voters)
        Path(folder, "acknowledged.json").write_text(json.dumps(acknowledged))
        flags = ["--owner=0", "--group=0", "--numeric-owner", "--exclude=task-logs"]
        subprocess.run(
            ["tar", *flags, "-C", folder, "-czf", archive, "n1", "n2", "n3", "acknowledged.json"], check=True
        )


def leads_upgraded_cluster(voter: Voter) -> bool:
    """Return true if the voter leads, and the cluster has left its first version. A follower asks for the role."""
    with suppress(OSError):
        status = voter.call("GET", "status")
        if status["role"] == "leader":
            return status["ready"] and status["version"] > 1
        voter.call("POST", "master/transfer", {"to": "n1"})
    return False


def kill_under_load(leader: Voter, follower: Voter, frozen: Voter) -> dict[str, list[object]]:
    """Return the acknowledged writes of each client, in their order."""

    def put(number: int) -> object:
        leader.call("PUT", f"kv/keys/{number}", number)
        return f"keys/{number}"

    def increment(_: int) -> object:
        return leader.call("POST", "counters/visits", {"by": 1})["value"]

    def submit(number: int) -> object:
        return leader.call("POST", "tasks", {"kind": "tenure.echo", "payload": number, "keep_ms": MONTH_MS})["id"]

    clients = {"keys": put, "counts": increment, "tasks": submit}
    acknowledged: dict[str, list[object]] = {name: [] for name in clients}

    def repeat(name: str) -> None:
        with suppress(OSError, HTTPException):
            for number in range(MAX_WRITES):
                acknowledged[name].append(clients[name](number))

    def await_writes() -> None:
        goals = {name: len(writes) + WRITES for name, writes in acknowledged.items()}
        until(lambda: all(len(acknowledged[name]) >= goal for name, goal in goals.items()))

    with ThreadPoolExecutor(len(clients)) as pool:
        pool.map(repeat, clients)
        await_writes()
        frozen.process.send_signal(signal.SIGSTOP)
        await_writes()
        follower.kill()
        with suppress(OSError):
            leader.call("PUT", "kv/unacknowledged", 1, timeout=0.5)
        leader.kill()
        frozen.kill()
    return acknowledged


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    write(*sys.argv[1:])
