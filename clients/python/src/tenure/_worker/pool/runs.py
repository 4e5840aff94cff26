"""An attempt as the supervisor sees it.

The supervisor talks to the cluster, and runs the attempt's function in an executor process or thread. An attempt that
waits *lends* its slot to other tasks. An attempt that is *handed back* runs again without using a retry. In a *move*,
the worker takes its registration and its attempts to another node (see ``link.py``).
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from ..._base.clock import now
from ..messages import (
    Answer,
    Outcome,
    Progress,
    Request,
    Start,
)


class Owner(Protocol):
    """The receiver of the events of an attempt."""

    def write(self, run: Run, data: bytes) -> None:
        """Take a piece of what the attempt has printed."""

    def request(self, run: Run, request: Request, answer: Callable[[Answer], None]) -> None:
        """Send a request to the node."""

    def end(self, run: Run, outcome: Outcome) -> None:
        """Take the outcome."""

    def hand_back(self, run: Run, why: str) -> None:
        """Take an attempt that has ended through no fault of its own."""


@dataclass(eq=False)
class Run:
    """An attempt in the supervisor."""

    start: Start
    owner: Owner
    since: float = field(default_factory=now)
    progress: Progress | None = None
    #: True while it waits for other tasks.
    is_parent: bool = False
    #: True if it is an ``async`` function that needs no slot.
    is_suspended: bool = False
    #: The reason why the worker has stopped it, if it is to be handed back.
    recalled: str | None = None
    #: The number of moves that the worker had made when a node ordered the attempt to stop. If the worker has moved
    #: again since then, its new node does not know of that order.
    moves_at_stop: int | None = None
    #: True if it was stopped because the worker's lease ended. Its outcome is not reported.
    is_given_up: bool = False
    #: True if it was given up, but a move has still listed it to the new node because its function held resources. The
    #: attempt must then be handed back at its end, which frees them.
    needs_release: bool = False
    #: True if the worker itself has stopped it at its time limit. It fails, whatever the function returns.
    is_late: bool = False
    #: True once the function has ended. Its result may wait for the end of an outage, beyond the time limit.
    has_outcome: bool = False
    #: The time in seconds that the function has run, once it has ended.
    duration: float = 0.0
    #: The outcome that is held back until its executor process, and the programs that it has left running, have ended.
    withheld: Outcome | None = None
    #: The outcome with which a step or the worker has ended the attempt, if the function had to be stopped.
    ending: Outcome | None = None
    #: True if the function has returned a result and the task has stored steps. Reporting a failure instead of that
    #: result could then undo the steps.
    has_steps: bool = False
    #: The tasks that it waited for at the last heartbeat, oldest first.
    awaited: tuple[str, ...] = ()
    #: True once it was asked to stop.
    is_stopped: bool = False
    #: True if it was stopped, but its process cannot be killed yet because other attempts still run there. It lends its
    #: slot meanwhile.
    is_set_aside: bool = False
    #: True if its process has ended before its function.
    has_lost_process: bool = False

    @property
    def oldest_awaited(self) -> str | None:
        return self.awaited[0] if self.awaited else None

    @property
    def is_waiting(self) -> bool:
        """True if its slot is lent."""
        return self.is_parent or self.is_suspended or self.is_set_aside

    def end(self, outcome: Outcome) -> None:
        """Tell the owner that the function has ended. A recalled attempt is handed back: its result may be partial."""
        if self.recalled is None:
            self.owner.end(self, self.ending or outcome)
        else:
            self.owner.hand_back(self, self.recalled)
