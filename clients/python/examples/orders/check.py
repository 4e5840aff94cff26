"""Checks the Django example `orders` from end to end.

It places orders while other tasks hang, during a deployment, and during restarts of the nodes. Each order's task must
run once. Then the database restarts and the master is killed, and each order must still get one invoice.

Usage: ``python check.py TENURE``, with the path of the binary. Needs Linux, pgrep, psycopg, and the server programs of
PostgreSQL, in PATH or where Debian has them.
"""

from __future__ import annotations

import glob
import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from itertools import takewhile
from pathlib import Path
from typing import Any

import django
import django.test
import psycopg
from django.core.management import call_command
from django.db import connection

import tenure.django

ORDERS = 1000
CONNECTIONS_MAX = 20


class Shop:
    """A cluster, workers with default flags, and the web side, which runs in this process."""

    def __init__(self, binary: str, folder: Path, stack: ExitStack) -> None:
        self.binary, self.folder, self.stack = binary, folder, stack
        self.dev = self.start(binary, "dev", "-o", "json", stdout=subprocess.PIPE)
        # `tenure dev` prints one JSON document and keeps running, so this reads up to the closing brace.
        self.nodes = json.loads(b"".join(takewhile(b"}\n".__ne__, self.dev.stdout)) + b"}")["nodes"]
        django.setup()
        call_command("migrate", run_syncdb=True, verbosity=0)
        self.browser, self.cluster = django.test.Client(SERVER_NAME="localhost"), tenure.django.client()
        self.handled = self.cluster.counter("invoices")
        self.ids: list[str] = []

    def start(self, *command: str | Path, **options: Any) -> subprocess.Popen[bytes]:
        process = self.stack.enter_context(subprocess.Popen(command, cwd=self.folder, **options))
        self.stack.callback(process.terminate)
        return process

    def deploy(self, release: str) -> subprocess.Popen[bytes]:
        """Start a worker with a copy of the project. The release ``old`` lacks the parameter ``currency``."""
        copy = shutil.copytree(Path(__file__).parent, self.folder / release)
        if release == "old":
            tasks = copy / "orders/tasks.py"
            tasks.write_text(re.sub(r", currency[^)]*", "", tasks.read_text()))
        command = [sys.executable, copy / "manage.py", "tenure_worker", "--quiet", "--name", release]
        return self.start(*command, env={**os.environ, "PGAPPNAME": "worker"})

    def place(self, count: int, query: str = "") -> None:
        for number in range(len(self.ids), len(self.ids) + count):
            self.ids.append(self.browser.put(f"/orders/{number}{query}").json()["result"])

    def hang(self) -> tenure.Task[Any]:
        """Start a task that outlasts its time limit."""
        task = self.cluster.submit("ask_supplier", priority=1)
        until(lambda: task.status()["attempts"], "the hanging task has not begun")
        return task

    def restart(self, label: str, by: signal.Signals) -> None:
        """End a node, and place orders while ``tenure dev`` starts it again."""
        search = ["pgrep", "--parent", str(self.dev.pid), "--full", f"name={label} "]
        pid = int(subprocess.check_output(search))
        os.kill(pid, by)
        self.place(50)
        until(lambda: not Path(f"/proc/{pid}").exists(), f"{label} has not ended")
        address = next(node["http"] for node in self.nodes if node["label"] == label)
        subprocess.check_output([self.binary, "status", "--exit-when-ready", "--node", address, "--timeout", "2m"])

    def finish(self, event: str) -> None:
        """Wait until all orders have been handled, and check that no result was counted twice."""
        until(lambda: self.handled.value >= len(self.ids), f"some orders were not handled after {event}")
        assert self.handled.value == len(self.ids), "a result was recorded twice"
        print(f"{len(self.ids)} invoices after {event}", flush=True)


def main(binary: str, stack: ExitStack) -> None:
    for name in [name for name in os.environ if name.startswith(("TENURE_", "PG"))]:
        del os.environ[name]
    os.environ["TENURE_CONTEXT"] = folder = stack.enter_context(tempfile.TemporaryDirectory())
    os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
    pg_ctl = stack.enter_context(postgresql())
    shop = Shop(binary, Path(folder), stack)
    with bounded_connections():
        routine(shop)
    accidents(shop, pg_ctl)
    verify(shop.ids)


