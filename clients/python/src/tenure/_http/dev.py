"""The cluster of ``tenure dev``, which a client follows through restarts.

Each ``tenure dev`` writes a file with its addresses, and removes it at its end. The next one has other ports. Unless it
was given the same ``--data``, it is also another cluster, which uses the ids of tasks and sessions again.
"""

from __future__ import annotations

import json
import math
import os
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from .._base.clock import now
from ..errors import NotFound


class OtherCluster(NotFound):
    """A task, a session or a registration belongs to a ``tenure dev`` whose cluster has been replaced."""

    def __init__(self) -> None:
        why = "`tenure dev` has restarted as a new cluster, without the tasks, sessions and keys of the old one"
        super().__init__(why, code="not-found", hint="`tenure dev --data DIR` keeps them")


class Dev(NamedTuple):
    """One ``tenure dev`` process, as its file describes it."""

    file: str
    written: float
    pid: int
    nodes: tuple[str, ...]

    def runs(self) -> bool:
        """Return true if the process exists and has not removed its file."""
        try:
            os.kill(self.pid, 0)
        except ProcessLookupError:
            return False
        except OSError:
            pass  # It belongs to another user.
        return os.path.exists(self.file)


def newest_dev(directory: str) -> Dev | None:
    """Return the ``tenure dev`` that was started last. Those that still run come first."""
    found = []
    for path in Path(directory).glob("context-*.json"):
        try:
            text, written = path.read_text("utf-8"), path.stat().st_mtime
            description = json.loads(text)
            nodes = tuple(node.removeprefix("http://") for node in description["nodes"])
            found.append(Dev(str(path), written, int(description["pid"]), nodes))
        except (OSError, ValueError, KeyError, TypeError, AttributeError):
            continue  # The cluster has just ended, or the power failed while the file was written.
    return max(found, key=lambda dev: (dev.runs(), dev.written), default=None)


class Follower:
    """Tracks the current ``tenure dev`` and the id of its cluster. Threads can share it."""

    def __init__(self, directory: str, dev: Dev | None) -> None:
        self._directory = directory
        #: The process and the id of its cluster, which change together.
        self._known: tuple[Dev | None, str | None] = dev, None
        #: The time at which :meth:`refresh` last found ``_known`` to be current.
        self._confirmed_at = -math.inf

    @property
    def dev(self) -> Dev | None:
        return self._known[0]

    def cluster_id(self) -> str | None:
        """Return the id of the cluster that responded to the last request, unless another may have replaced it."""
        dev, id = self._known
        return id if dev and (now() < self._confirmed_at + RESPONSE_AGE_MAX or dev.runs()) else None

    def refresh(self, ask_for_id: Callable[[tuple[str, ...]], str | None]) -> str | None:
        """Move on to a later ``tenure dev`` if this one has ended. Returns the id of its cluster, if that is certain.

        ``ask_for_id`` requests the id of the cluster from the nodes at the given addresses.

        A ``tenure dev`` that was started before the followed one is never chosen. It may belong to another project,
        and the client would stay there.
        """
        dev, id = self._known
        if now() < self._confirmed_at + RESTART_MIN:
            return id
        if not (dev and id and dev.runs()):
            newest = newest_dev(self._directory)
            # Move on only to a running process, and only if the followed one has ended and is not the later one.
            if newest and newest.runs() and (dev is None or (not dev.runs() and newest.written >= dev.written)):
                dev = newest
            # The nodes are asked even without a new file: with fixed ports, the next cluster responds before it writes
            # its file.
            id = ask_for_id(dev.nodes) if dev else None
            if id is None:
                return None
            self._known = dev, id
        self._confirmed_at = now()
        return id


#: No ``tenure dev`` restarts faster than this, in seconds. Requests within this time skip the check.
RESTART_MIN = 0.02

#: Time in seconds after a request during which :meth:`Follower.cluster_id` still returns the id, even if ``tenure dev``
#: has ended. A handle that is created in this time, such as a task, is assumed to come from that request's response.
RESPONSE_AGE_MAX = 0.5
