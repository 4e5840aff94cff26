"""The cluster that a client with several addresses uses.

Suppose that one of three nodes is rebuilt with an empty disk, and creates a cluster of its own. A client that used both
clusters would lose its locks, and see its keys vanish. So the client stays with the first cluster that serves it, and
names it in each request, which a node of another cluster refuses. It gives that cluster up only when most of its
addresses lead elsewhere, as they do after a restore.
"""

from __future__ import annotations

import threading

from .._fork import PerProcess

#: The header that names the chosen cluster in a request, and the node's own cluster in a response.
ONLY_CLUSTER = "x-only-cluster"


class ClusterChoice:
    """The choice of a transport and its copies. A forked process inherits it."""

    def __init__(self) -> None:
        self._lock = PerProcess(threading.Lock)
        #: The value of the header for the next request.
        self.chosen = _ANY
        #: The addresses at which another cluster has responded last.
        self._elsewhere: set[str] = set()

    def served(self, node: str, cluster: str) -> bool:
        """Note the cluster that has served a request. Returns false if a concurrent request has chosen another one."""
        with self._lock.get():
            if self.chosen not in (_ANY, cluster):
                return False
            self.chosen = cluster
            self._elsewhere.discard(node)
            return True

    def refused(self, node: str, named: str, nodes: tuple[str, ...]) -> bool:
        """Note that a node has refused a request for the cluster ``named``. Returns true if the choice stays."""
        with self._lock.get():
            if self.chosen == named:
                self._elsewhere.add(node)
                if len(self._elsewhere.intersection(nodes)) > len(nodes) // 2:
                    self.chosen, self._elsewhere = _ANY, set()
            return self.chosen == named


_ANY = "any"