def routine(shop: Shop) -> None:
    """Cause the events of a usual day. None of them may repeat a task."""
    old = shop.deploy("old")
    shop.place(200)
    hanging = [shop.hang()]
    with tasks_in_flight(shop.place):
        time.sleep(10)  # These tasks outlast the limit of the hanging one, and the time in which it should stop.
    shop.finish("a time limit")

    shop.place(20, "?currency=CHF")
    shop.place(80)
    until(lambda: shop.handled.value == len(shop.ids) - 20, "the old worker has not passed the newer orders")
    hanging.append(shop.hang())
    with tasks_in_flight(shop.place):
        old.terminate()
        shop.deploy("new")
    assert old.wait(120) == 0
    shop.finish("a deployment that adds a parameter")

    for node in shop.nodes:
        hanging.append(shop.hang())
        shop.place(100)
        shop.restart(node["label"], signal.SIGTERM)
    shop.place(ORDERS - len(shop.ids))
    shop.finish("a restart of each node")

    until(lambda: all(task.status()["state"] == "failed" for task in hanging), "a hanging task was not stopped")
    runs = Counter(map(int, (shop.folder / "runs.log").read_text().split()))
    wrong = {order: runs[order] for order in range(ORDERS) if runs[order] != 1}
    assert not wrong, f"the tasks of these orders did not run once: {wrong}"


def accidents(shop: Shop, pg_ctl: Callable[..., None]) -> None:
    """Cause faults after which a task may run again."""
    with tasks_in_flight(shop.place):
        pg_ctl("restart")
        connection.close()
    shop.finish("a restart of the database")

    with tasks_in_flight(shop.place):
        shop.restart(shop.cluster.status()["master_label"], signal.SIGKILL)
    shop.finish("the death of the master")


def verify(ids: list[str]) -> None:
    from orders.models import Invoice
    from orders.tasks import write_invoice

    results = [write_invoice.get_result(id) for id in ids]
    invoices = sorted(Invoice.objects.values_list("order", "number"))
    assert invoices == [(order, result.return_value) for order, result in enumerate(results)], "an invoice is wrong"
    assert {name for result in results for name in result.worker_ids} == {"old", "new"}
    assert Invoice.objects.filter(currency="CHF").count() == 20, "the new argument was lost"
    retried = sum(bool(result.errors) for result in results)
    assert retried, "the restart has hit no task"
    print(f"{len(invoices)} orders, each with one invoice; {retried} tasks were retried")


@contextmanager
def tasks_in_flight(place: Callable[[int], None]) -> Iterator[None]:
    """Place orders, and hold their tasks in the middle of a transaction until the end of the block."""
    with closing(psycopg.connect(dbname="orders")) as database:
        database.execute("lock table orders_invoice")
        place(50)
        until(lambda: database.execute("select 1 from pg_locks where not granted").fetchone(), "no task has begun")
        yield


@contextmanager
def bounded_connections() -> Iterator[None]:
    """Watch the number of the workers' connections to the database."""

    def counts() -> Iterator[int]:
        query = "select count(*) from pg_stat_activity where application_name = 'worker'"
        with psycopg.connect(dbname="orders", autocommit=True) as database:
            while not ended.wait(0.05):
                yield database.execute(query).fetchone()[0]

    ended = threading.Event()
    with ThreadPoolExecutor(1) as thread:
        peak = thread.submit(max, counts())
        try:
            yield
        finally:
            ended.set()
    print(f"the workers had at most {peak.result()} connections", flush=True)
    assert 0 < peak.result() <= CONNECTIONS_MAX


@contextmanager
def postgresql() -> Iterator[Callable[..., None]]:
    """Run a server that listens only on a socket in its temporary directory, and yield its ``pg_ctl``."""
    program = shutil.which("pg_ctl") or max(glob.glob("/usr/lib/postgresql/*/bin/pg_ctl"), default=None)
    assert program, "install the server of PostgreSQL"
    user = "nobody" if os.getuid() == 0 else None  # PostgreSQL does not run as root.

    def pg_ctl(*words: str) -> None:
        command = [program, "--silent", "--pgdata", f"{folder}/data", "--log", "log", *words]
        subprocess.run(command, cwd=folder, user=user, check=True)

    # That user may have no access to TMPDIR, and the path of a socket must be short.
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        if user:
            shutil.chown(folder, user)
        pg_ctl("init", "-o", "--username orders --auth trust --no-sync --no-locale --encoding UTF8")
        pg_ctl("start", "-o", f"-h '' -k {folder} -c fsync=off")
        try:
            os.environ.update(PGHOST=folder, PGUSER="orders")
            with psycopg.connect(dbname="postgres", autocommit=True) as database:
                database.execute("create database orders")
            yield pg_ctl
        finally:
            pg_ctl("stop", "--mode", "immediate")


def until(condition: Callable[[], object], failure: str) -> None:
    end = time.monotonic() + 180
    while not condition():
        assert time.monotonic() < end, failure
        time.sleep(0.1)


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # The database must stop, too.
    with ExitStack() as started:
        main(os.path.abspath(sys.argv[1]), started)
