"""A worker's connection to the node at which it is registered.

If that node fails, the worker *moves*: it resumes the same registration at another node, and keeps its attempts.

A *poll* is the request with which the worker fetches attempts. An attempt that waits for other tasks *lends* its slot,
so that the worker can run another attempt meanwhile.

``ask`` sends one request to the current node. ``send_until_delivered`` repeats such a request across moves. ``move``
performs a move; the caller decides when one is needed. Among the options of the transport, ``repeatable`` says that a
request is safe to send twice, and ``once`` turns its retries off.
"""

from __future__ import annotations

import random
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any

from .._base.clock import now
from .._http import Transport
from .._http.find import Place
from .._http.hedging import hedged
from ..errors import NotFound, TenureError, Unavailable


class Moved(Exception):
    """The worker has left the node for which a request was meant."""


class Link:
    """A worker's registration, and the requests to the node that currently has it. Threads can share it."""

    def __init__(self, http: Transport, description: dict[str, Any]) -> None:
        #: The transport. From the registration on, it is pinned to the cluster.
        self.http = http
        self._description = description
        # Workers spread over the nodes. If a response is lost, the unused registration simply expires.
        first = random.SystemRandom().randrange(len(http.place.nodes))
        reply = http.send("POST", "/v1/workers", description, repeatable=True, first=first, brief=True)
        self.http = http.pinned()
        self.http.prepare_failover()
        #: The time at which the registration request was sent. The first lease counts from then.
        self.registered_at = reply.sent_at
        registered = reply.json()
        #: The public id of the worker, which the histories of its tasks show.
        self._id: str = registered["id"]
        self._worker: str = registered["worker"]
        self.ttl: float = registered["ttl_ms"] / 1000
        #: The address of the current node.
        self.node = reply.node
        #: True until the end of the registration.
        self.can_move = True
        #: The number of moves that have been tried. The response to a poll counts only if this number has not changed
        #: since the poll was sent.
        self.moves = 0
        #: Cleared from the beginning of a move until a move has succeeded.
        self.is_settled = threading.Event()
        self.is_settled.set()
        #: The value of ``moves`` when a failing request last called for a move, and the reason for the log.
        self._move_request: tuple[int, str] | None = None

    @property
    def reason_to_move(self) -> str | None:
        """The reason why the worker should leave its node although heartbeats succeed, if there is one."""
        request = self._move_request
        return request[1] if request and request[0] == self.moves else None

    def call_for_move(self, moves: int, why: str) -> None:
        """Ask for a move after the next heartbeat, unless the worker has moved since it counted ``moves``."""
        if moves == self.moves:
            self._move_request = (moves, why)

    def place(self) -> Place:
        """Return the cluster, with the current node first."""
        place = self.http.place
        return replace(place, nodes=(self.node, *(node for node in place.nodes if node != self.node)))

    def is_pending(self, task: str) -> bool:
        """Return true if the current node says that a task waits for an attempt."""
        return self.read_task(task).get("state") == "pending"

    def waits_for_slot(self, task: str) -> bool:
        """Return true if the current node says that a task is assigned to this worker, or lacks only a slot here."""
        view = self.read_task(task)
        if view.get("state") == "assigned":
            workers = [event.get("worker") for event in view.get("history") or () if event.get("event") == "assigned"]
            # The last assignment in the history names the worker that has the task.
            return workers[-1:] == [self._id]
        if view.get("state") != "pending" or view["kind"] not in self._description["kinds"]:
            return False
        reasons = self.read_task(task, "/explain").get("reasons", ())
        return all(reason["code"] in ("no-slot", "soon") for reason in reasons)

    def read_task(self, task: str, part: str = "") -> dict[str, Any]:
        """Return the fields of a task, or an empty dictionary if the request fails."""
        try:
            response = self.http.send("GET", f"/v1/tasks/{task}{part}", node=self.node, timeout=self.ttl / 4, once=True)
            return dict(response.json())
        except TenureError:
            return {}

    def ask(self, verb: str, body: dict[str, Any], **options: Any) -> Any:
        """Send a request to the current node. ``verb`` is the last part of its path, such as ``heartbeat``."""
        path = f"/v1/workers/{self._worker}/{verb}"
        return self.http.send("POST", path, body, repeatable=True, node=self.node, **options).json()

    def ask_or_move(self, verb: str, body: dict[str, Any], **options: Any) -> Any:
        """Send a request like :meth:`ask`, and call for a move if the node does not respond.

        Heartbeats do not notice every fault of the path to the node, for example the loss of large packets.
        """
        node, moves = self.node, self.moves
        try:
            return self.ask(verb, body, **options)
        except Unavailable as error:
            if error.code == "unreachable" and node == self.node:
                self.call_for_move(moves, f"`{verb}` fails although heartbeats reach the node: {error.message}")
            raise

    def send_until_delivered(
        self,
        verb: str,
        body: dict[str, Any],
        timeout: float | None = None,
        outage: float = 0.0,
        moves: int | None = None,
    ) -> Any:
        """Send a request that must arrive. It follows a move, and is repeated a few times if a proxy refuses it.

        While the registration lasts, it retries for ``outage`` seconds beyond its timeout. With ``moves``, it raises
        :class:`Moved` instead of following the worker once the number of moves has changed.
        """
        end = now() + (self.http.timeout if timeout is None else timeout)
        proxy_pauses = list(PROXY_PAUSES)
        is_tied_to_node = moves is not None and self.can_move
        while True:
            if is_tied_to_node and self.moves != moves:
                raise Moved
            time_left = max(0.1, end + (outage if self.can_move else 0.0) - now())
            try:
                # Tries are short if the worker can move, so that the next try can go to its new node.
                limit = min(time_left, max(1.0, self.ttl / 2)) if self.can_move else time_left
                return self.ask_or_move(verb, body, timeout=limit, once=is_tied_to_node)
            except TenureError as error:
                is_moving = self.can_move and isinstance(error, (NotFound, Unavailable))
                if is_moving and now() < end + outage:
                    time.sleep(0.1)
                elif error.code == "internal" and proxy_pauses:
                    time.sleep(proxy_pauses.pop(0))
                else:
                    raise

    def move(self, begin: Callable[[], dict[str, Any]], search_end: float, end: float) -> float | None:
        """Move the registration to another node. Tries each node once, and the current one last.

        Until the time ``search_end``, it probes for a node that reaches the master. The request to that node may then
        take until ``end``. Giving up earlier would not help: a move needs a commit, and so would the next try.

        ``begin`` is called before each try. It increments ``moves``, and returns the fields that list the worker's
        attempts. Returns the time at which the successful request was sent, or ``None`` if no try has succeeded.
        Raises an error if the registration has ended, or if a refusal of the token is final.
        """
        refusals = 0
        for node in self._nodes_with_master(search_end):
            sent_at = now()
            body = {**self._description, "resume": {"worker": self._worker, **begin()}}
            try:
                timeout = min(self.ttl, end - sent_at)
                # Without this header, the node would give up before the timeout, by up to a quarter of it.
                headers = {"X-Timeout-Ms": str(max(1, int(timeout * 1000)))}
                # No retry, because it would repeat the same number of moves.
                self.http.send("POST", "/v1/workers", body, node=node, timeout=timeout, headers=headers, once=True)
            except TenureError as error:
                if isinstance(error, NotFound):
                    raise
                # Another node may refuse the token only because it belongs to another cluster, so that is final only
                # with a majority. Unlike in `Transport.send`, one refusal by the current node is final, because that
                # node has accepted the registration.
                if error.code == "unauthorized":
                    refusals += 1
                    if node == self.node or refusals > len(self.http.place.nodes) // 2:
                        raise
                continue
            self.node = node
            self.is_settled.set()
            return sent_at
        return None

    def close(self) -> None:
        """End the registration."""
        self.http.send("DELETE", f"/v1/workers/{self._worker}", node=self.node, repeatable=True, timeout=self.ttl)

    def _nodes_with_master(self, search_end: float) -> Iterator[str]:
        """Yield the nodes that pass a probe before the time ``search_end``, and the current node last.

        The probes overlap, because a few unreachable nodes in a row would use up the lease. They begin one after the
        other, in random order, so that the workers of a lost node do not all move to the fastest node.
        """

        def probe(node: str) -> bool:
            left = search_end - now()
            return left > 0 and self._reaches_master(node, min(self.ttl / 5, left))

        others = [node for node in self.http.place.nodes if node != self.node]
        random.SystemRandom().shuffle(others)
        for node, outcome in hedged(probe, others, self.ttl / 20):
            if isinstance(outcome, Exception):
                raise outcome
            if outcome and now() < search_end:
                yield node
        if probe(self.node):
            yield self.node

    def _reaches_master(self, node: str, timeout: float) -> bool:
        """Probe a node with a linearizable read, which needs a master but no commit.

        A node that refuses the read counts as reachable, so that the move itself gets the refusal and handles it.
        """
        try:
            self.http.send("GET", EMPTY_PAGE, node=node, timeout=timeout, once=True)
        except TenureError as error:
            return not isinstance(error, Unavailable)
        return True


#: A cheap read: the page of workers after the highest possible id, which is always empty.
EMPTY_PAGE = "/v1/workers?after=ffffffffffffffff"

#: The pauses in seconds between the repetitions of a request that a proxy has refused.
PROXY_PAUSES = (0.2, 0.4, 0.8)

#: Number of slots that a node lets a worker lend. An attempt *lends* its slot to other tasks while it waits.
LENT_MAX = 16_384
