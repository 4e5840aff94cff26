"""Runs the shop, and kills a child, a supervisor and the master. Each request must get its own result, once.

Usage: ``python check.py TENURE``, with the path of the binary. Needs Linux and gunicorn.
"""

from __future__ import annotations

import json
import os
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

ORDERS = 120


def main(binary: str, stack: ExitStack) -> None:
    def start(*command: str, **options: Any) -> subprocess.Popen[bytes]:
        process = stack.enter_context(subprocess.Popen(command, cwd=Path(__file__).parent, **options))
        stack.callback(process.terminate)
        return process

    for name in ("TENURE_NODES", "TENURE_TOKEN", "TENURE_CA"):
        os.environ.pop(name, None)
    os.environ["TENURE_CONTEXT"] = stack.enter_context(tempfile.TemporaryDirectory())
    cluster = first_document(start(binary, "dev", "-o", "json", stdout=subprocess.PIPE))
    import shop  # Its client finds the cluster that was just started.

    work = (sys.executable, "-m", "tenure", "worker", "shop.py", "--processes", "2", "--quiet")
    first, second = start(*work), start(*work)
    listener = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
    serve = ("--preload", "--workers", "2", "--threads", "4", "--log-level", "warning", "shop:application")
    start(sys.executable, "-m", "gunicorn", "--bind", f"fd://{listener.fileno()}", *serve, pass_fds=[listener.fileno()])
    shop.add_schedule()

    with ThreadPoolExecutor(8) as customers:
        answers = [customers.submit(ask, listener.getsockname()[1], order) for order in range(ORDERS)]
        master = next(node["pid"] for node in cluster["nodes"] if node["label"] == cluster["master_label"])
        victims: dict[str, Callable[[], int]] = {
            "a child": lambda: children_of(first.pid)[0],
            "a supervisor": lambda: second.pid,
            "the master": lambda: master,
        }
        for step, (name, pid) in enumerate(victims.items(), 1):
            answers[step * ORDERS // 5].result()
            os.kill(pid(), signal.SIGKILL)
            print(f"killed {name} after {sum(answer.done() for answer in answers)} answers", flush=True)
    for order, answer in enumerate(answers):
        assert shop.Receipt(**answer.result()) == shop.receipt(order), f"order {order} has a wrong result"
    assert shop.client.counter("receipts").value == ORDERS, "a result was recorded twice"
    end = time.monotonic() + 60
    while (report := shop.client.kv.get("report")) is None or int(report.text) != ORDERS:
        assert time.monotonic() < end, "the schedule has not reported all receipts"
        time.sleep(0.1)
    print(f"{ORDERS} requests, each with its own result, once")


def ask(port: int, order: int) -> Any:
    connection = HTTPConnection("127.0.0.1", port, timeout=120)
    try:
        connection.request("GET", f"/receipts?order={order}")
        return json.load(connection.getresponse())
    finally:
        connection.close()


def first_document(process: subprocess.Popen[bytes]) -> Any:
    """Return the JSON document that a process prints first, without waiting for the process to end."""
    text = b""
    for line in process.stdout or ():
        text += line
        if line.startswith(b"}"):
            break
    return json.loads(text)


def children_of(pid: int) -> list[int]:
    listed = subprocess.run(["pgrep", "--parent", str(pid)], capture_output=True, check=True)
    return [int(child) for child in listed.stdout.split()]


if __name__ == "__main__":
    with ExitStack() as started:
        main(os.path.abspath(sys.argv[1]), started)
