"""A cluster with Python workers, for the loads of tasks with steps. The modules of the workers are in `handlers`."""

import itertools
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from pathlib import Path
from typing import Any, Self

from checks import wait_until
from client import HOST, TIMEOUT_S, Client, RefusalError, RequestError
from cluster import spawn
from map_job import Workers

ROOT = Path(__file__).resolve().parents[2]
MODULE_FOLDERS = ("clients/python/src", "examples/order", "tests/loads/handlers")
# The first cluster version with all kinds of steps.
VERSION = 9


class Workflows(Workers):
    """Three nodes, and the journal in which handlers note their work."""

    def __enter__(self) -> Self:
        super().__enter__()
        self.journal, self.ledger = self.folder / "journal", self.folder / "ledger"
        self.workers_log = self.folder / "workers.log"
        for file in (self.journal, self.ledger, self.workers_log):
            file.touch()
        return self

    def __exit__(self, *error: object) -> None:
        if error[0] is not None:
            print(self.workers_log.read_text(errors="replace")[-4000:], file=sys.stderr)
        super().__exit__(*error)

    def start_worker(self, *arguments: str, ports: Sequence[int] = ()) -> subprocess.Popen[bytes]:
        """Start `python -m tenure worker` when the cluster can store steps. `ports` replace the nodes' ports."""
        wait_until(f"the cluster has version {VERSION}", lambda: (self.get("status")["version"] or 0) >= VERSION)
        variables = {
            "PYTHONPATH": os.pathsep.join(str(ROOT / folder) for folder in MODULE_FOLDERS),
            "PYTHONDONTWRITEBYTECODE": 1,
            "TENURE_NODES": ",".join(f"{HOST}:{port}" for port in ports or self.http_ports),
            "TENURE_CONTEXT": self.folder,
            "LOAD_JOURNAL": self.journal,
            "PAYMENTS_LEDGER": self.ledger,
        }
        settings = [f"{name}={value}" for name, value in variables.items()]
        command = ["env", *settings, sys.executable, "-m", "tenure", "worker", "--quiet", *arguments]
        return spawn(command, self.workers_log, self.stack)

    def wait_for_kind(self, kind: str) -> None:
        """Wait until the first worker for a kind has registered, so that its start is in no figure."""
        wait_until(f"a worker runs `{kind}`", lambda: any(row["kind"] == kind for row in self.get("kinds")["kinds"]))

    def notes(self) -> list[list[str]]:
        """Return the words of each complete line of the journal."""
        return [line.split("\t") for line in self.journal.read_text().split("\n")[:-1]]

    def submit(self, kind: str, payload: object, once_key: str, **options: object) -> str:
        task = {"kind": kind, "payload": payload, "once_key": once_key, "queue": True, **options}
        return str(self.post("tasks", task)["id"])

    def tasks(self, kind: str) -> Iterator[Any]:
        after = "t0"
        while after:
            page = self.get(f"tasks?kind={kind}&limit=1000&after={after}")
            yield from page["tasks"]
            after = page.get("next")

    def counter(self, name: str) -> int:
        return int(self.get(f"counters/{name}")["value"])

    def get(self, path: str) -> Any:
        return self.ask(lambda client: client.get(f"/v1/{path}"))

    def post(self, path: str, body: object) -> Any:
        return self.ask(lambda client: client.post(f"/v1/{path}", body))

    def ask(self, send: Callable[[Client], Any]) -> Any:
        """Send a request that can be repeated to one node after the other, until one of them decides it."""
        deadline, ports = time.monotonic() + TIMEOUT_S, itertools.cycle(self.http_ports)
        while True:
            client = Client(next(ports))
            try:
                with closing(client.connection):
                    return send(client)
            except RequestError as error:
                if isinstance(error, RefusalError) or time.monotonic() > deadline:
                    raise
            time.sleep(0.05)


def drain(worker: subprocess.Popen[bytes]) -> None:
    """End a worker after its running attempts."""
    worker.terminate()
    worker.wait(TIMEOUT_S)
