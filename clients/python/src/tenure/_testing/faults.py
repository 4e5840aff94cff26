"""The faults that a test can inject into the nodes of its cluster.

The process ``tenure dev`` runs the nodes. Each fault is sent to it as an *order*, a line of text such as ``kill n1``.

``Dev`` is the handle of that process, and the ``Timeline`` records each fault.
"""

from __future__ import annotations

import inspect
import time
from collections.abc import Callable, Iterable
from contextlib import suppress

from .._http import Transport
from ..errors import TenureError
from . import POLL, TIMEOUT, chaos
from .chaos import InjectedFault
from .dev import Dev
from .timeline import Timeline


class Faults:
    """Kills, freezes and partitions the nodes of a test cluster. Each method returns when its work is done.

    Nodes are numbered from zero. Node 0 is named ``n1``, and its address is ``cluster.nodes[0]``. If the cluster has a
    ``program``, one copy of that program runs beside each node, and a fault of a node also hits its copy.
    """

    def __init__(self, dev: Dev, http: Transport, timeline: Timeline) -> None:
        #: The situations that have occurred in the last :meth:`run`, such as ``"unknown-outcome"``.
        self.situations: list[str] = []
        self._dev = dev
        self._http = http
        self._timeline = timeline
        self._paused: set[int] = set()
        self._needs_recovery = False

    def master(self, *, among: Iterable[int] | None = None, timeout: float = TIMEOUT) -> int:
        """Wait until a running node is master, and return its number. Raises :class:`TimeoutError` after ``timeout``.

        A master that was just partitioned keeps its role until its lease expires. To wait for its successor, pass the
        other nodes as ``among``.
        """
        nodes = list(range(len(self._dev.addresses)) if among is None else among)
        names, deadline = self._names(nodes), time.monotonic() + timeout
        while (master := next(filter(self._is_master, nodes), None)) is None:
            if time.monotonic() > deadline:
                raise TimeoutError(f"none of the nodes {names} has become master within {timeout:g} s")
            time.sleep(POLL)
        return master

    def run(
        self,
        workload: Callable[[int], object],
        *,
        concurrency: int = 1,
        duration: float = 30.0,
        seed: int | None = None,
        faults: Iterable[str] = (),
    ) -> list[InjectedFault]:
        """Call ``workload`` with 0, 1, 2 and so on under a schedule of faults, and return the faults in their order.

        ``concurrency`` threads make the calls, so that work continues while some calls wait for the victim of a fault.
        The run ends with a report on stderr, and sets :attr:`situations`.

        The schedule lasts for at least ``duration`` seconds, and until each of the ``faults`` has occurred. By default,
        these are all faults of ``tenure dev --chaos``. The default seed is ``TENURE_SEED``, or else random.

        Errors are normal during a fault, so the workload should catch them and record its outcomes. An exception from
        the workload stops the cluster. Raises :class:`tenure.TenureError` if a copy of the program crashes, exits
        without a fault or fails to shut down, if the cluster does not recover, if it cannot have one of the ``faults``,
        or if the schedule has disturbed a proxy that no copy uses. Gives a :class:`RuntimeWarning` if a copy has exited
        with a failure during a fault, if a long fault has caused no failover, or if few situations have occurred.
        """
        if inspect.iscoroutinefunction(workload):
            raise TypeError("the workload must be an ordinary function; let it call asyncio.run()")
        if concurrency < 1:
            raise ValueError(f"`concurrency` is {concurrency}, but must be at least 1")
        names = [faults] if isinstance(faults, str) else faults
        injected, self.situations = chaos.run(self._dev, self._timeline, workload, concurrency, duration, seed, names)
        self._dev.give_warnings(stacklevel=2)
        return injected

    def kill(self, node: int) -> None:
        """Kill a node with SIGKILL. It stays down until :meth:`restart` or :meth:`recover`."""
        self._order_for("kill", node)

    def shutdown(self, node: int) -> None:
        """Stop a node gracefully with SIGTERM. It stays down until :meth:`restart` or :meth:`recover`."""
        self._order_for("shutdown", node)

    def restart(self, node: int) -> None:
        """Start a node again, with its addresses and its data. A node that is running is shut down first.

        If no other fault is left, this waits until all nodes are ready. Otherwise it waits until this node responds.
        """
        self._order_for("restart", node)

    def pause(self, node: int) -> None:
        """Freeze a node with SIGSTOP, until :meth:`resume` or :meth:`recover`."""
        self._order_for("pause", node)
        self._paused.add(node)

    def resume(self, node: int) -> None:
        """Let a paused node continue."""
        self._order_for("resume", node)

    def partition(self, *groups: Iterable[int]) -> None:
        """Interrupt the traffic between these groups of nodes until :meth:`heal`, as in ``partition([0], [1, 2])``.

        Earlier partitions remain. Nodes in no group keep their links, and clients and workers still reach all nodes.
        """
        if not all(isinstance(group, Iterable) for group in groups):
            raise TypeError("each group is a list of nodes, as in partition([0], [1, 2])")
        lists = [list(group) for group in groups]
        order = f"partition {' | '.join(map(self._names, lists))}"
        nodes = [node for group in lists for node in group]
        if len(lists) < 2 or not all(lists) or len(set(nodes)) < len(nodes):
            raise ValueError(f"a partition needs two or more groups of different nodes, but got {lists}")
        self._order(order)

    def heal(self) -> None:
        """End all partitions."""
        self._order("heal")

    def recover(self) -> None:
        """Heal partitions, resume paused nodes and restart stopped ones, and wait until all nodes are ready.

        Workers are not affected.
        """
        self._order("recover")
        self._paused.clear()
        self._needs_recovery = False

    def _end(self) -> None:
        """Recover, because clients and workers would wait for their timeouts when they leave a broken cluster."""
        if self._needs_recovery:
            self._needs_recovery = False
            with suppress(TenureError):
                self._dev.order("recover")

    def _is_master(self, node: int) -> bool:
        if node not in self._paused:
            with suppress(TenureError):
                reply = self._http.send("GET", "/v1/status", node=self._dev.addresses[node], timeout=1.0, once=True)
                status = reply.json()
                return bool(status["role"] == "leader" and status["master_is_fresh"])
        return False

    def _order_for(self, verb: str, node: int) -> None:
        self._order(f"{verb} {self._names([node])}")
        self._paused.discard(node)

    def _order(self, order: str) -> None:
        self._timeline.note(order)
        self._needs_recovery = True
        self._dev.order(order)

    def _names(self, nodes: list[int]) -> str:
        count = len(self._dev.addresses)
        for node in nodes:
            if not isinstance(node, int):
                hint = "n1 is number 0" if isinstance(node, str) else "a worker has its own methods, such as kill()"
                raise TypeError(f"{node!r} is not the number of a node; {hint}")
            if not 0 <= node < count:
                raise IndexError(f"there is no node {node}; with nodes={count}, the numbers are 0 to {count - 1}")
        return " ".join(f"n{node + 1}" for node in nodes)
