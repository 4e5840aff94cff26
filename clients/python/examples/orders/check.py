"""Places orders while the database restarts, the worker is deployed anew and the master is killed.

Each order must get one invoice. Usage: ``python check.py TENURE``, with the path of the binary. Needs Linux, psycopg,
and the server programs of PostgreSQL, in PATH or where Debian has them.
"""

from __future__ import annotations

import glob
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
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


def main(binary: str, stack: ExitStack) -> None:
    def start(*command: str, **options: Any) -> subprocess.Popen[bytes]:
        process = stack.enter_context(subprocess.Popen(command, cwd=Path(__file__).parent, **options))
        stack.callback(process.terminate)
        return process

    def deploy(name: str) -> subprocess.Popen[bytes]:
        return start(sys.executable, "manage.py", "tenure_worker", "--quiet", "--name", name)

    def place(count: int) -> None:
        for number in range(len(ids), len(ids) + count):
            ids.append(browser.put(f"/orders/{number}").json()["result"])

    for name in [name for name in os.environ if name.startswith(("TENURE_", "PG"))]:
        del os.environ[name]
    os.environ["TENURE_CONTEXT"] = stack.enter_context(tempfile.TemporaryDirectory())
    os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
    pg_ctl = stack.enter_context(postgresql())
    dev = start(binary, "dev", "-o", "json", stdout=subprocess.PIPE)
    nodes = json.loads(b"".join(takewhile(b"}\n".__ne__, dev.stdout)) + b"}")["nodes"]
    django.setup()
    call_command("migrate", run_syncdb=True, verbosity=0)
    browser, cluster, ids = django.test.Client(SERVER_NAME="localhost"), tenure.django.client(), []
    handled, old = cluster.counter("invoices"), deploy("old")

    place(200)
    with tasks_in_flight(place):
        pg_ctl("restart")
        connection.close()
    print(f"restarted the database after {handled.value} invoices", flush=True)
    until(lambda: handled.value == len(ids), "the worker has not connected again")

    place(200)
    with tasks_in_flight(place):
        old.terminate()
        deploy("new")
    assert old.wait(120) == 0
    print(f"deployed the worker anew after {handled.value} invoices", flush=True)

    place(200)
    with tasks_in_flight(place):
        master = cluster.status()["master_label"]
        os.kill(next(node["pid"] for node in nodes if node["label"] == master), signal.SIGKILL)
    print(f"killed the master after {len(ids)} orders", flush=True)

    place(ORDERS - len(ids))
    until(lambda: handled.value >= ORDERS, "some orders were not handled")
    verify(ids)
    assert handled.value == ORDERS, "a result was recorded twice"


def verify(ids: list[str]) -> None:
    from orders.models import Invoice
    from orders.tasks import write_invoice

    results = [write_invoice.get_result(id) for id in ids]
    invoices = sorted(Invoice.objects.values_list("order", "number"))
    assert invoices == [(order, result.return_value) for order, result in enumerate(results)], "an invoice is wrong"
    assert {name for result in results for name in result.worker_ids} == {"old", "new"}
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
def postgresql() -> Iterator[Callable[..., None]]:
    """Run a server that listens only on a socket in its temporary folder, and yield its ``pg_ctl``."""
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
