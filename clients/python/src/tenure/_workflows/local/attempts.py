"""Tasks that run without a cluster, but in several attempts as they would on a cluster, and without any delay.

Suppose that a test runs a workflow that sleeps for a week. The sleep suspends the attempt, as on a cluster. The store
in memory then moves its clock forward, and the function runs again from the top with its stored steps. So the test also
shows whether the function survives being run again.

The base class ``LocalTask`` calls ``_result``, which is the loop over the attempts. After a failure, that loop calls
``_note_failure``, and after a suspension ``_prepare_next_attempt``. It raises ``Stuck`` for a task that would never
finish on a cluster. The public methods implement ``Host``, through which an attempt reaches whatever runs it.

``LocalTask`` also provides ``new``, the description of the task as it would be submitted, and ``is_of_step``, which is
true if another task has started this one. A *restart* begins the task anew with another input, and a *round* has
the steps since the last restart.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ..._attempt.host import Host
from ..._attempt.state import Assignment, state_of
from ..._calls.results import effects_of, output_of, read_result
from ..._calls.retries import message_of
from ..._forms.fields import encoded, value_of
from ..._forms.values import dumps
from ...attempts import Attempt, Settling, begun_attempts
from ...errors import Fatal, Invalid, Mistake
from ...steps.errors import Suspended
from ...tasks import Call
from .loop import waiting_tasks
from .stop import StoppingWorkflow, keeping_trace
from .store import EFFECTS_MAX, LocalStore, check_limit
from .task import LocalTask, Stuck


@dataclass
class ResumingTask(LocalTask, Host):
    """A local task that starts its function again after each wait, restart and retryable error."""

    #: The number of attempts after which it counts as endless.
    attempts: int = 1
    #: Its depth in the tree of parents and children. The task that the test runs has level 1.
    level: int = 1

    def __post_init__(self) -> None:
        super().__post_init__()
        self._store = LocalStore(self._run_child, self.level, self.undone)
        self._spawned = self._store.spawned
        self._restarts = 0
        # The last failed attempt, in the form in which a node describes it to a worker.
        self._previous: dict[str, Any] | None = None
        self._checkpoint: bytes | None = None

    def save(self, state: Any) -> None:
        """Keep a checkpoint for the next attempt."""
        self._checkpoint = dumps(state).encode()
        self._store.note_checkpoint()

    def has_retry(self, attempt: Attempt) -> bool:
        """Return true if a retry is left. A task that neither has steps nor was started by another task runs once."""
        has_reached_step = state_of(attempt).steps.workflow is not None
        may_retry = has_reached_step or state_of(attempt).assignment.is_in_workflow
        return may_retry and self._store.failures < self.new.get("retries", RETRIES)

    def open_steps(self, attempt: Attempt) -> StoppingWorkflow:
        return StoppingWorkflow(attempt, self._store, self._retry_on, has_steps=state_of(attempt).steps.are_stored)

    def pass_time(self, names: Sequence[str], seconds: float) -> None:
        self._store.pass_time(names, seconds)

    def asyncio_tasks(self, attempt: Attempt) -> Iterable[asyncio.Task[Any]]:
        return waiting_tasks(attempt)

    def _result(self) -> Any:
        """Run attempts until one returns a result, and return that. Raises the error that fails the task."""
        for number in range(1, self.attempts + 1):
            attempt = self._next_attempt(number)
            # If the task fails, the base class runs the undo tasks that it finds here.
            self._undos, self._steps = self._store.round.undos, self._store.round.steps
            try:
                # `_enter` calls the function. If a step has ended the attempt, `Settling` raises that step's exception,
                # even if the function has caught it. `keeping_trace` restores the trace function of a debugger.
                with keeping_trace(), Settling(attempt):
                    output = output_of(attempt, self._enter(attempt))
                    _check_effects(attempt)
            except Suspended as suspension:
                ending = suspension
            except Exception as error:
                if not self._note_failure(attempt, number, error):
                    raise
                continue
            else:
                return self._read(output)
            finally:
                # The function may have used the signals that its waits have taken, so they count as received.
                self._store.note_received()
            self._prepare_next_attempt(attempt, ending)
        remedy = "give it the signal that ends it, or more `attempts`"
        raise Stuck(f"`{self.new['kind']}` has not ended after {self.attempts} attempts; {remedy}")

    def _read(self, output: bytes) -> Any:
        """Return a result as the caller gets it. The parent of a child reports an invalid one itself."""
        try:
            return read_result(self._function, {"id": "t0", "state": "done", **encoded(output, "output")})
        except Invalid:
            if self.is_of_step:
                return value_of(output)
            raise

    def _next_attempt(self, number: int) -> Attempt:
        """Create an attempt, and give it its function and its input, as a worker would."""
        attempt = self._attempt(number, previous=self._previous, checkpoint=self._checkpoint)
        has_steps = bool(self._store.round.steps or self._restarts)
        # Each restart begins a new round, whose steps get new idempotency keys.
        steps_key = f"{self._once_key}/round-{self._restarts}" if self._restarts else None
        is_in_workflow = has_steps or self.is_of_step
        assignment = Assignment(self._function, self._input(), is_in_workflow, steps_key, undoes=self._undoes())
        state_of(attempt).assign(self, assignment, has_steps=has_steps)
        attempt.restarts = self._restarts
        return attempt

    def _note_failure(self, attempt: Attempt, number: int, error: Exception) -> bool:
        """Count a failed attempt, and return true if another one follows."""
        is_final = attempt.is_final(error)
        self._store.failures += 1
        # `skipped` counts the earlier attempts that were suspended instead of failing.
        skipped = number - 1 - begun_attempts(self._previous)
        self._previous = {"number": number, "skipped": skipped, "end": "failed", "message": message_of(error)}
        return not is_final

    def _prepare_next_attempt(self, attempt: Attempt, ending: Suspended) -> None:
        """Prepare the next attempt after a suspension, or raise an error if the task would be stuck on a cluster."""
        if self.new.get("delivery") == "at-most-once":
            raise Fatal(f"{ending}, but it runs at most once")
        if ending.pause is not None:
            raise Stuck(str(ending)) from ending.__cause__
        try:
            if ending.restart is None:
                # `step` and `also` name the awaited steps. Move the clock forward until one of them can continue.
                self._store.advance([ending.step, *ending.also])
            else:
                _check_effects(attempt)
                self._restart(ending.restart["payload"], ending.restart["headers"])
        except Mistake as mistake:
            raise Stuck(f"the task pauses: {mistake}") from None

    def _restart(self, payload: str, headers: Mapping[str, str]) -> None:
        self.new = {**self.new, "payload_text": payload, "headers": headers}
        self._restarts, self._checkpoint = self._restarts + 1, None
        self._store.restart()

    def _run_child(self, call: Call[Any], new: Mapping[str, Any]) -> Mapping[str, Any]:
        """Run a child task to its end, with the same settings as this task, and return its status."""
        return replace(self, call=call, new=new, is_of_step=True, undone=None, level=self.level + 1).status()


def _check_effects(attempt: Attempt) -> None:
    check_limit(len(effects_of(attempt)), EFFECTS_MAX, "effects of a result")


#: The retries of a task that has not chosen any.
RETRIES = 3
