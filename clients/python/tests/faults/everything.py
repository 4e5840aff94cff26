"""A service that can meet every situation of a chaos test, and notes what it has met in keys under ``met/``.

With the argument ``serve``, this file is the service. With any other, it runs two schedules against it, which takes
five minutes: ``clients/python/test faults/everything.py``. The service takes 20 orders per second however slow its
nodes are, so nothing else may run on the machine.
"""

from __future__ import annotations

import os
import socket
import socketserver
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import tenure
from tenure import testing

sys.path.append(str(Path(__file__).parents[1]))
from waiting import until


def note(experience: str) -> None:
    while True:
        with suppress(tenure.Unavailable), tenure.Client() as client:
            client.kv.put(f"met/{experience}", "")
            return


def connect(address: str, timeout: float) -> socket.socket:
    host, port = address.split(":")
    return socket.create_connection((host, int(port)), timeout)


@tenure.task
def ship(order: int) -> None:
    time.sleep(0.5)


def lead(client: tenure.Client) -> None:
    has_led = False
    while True:
        with suppress(tenure.TenureError), client.election("boss").campaign("mine") as leadership:
            if has_led:
                note("led-again")
            has_led = True
            while leadership.valid_for:
                time.sleep(0.05)


def watch(client: tenure.Client) -> None:
    while True:
        with suppress(tenure.Unavailable):
            for event in client.kv.watch("orders/", markers=True):
                if isinstance(event, tenure.Resync):
                    note("resynced")


def serve() -> None:
    client = tenure.Client()

    class Order(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            if not (number := self.rfile.readline().decode().strip()):
                return
            try:
                connect(os.environ["DATABASE"], 10).close()
                client.kv.put(f"orders/{number}", "paid")
                client.submit(ship.with_args(int(number)))
            except ConnectionRefusedError:
                note("refused")
            except tenure.TenureError as error:
                if error.maybe_applied:
                    with suppress(tenure.TenureError), tenure.Client(timeout=30) as patient:
                        if patient.kv.get(f"orders/{number}"):
                            note("failed-and-applied")
            except OSError:
                pass

    for work in (lambda: lead(client), lambda: watch(client), tenure.Worker([ship], slots=8).run):
        threading.Thread(target=work, daemon=True).start()
    socketserver.ThreadingTCPServer.allow_reuse_address = True
    socketserver.ThreadingTCPServer(("127.0.0.1", int(os.environ["PORT"])), Order).serve_forever()


@contextmanager
def running() -> Iterator[testing.Cluster]:
    with socketserver.TCPServer(("127.0.0.1", 0), socketserver.BaseRequestHandler) as database:
        threading.Thread(target=database.serve_forever, daemon=True).start()
        program, proxies = [sys.executable, __file__, "serve"], {"DATABASE": f"127.0.0.1:{database.server_address[1]}"}
        try:
            with testing.cluster(nodes=3, program=program, ports=["PORT"], proxies=proxies) as cluster:
                yield cluster
        finally:
            database.shutdown()


def workload(cluster: testing.Cluster) -> Callable[[int], None]:
    def order(number: int) -> None:
        time.sleep(0.2)
        with suppress(OSError), connect(cluster.address(number % 3, "PORT"), 0.3) as connection:
            connection.sendall(b"%d\n" % number)
            connection.recv(1)

    return order


def experiences(cluster: testing.Cluster) -> set[str]:
    names = ["led-again", "resynced", "refused", "failed-and-applied"]
    return {name for name in names if cluster.kv.get(f"met/{name}")}


def check_first_pauses() -> None:
    """The first pauses take the leadership round, and cost leases and changes."""
    with running() as cluster:
        until(cluster.election("boss").leader)
        faults = cluster.faults.run(workload(cluster), concurrency=4, duration=0, faults=["pause"])
        assert {node for fault in faults for node in fault.nodes} == {0, 1, 2}
        assert cluster.faults.situations == ["paused-holder", "returning-leader", "lost-lease", "watch-gap"]
        until(lambda: {"resynced", "led-again"} <= experiences(cluster))


def check_default_run() -> None:
    with running() as cluster:
        began = time.monotonic()
        cluster.faults.run(workload(cluster), concurrency=4)
        print(f"the run has taken {time.monotonic() - began:.0f} s")
        assert len(cluster.faults.situations) == 7, cluster.faults.situations
        assert len(experiences(cluster)) == 4, experiences(cluster)


if __name__ == "__main__":
    if sys.argv[1:] == ["serve"]:
        serve()
    else:
        check_first_pauses()
        check_default_run()
