"""The addresses of host names, which a client keeps so that it survives an outage of its name server.

Each new connection looks its name up again, because the node may have moved. If that lookup fails or is slow, the
connection uses the result of the last successful one. The ``tenure`` command follows the same rules.
"""

from __future__ import annotations

import ipaddress
import socket
import threading
import time
from collections.abc import Iterable, Sequence
from contextlib import suppress
from typing import Any


class HostNames:
    """The host names of one client in one process. Threads can share it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        #: The result of the last successful lookup of each host and port.
        self._found: dict[tuple[str, int], Sequence[Any]] = {}
        #: The thread of the latest background lookup of each host and port, and the time at which it began.
        self._lookups: dict[tuple[str, int], tuple[threading.Thread, float]] = {}

    def prepare(self, nodes: Iterable[str]) -> None:
        """Look up the names of these nodes in the background, so that a later failover needs no name server."""
        for node in nodes:
            host, _, port = node.rpartition("://")[2].rpartition(":")
            if not node.startswith("unix:") and port.isdecimal() and _is_name(host.strip("[]")):
                address = (host, int(port))
                if address not in self._found:
                    self._refresh(address, 0.0)

    def connect(self, address: tuple[str, int], timeout: float, *_: object) -> socket.socket:
        """Open a connection, as :func:`socket.create_connection` does."""
        if not _is_name(address[0]):
            return socket.create_connection(address, timeout)
        if address in self._found:
            self._refresh(address, REFRESH_WAIT)
        else:
            self._look_up(address)
        *others, last = self._found[address]
        for found in others:
            with suppress(OSError):
                return _connect(found, timeout)
        return _connect(last, timeout)

    def _refresh(self, address: tuple[str, int], wait: float) -> None:
        """Begin a lookup unless one is in progress, and wait until it has ended or is ``wait`` seconds old."""

        def look_up() -> None:
            with suppress(OSError, UnicodeError):
                self._look_up(address)

        with self._lock:
            thread, began = self._lookups.get(address, (None, 0.0))
            if thread is None or not thread.is_alive():
                thread, began = threading.Thread(target=look_up, name="tenure-lookup", daemon=True), time.monotonic()
                try:
                    thread.start()
                except RuntimeError:  # The interpreter is shutting down.
                    return
                self._lookups[address] = (thread, began)
        thread.join(max(0.0, began + wait - time.monotonic()))

    def _look_up(self, address: tuple[str, int]) -> None:
        if not (found := socket.getaddrinfo(*address, type=socket.SOCK_STREAM)):
            raise OSError("the host name has no address")
        self._found[address] = found


def _connect(found: Any, timeout: float) -> socket.socket:
    """Connect to one result of :func:`socket.getaddrinfo`."""
    family, kind, protocol, _, address = found
    connection = socket.socket(family, kind, protocol)
    try:
        connection.settimeout(timeout)
        connection.connect(address)
    except BaseException:
        connection.close()
        raise
    return connection


def _is_name(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return True
    return False


#: Time in seconds from the start of a lookup after which a connection uses the earlier addresses.
REFRESH_WAIT = 0.25
