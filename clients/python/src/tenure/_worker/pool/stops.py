"""The steps against functions that must stop: a request, an interrupt, and the end of their process.

An attempt is *late* when its time to stop has passed. The end of its process would also end its neighbours, so it waits
while one of them goes on. Until then, the late attempt keeps its slot, and the cluster starts no successor.
"""

from __future__ import annotations

from collections.abc import Callable

from ..._base.clock import now
from ..children import Child
from ..messages import Interrupt, Ping, Progress, Stop
from .processes import Plan, Processes, State
from .runs import Run


class Stops:
    """The attempts that must stop. The caller holds the lock of the pool."""

    def __init__(self, plan: Plan, processes: Processes, retire: Callable[[Child, State], None]) -> None:
        self._plan = plan
        self._processes = processes
        self._retire = retire
        self._children: dict[Run, Child] = {}

    def __bool__(self) -> bool:
        return bool(self._children)

    def begin(self, run: Run, grace: float, may_wait: bool) -> None:
        """Ask a function to stop. A further call can only bring its end forward."""
        child = next((child for child, state in self._processes.states.items() if run.start.fence in state.runs), None)
        if child is not None and not run.is_stopped:
            child.send(Stop(run.start.fence))
            run.interrupt_at = now() + grace / 3 if self._plan.has_processes else None
            self._children[run] = child
        end = now() + grace
        run.kill_at = min(run.kill_at, end)
        run.kill_by = min(run.kill_by, end + (self._plan.stop_wait if may_wait else 0.0))

    def forget(self, run: Run) -> None:
        self._children.pop(run, None)

    def enforce(self) -> list[tuple[Run, Child]]:
        """Take the steps that are due. Returns the attempts to give up, since nothing can end their threads."""
        for run, child in self._children.items():
            if run.interrupt_at is not None and run.interrupt_at <= now():
                run.interrupt_at = None
                child.send(Interrupt(run.start.fence))
                # An exception at any place may leave the state of a library broken.
                self._retire(child, self._processes.states[child])
        late = {run: child for run, child in self._children.items() if run.kill_at <= now()}
        if not self._plan.has_processes:
            # Resources are held until the thread ends.
            return [(run, child) for run, child in late.items() if not run.start.resources or self._processes.is_closed]
        blocked = self._blocked_by(set(late))
        for run, child in late.items():
            others = (other for other in self._processes.states[child].runs.values() if other not in blocked)
            neighbour = next((other for other in others if _goes_on(other, run)), None)
            if neighbour is not None and now() < run.kill_by:
                self._wait(run, child, neighbour)
            else:
                self.forget(run)
                self._processes.kill(child)
        return []

    def _blocked_by(self, late: set[Run]) -> set[Run]:
        """Return the late attempts, and the parents that cannot end before them."""
        if not late:
            return late
        parents = {run for state in self._processes.states.values() for run in state.runs.values() if run.is_parent}
        if sum(not run.is_waiting for run in late) >= self._plan.children * self._plan.slots:
            return late | parents
        blocked, found = set(late), late
        while tasks := {run.start.task for run in found}:
            found = {run for run in parents - blocked if not tasks.isdisjoint(run.awaited)}
            blocked |= found
        return blocked

    def _wait(self, run: Run, child: Child, neighbour: Run) -> None:
        text = f"it does not stop; the end of its process waits for {neighbour.start.attempt}"
        if run.notice is None or run.notice.text != text:
            run.notice = Progress(run.start.fence, None, text)
            run.owner.write(run, f"[tenure: {text}]\n".encode())
        state = self._processes.states[child]
        if state.ping_at <= now():
            state.ping_at = now() + PING_PAUSE
            child.send(Ping())


def _goes_on(neighbour: Run, late: Run) -> bool:
    """Return true unless a function has ended, or is held up by the interpreter lock or a blocked event loop."""
    return not neighbour.withheld and now() < max(neighbour.alive_at, late.kill_at) + PING_TIMEOUT


#: Time in seconds between two pings, and without an answer after which a function counts as stuck.
PING_PAUSE = 1.0
PING_TIMEOUT = 15.0
