"""The processes and ports that the tests `page`, `proxy` and `zookeeper` start their servers with."""

from __future__ import annotations

import contextlib
import os
import socket
import subprocess
from collections.abc import Iterator
from typing import Any

HOST = "127.0.0.1"
# The longest wait of `page` and `proxy` for any condition, in seconds.
PATIENCE = 20.0


@contextlib.contextmanager
def running(command: list[str], **options: Any) -> Iterator[subprocess.Popen[Any]]:
    """Run a command until the end of the block, and then ask it to end."""
    process = subprocess.Popen(command, **options)
    try:
        yield process
    finally:
        process.terminate()
        try:
            process.wait(15)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def environment() -> dict[str, str]:
    """Return the environment of this process without the variables that configure Tenure."""
    return {name: value for name, value in os.environ.items() if not name.startswith("TENURE_")}


def reserve_port(stack: contextlib.ExitStack) -> int:
    """Return a port on loopback that is free for TCP and UDP, and reserve it until the stack closes.

    A bound socket that does not listen keeps the kernel from giving the port to another process, also while the server
    is dead. The server can still listen there, because both sockets have SO_REUSEADDR.
    """
    while True:
        reservation = stack.enter_context(socket.socket())
        reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        reservation.bind((HOST, 0))
        with socket.socket(type=socket.SOCK_DGRAM) as gossip, contextlib.suppress(OSError):
            gossip.bind(reservation.getsockname())
            return int(reservation.getsockname()[1])


def reserve_address(stack: contextlib.ExitStack) -> str:
    """Reserve a port until the stack closes, and return it as `HOST:PORT`."""
    return f"{HOST}:{reserve_port(stack)}"
