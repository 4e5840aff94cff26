"""One trial. It is the first process of its namespace, so the kernel ends all servers and workers together with it."""

import importlib
import json
import os
import socket
import subprocess
import sys
import traceback
from pathlib import Path

from checks import wait_until
from client import HOST


def serve(port: int, *command: str) -> None:
    """Start a server, and wait until it listens."""

    def accepts() -> bool:
        with socket.socket() as connection:
            return connection.connect_ex((HOST, port)) == 0

    subprocess.Popen(command)
    wait_until(f"port {port} is open", accepts)


def wait_for_success(*command: str) -> None:
    wait_until(f"`{command[0]}` succeeds", lambda: subprocess.call(command) == 0)


def run(name: str) -> None:
    subprocess.check_call(["ip", "link", "set", "lo", "up"])
    # Some tools announce the name of the machine, which must lead to loopback.
    socket.sethostname("localhost")
    tool, function = name.split(".")
    figures = getattr(importlib.import_module(f"with_{tool}"), function)()
    Path("figures.json").write_text(json.dumps({figure: round(value, 2) for figure, value in figures.items()}))


if __name__ == "__main__":
    if os.getpid() != 1:
        raise SystemExit("a trial needs its own namespaces; run `python3 tests/peers`")
    # An ordinary exit would wait for the threads of the tools.
    try:
        run(sys.argv[1])
    except Exception:  # noqa: BLE001
        traceback.print_exc()
        os._exit(1)
    os._exit(0)
