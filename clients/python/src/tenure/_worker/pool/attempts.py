"""Assigns attempts to the executors of a supervisor, and handles their stops and crashes.

The *supervisor*, the main process of a worker, fetches attempts from a node with a *poll*. It runs their functions in
*executors*, which are processes or threads. An ordinary attempt takes this path through the ``Pool``:

1. ``place`` chooses an executor, and sends it the attempt. The attempt's record, a ``Run``, is kept in the executor's
   ``State``, by fencing token.
2. ``on_messages`` receives the executor's output, and finally the outcome.
3. ``run.end`` passes the outcome on, and the run's ``owner`` reports it to the node.

The rest of the file handles deviations: ``stop`` ends functions early, ``on_executor_exit`` handles an executor that
has died, and ``_run_timers`` does whatever is due later. To *hand back* an attempt is to return it to the cluster
without an outcome. To *retire* an executor is to give it no more attempts, so that it ends after its last one.

Five special cases explain most of the conditions in the code.

**Waiting parents.** An attempt that waits for other tasks, a *parent*, lends its slot to another attempt. But if each
process has only one slot (``Plan.isolates``), a parent that is not ``async`` still blocks its process. It then *holds*
that process and is listed in ``State.holders``, and the pool starts another process.

**Leftover programs.** A function with GPUs may return while programs that it has started still run. Its outcome is then
kept in ``Run.withheld``, and is reported only when the executor and these programs have ended.

**Crashes.** If a process with one attempt dies, that attempt has failed. If it has several, the cause is unknown. They
are all handed back to the cluster, which does not count as a failure, and become *suspects*. The next attempt of a
suspect gets its own process, a *quarantine* process, so that only the guilty task fails. An attempt that crashes
alone in a process with several slots fails and also becomes a suspect, because its retry could share a process.

**Slow starts.** The time limit of an attempt runs from its poll. So an attempt with a short limit does not wait for the
start of a process. It is handed back, and the pool accepts no attempts until that process is ready.

**Very short tasks.** A poll can cost more time than such a task. So if the node has further attempts ready
(``has_prefetched``), the next poll waits a moment for all attempts of the last poll, which form a *round*.
"""

from __future__ import annotations

import threading
from collections.abc import Callable

from ..._base.clock import now
from ...errors import TenureError
from ..executors import EXIT_TIME, Executor
from ..messages import (
    Aborted,
    Alive,
    Answer,
    Awaited,
    Broken,
    Done,
    Failed,
    Lease,
    Leftovers,
    Memory,
    Message,
    Output,
    Overdue,
    Progress,
    Ready,
    Request,
    Sources,
    Start,
    Suspended,
    Suspension,
    Waiting,
    unpack,
)
from .environments import Environments
from .orphans import Orphans
from .processes import LAUNCH_PAUSE, SLOW_START, SPARE_TIME, Plan, Processes, State
from .rounds import Rounds
from .runs import Run
from .stops import Stops
from .suspects import Suspects


class Pool:
    """Runs attempts in executors.

    ``changed`` guards its state, and is notified when a slot may have become free. When an attempt ends, the attempt's
    owner sends that notification, once the node has the report.
    """

    def __init__(self, plan: Plan, note: Callable[[str], None]) -> None:
        lock = threading.RLock()
        self.changed = threading.Condition(lock)
        self.slots = plan.executors * plan.slots
        #: The message of the first executor that was ready.
        self.ready: Ready | None = None
        #: Called when a new attempt would have to wait for the start of an executor.
        self.on_unready: Callable[[], None] = lambda: None
        #: Called with the files that an executor has imported.
        self.on_sources: Callable[[list[str]], None] = lambda files: None
        #: True if the node had further attempts ready for this worker at the last poll. The polling code sets it.
        self.has_prefetched = False
        #: The size of the pool: ``executors`` with ``slots`` each. They are threads unless ``has_processes`` is true.
        self._plan = plan
        self._note = note
        self._suspects = Suspects(shares_processes=plan.slots > 1)
        self._lease = Lease(0.0)
        self._is_open = False
        #: Set to wake the thread of :meth:`_run_timers`.
        self._timer_wakeup = threading.Event()
        #: Starts and ends the executors. Its ``replenish`` starts those that are missing.
        self._processes = Processes(plan, self, self._timer_wakeup)
        #: Chooses the executor for an attempt that needs its own environment variables (``env``), such as for its GPUs.
        self._environments = Environments(plan, self._processes)
        #: Takes each stop through its stages: a request, an interrupt, and a kill of the process.
        self._stops = Stops(plan, self._processes, self._retire)
        #: The attempts whose process has died, and that wait to be handed back.
        self._orphans = Orphans(self._processes)
        #: Tracks the attempts of the last poll, which form a *round*; see :meth:`await_round`.
        self._rounds = Rounds(lock)
        self._executors = self._processes.states
        #: The calls of ``on_abort`` hooks that wait for a healthy executor. Such a hook runs after a task has ended
        #: permanently, for example by a crash. No attempt begins while no executor is healthy, so the list stays short.
        self._aborted: list[Aborted] = []

    def open(self, is_stopping: threading.Event) -> None:
        """Start the executors, and wait until all are ready. Raises an error if one cannot start."""
        threading.Thread(target=self._run_timers, name="tenure-timers", daemon=True).start()
        with self.changed:
            self._processes.replenish()
            while (
                self._processes.broken is None
                and self._processes.serving() < self._plan.executors
                and not is_stopping.is_set()
            ):
                self.changed.wait(0.2)
            if self._processes.broken is not None:
                raise TenureError(f"the worker cannot start: {self._processes.broken}", code="config")
            self._is_open = True

    def close(self) -> None:
        """End the executors, and wait for that. Attempts that still run are stopped."""
        with self.changed:
            self.stop(self.runs(), EXIT_TIME)
            self.changed.wait_for(lambda: not self._aborted, ABORT_WAIT)
            self._processes.close()
            # No later executor needs these resources, so an exit need not wait for programs that cannot be killed.
            for executor in self._executors:
                executor.is_last.set()
            self.changed.wait_for(lambda: not self._executors)
        self._timer_wakeup.set()
        for aborted in self._aborted:
            self._note(f"{Start(*aborted.start).attempt}: `on_abort` is not called, because no process was ready")

    def call_abort_hooks(self, aborted: Aborted) -> None:
        """Let a healthy executor call the hooks, as soon as there is one."""
        with self.changed:
            self._aborted.append(aborted)
            self._pass_aborted_on()

    # The caller of these methods holds `changed`.

    def runs(self) -> list[Run]:
        """Return the attempts whose functions have not ended."""
        return [run for state in self._executors.values() for run in state.runs.values()]

    def room(self) -> int:
        """Return the number of attempts that can begin."""
        free_slots = busy_slots = held_processes = 0
        for state in self._executors.values():
            # `expected` is a task that was handed back because this executor is still starting.
            if state.expected and not state.is_ready:
                return 0
            free_slots += self._processes.room(state) if state.is_serving else 0
            busy_slots += state.busy
            held_processes += bool(state.holders)
        room = min(free_slots, self.slots - busy_slots)
        if not held_processes:
            return room
        # Parents hold processes only if each process has one slot, so each busy slot is a busy process. The number of
        # held and busy processes together is limited.
        return min(room, self._processes.limit - held_processes - busy_slots)

    def blocking_parents(self) -> list[Run]:
        """Return the waiting attempts if they hold as many processes as the pool may have."""
        if self._processes.held() < self._processes.limit:
            return []
        return [state.runs[fence] for state in self._executors.values() for fence in state.holders]

    def grow(self, is_needed: bool) -> bool:
        """Start one more process for the child tasks of blocking parents. Returns false if there are too many."""
        with self.changed:
            return self._processes.grow(is_needed=is_needed)

    def waiting(self) -> int:
        """Return the number of attempts whose slots are lent."""
        return sum([state.waiting for state in self._executors.values()])

    def place(self, runs: list[Run]) -> list[Run]:
        """Begin attempts. Returns those that must be handed back, because no process is ready for them."""
        unplaced = [run for run in runs if not self._assign_to_executor(run)]
        # The messages were only queued, so that each executor wakes once for all of them.
        for executor in self._executors:
            executor.send()
        # If parents hold processes, start the replacements that are missing.
        if self._processes.held():
            self._processes.replenish()
        self._rounds.begin(runs)
        return unplaced

    def await_round(self) -> None:
        """Wait a moment until the attempts of the last poll have ended, so that one poll can refill their processes.

        This is meant for processes with one slot, which would otherwise take turns at waiting idly for a poll.
        """
        if self.has_prefetched and self._plan.slots == 1:
            self._rounds.wait()

    def _assign_to_executor(self, run: Run) -> bool:
        """Queue an attempt for an executor. Returns false if it must be handed back instead."""
        is_suspect = self._plan.has_processes and run.start in self._suspects
        executor = self._executor_for(run.start, is_suspect)
        if executor is None:
            return False
        state = self._executors[executor]
        if not state.is_ready and self._should_hand_back(run.start, executor):
            state.expected = run.start.task
            return False
        # Queue the attempt, after the current lease if the executor does not have that yet.
        executor.stage(*([] if state.lease is self._lease else [self._lease]), run.start)
        state.lease = self._lease
        state.runs[run.start.fence] = run
        state.given += 1
        # An executor retires after its maximum number of tasks. It also retires if this attempt is a suspect with its
        # own environment variables, so that no other attempt joins it.
        if state.given == self._plan.max_tasks or (is_suspect and state.env):
            self._retire(executor, state)
        return True

    def _executor_for(self, start: Start, is_suspect: bool) -> Executor | None:
        """Choose the executor for an attempt, and start one if that is needed."""
        if start.env and self._plan.has_processes:
            return self._environments.executor_for(start, is_suspect=is_suspect)
        executor = self._processes.quarantine_process() if is_suspect else None
        return executor or self._processes.least_busy(self._takes_plain) or self._processes.launch()

    def _takes_plain(self, state: State) -> bool:
        """Return true if an executor accepts an attempt that needs no environment variables of its own."""
        # `isolates` means that each process has one slot, so a busy process must not get a second attempt.
        return state.takes_plain and (not self._plan.isolates or self._processes.room(state) > 0)

    def _should_hand_back(self, start: Start, executor: Executor) -> bool:
        """Return true if an attempt should be handed back instead of waiting for the start of its process."""
        # The end `not-held` means that the previous attempt was handed back. Each attempt may get other GPUs, and so
        # need another process, so this one must wait: otherwise its task could be handed back for ever.
        if start.env and (start.previous or {}).get("end") == "not-held":
            return False
        # `may_repeat` means that the task is known to run again after a hand-back. Any other attempt must wait.
        if not start.may_repeat:
            return False
        # An executor is admitted, which lets it start, only when no earlier process has one of its GPUs. That process
        # may spend `EXIT_TIME` in the exit handlers of the application.
        wait = self._processes.start_time + (0.0 if executor.is_admitted else EXIT_TIME)
        acceptable_wait = start.timeout * START_WAIT_SHARE_MAX
        has_time_limit = acceptable_wait > 0  # Without a limit, `timeout` is zero.
        return has_time_limit and wait > acceptable_wait

    def renew(self, lease: Lease) -> None:
        """Pass a new lease on to the functions."""
        self._lease = lease
        for executor, state in self._executors.items():
            if state.runs:
                executor.send(lease)
                state.lease = lease

    def stop(self, runs: list[Run], grace: float, *, may_wait: bool = False) -> None:
        """Ask functions to stop, and kill them after ``grace`` seconds.

        With ``may_wait``, the kill waits for their *neighbours*, the other attempts in the same process.
        """
        for run in runs:
            self._stops.begin(run, grace, may_wait)
            self._timer_wakeup.set()

    def kill_by(self, run: Run) -> float:
        """Return the latest time at which the process of a stopped function is killed."""
        return self._stops.kill_by(run)

    def progress(self, run: Run) -> Progress | None:
        """Return the progress of an attempt. While its kill waits for a neighbour, return a notice about that."""
        return self._stops.notice(run) or run.progress

    def recall(self, runs: list[Run], why: str, grace: float) -> None:
        """Stop functions, and hand their attempts back when they have ended."""
        for run in runs:
            # A function that was already stopped, or whose outcome is only held back (`withheld`), keeps that end.
            if not run.is_stopped and not run.withheld:
                run.recalled = why
        self.stop(runs, grace, may_wait=True)

    def fail(self, runs: list[Run], why: str, grace: float) -> None:
        """Stop functions, and let their attempts fail when they have ended."""
        for run in runs:
            if not run.is_stopped and not run.withheld:
                run.ending = Failed(run.start.fence, why)
        self.stop(runs, grace, may_wait=True)

    # ---- executors ----

    def on_messages(self, executor: Executor, messages: list[Message]) -> None:
        """Handle the messages of an executor. The calls that reach the node are made without holding ``changed``."""
        state = self._executors[executor]
        for message in messages:
            if isinstance(message, Output):
                self._on_output(state, message)
            # If the attempt has left programs running, its outcome is reported only after they have ended.
            elif isinstance(message, (Done, Failed, Suspension)) and state.has_leftovers:
                with self.changed:
                    state.runs[message.fence].withheld = message
                    self._retire(executor, state)
            elif isinstance(message, (Done, Failed, Suspension)):
                state.lines.flush(message.fence)
                with self.changed:
                    run = self._remove(executor, state, message.fence)
                if run is not None:
                    run.end(message)
            elif isinstance(message, Sources):
                self.on_sources(message.files)
            elif isinstance(message, Request):
                # The function needs a call to the node. The run's owner makes it, and sends the response to the
                # executor.
                with self.changed:
                    run = state.runs.get(message.fence)
                if run is not None:
                    run.owner.request(run, message, executor.send)
                else:
                    executor.send(Answer(message.number, {"code": "lost", "detail": "the attempt has ended"}))
            else:
                with self.changed:
                    self._on_status(executor, state, message)

    def on_executor_exit(self, executor: Executor, end: str) -> None:
        """Handle the end of an executor: report, fail or hand back each of its attempts.

        ``end`` says how the process has ended, in words that complete the sentence "its process …".
        """
        # First print the executor's unfinished lines of output, and update the pool.
        self._executors[executor].lines.flush()
        with self.changed:
            state = self._executors.pop(executor)
            self._processes.admit()  # A new executor may have waited for the GPUs of this one.
            self._check_readiness()
            runs = list(state.runs.values())
            # `broken` is the error that the executor has reported at its start. `is_killed` means that the worker
            # itself has ended the process.
            died_while_starting = not state.is_ready and not state.is_killed
            cannot_start = state.broken is not None or died_while_starting
            if cannot_start:
                # Delay the start of the next executor.
                self._processes.pause(state.broken or f"its process {end}")
                if state.expected is not None:
                    # A task was handed back to wait for this process, which has failed to start. It is no suspect.
                    self._suspects.note(state.expected, is_suspect=False)
            for run in runs:
                self._stops.forget(run)
                run.has_lost_process = not run.withheld
                if not run.withheld:
                    self._note_suspicion(run, state, had_neighbours=len(runs) > 1)
            self._timer_wakeup.set()
            self.changed.notify_all()

        # Then decide the end of each attempt. It counts as a crash only if the attempt was alone in a process that was
        # ready, and that the worker has not killed. If the cause may lie elsewhere, the attempt is handed back.
        orphans = []
        for run in runs:
            if run.withheld:
                run.end(run.withheld)
            elif run.is_stopped:
                run.end(Failed(run.start.fence, "it did not stop, so its process was ended"))
            elif state.env and cannot_start:
                # The attempt's own environment variables may be the cause. A hand-back could then repeat for ever, so
                # the attempt fails, with the last line of the error.
                cause = (state.broken or f"it {end}").strip().rpartition("\n")[2]
                why = f"the worker cannot start a process with its resources: {cause}"
                run.end(Failed(run.start.fence, why, trace=state.broken or ""))
            elif not state.is_killed and len(runs) == 1 and state.is_ready:
                run.end(Failed(run.start.fence, f"its process {end}", has_crashed=True))
            else:
                orphans.append(run)
        why = (
            "its process was ended to stop another task"
            if state.is_killed
            else f"the process of {len(runs)} tasks {end}"
        )
        # A suspect with its own environment variables needs a process with those, not a quarantine process.
        self._hand_back_soon(orphans, why, needs_quarantine=state.is_ready and not state.env)

        # Finally tell the operator about a failure that no attempt has reported. `exit_at` is set if the executor was
        # told to end, so that its exit is no failure.
        if self._is_open and state.broken is not None:
            for line in f"a process cannot start: {state.broken}".splitlines():
                self._note(line)
        elif self._is_open and not runs and state.exit_at is None and not state.is_killed:
            self._note(f"a process without a task {end}")

    def _note_suspicion(self, run: Run, state: State, *, had_neighbours: bool) -> None:
        """Record whether the next attempt of a task needs its own process, after this attempt's process has died."""
        if not state.is_ready:
            # The function has not begun, so it cannot be the cause.
            self._suspects.note(run.start.task, is_suspect=False)
        elif had_neighbours or self._plan.slots > 1:
            # The process was shared, or the next one could be.
            self._suspects.note(run.start.task, is_suspect=True)

    def _hand_back_soon(self, runs: list[Run], why: str, *, needs_quarantine: bool) -> None:
        """Keep attempts as orphans, which the timer thread hands back once new processes have started."""
        with self.changed:
            for run in runs:
                self._orphans.add(run, why)
            # A suspect with a time limit may not be able to wait for a process to start, so its quarantine process is
            # started in advance.
            returning = [run.start for run in runs if run.start.may_repeat and not self._lease.is_draining]
            if needs_quarantine and self._plan.has_processes and any(start.timeout for start in returning):
                self._processes.expect_suspects(len(returning))
        self._timer_wakeup.set()

    def _on_output(self, state: State, output: Output) -> None:
        with self.changed:
            # The fence 0 marks output of an unknown attempt, such as the bytes from the pipes of the process.
            belongs_to_only_run = output.fence == 0 and len(state.runs) == 1
            run = next(iter(state.runs.values())) if belongs_to_only_run else state.runs.get(output.fence)
        if run is not None:
            run.owner.write(run, output.data)
        if output.stream is not None:
            state.lines.write(output.fence, output.stream, output.data)

    def _on_status(self, executor: Executor, state: State, message: Message) -> None:
        """Handle a message that only changes the state of the pool. The caller holds ``changed``."""
        if isinstance(message, Ready):
            self.ready = self.ready or message
            self._processes.note_ready(state)
            self._pass_aborted_on()
        elif isinstance(message, Broken):  # The executor has failed to start.
            self._processes.note_broken(state, message)
        elif isinstance(message, Leftovers):
            state.has_leftovers = True
        elif isinstance(message, Memory) and self._plan.max_memory and message.size > self._plan.max_memory:
            self._retire(executor, state)
        elif isinstance(message, Progress) and message.fence in state.runs:
            state.runs[message.fence].progress = message
        elif isinstance(message, Awaited) and message.fence in state.runs:
            state.runs[message.fence].awaited = message.tasks
        elif isinstance(message, Alive):  # The response to a ping: the threads of these attempts can still run.
            for fence in state.runs.keys() & message.fences:
                self._stops.note_alive(state.runs[fence])
        elif isinstance(message, Overdue) and (run := state.runs.get(message.fence)) and not run.is_stopped:
            # A step has ended the attempt, but its code still runs. That outcome is reported after the stop.
            run.ending = unpack(message.outcome)
            self.stop([run], GRACE, may_wait=True)
        elif isinstance(message, (Waiting, Suspended)) and (run := state.runs.get(message.fence)):
            # The attempt lends its slot, or takes it back. `Waiting` begins or ends a wait for other tasks, and
            # `Suspended` says that an `async` function waits and needs no slot until it ends. `state.waiting` counts
            # the lent slots, so the attempt is subtracted before the change, and added again after it.
            state.waiting -= run.is_waiting
            if isinstance(message, Waiting):
                run.is_parent = message.is_waiting
                state.holders.discard(message.fence)
                if run.is_parent and self._plan.isolates and not message.is_async:
                    state.holders.add(message.fence)
            else:
                run.is_suspended = True
            state.waiting += run.is_waiting
            self._processes.replenish()
        self.changed.notify_all()

    def _pass_aborted_on(self) -> None:
        if self._aborted and (executor := self._processes.least_busy(lambda state: state.is_serving)):
            executor.send(*self._aborted)
            self._aborted.clear()

    def _remove(self, executor: Executor, state: State, fence: int) -> Run | None:
        """Forget an attempt whose function has ended or was given up, and return it. The caller holds ``changed``."""
        run = state.runs.pop(fence, None)
        if run is not None:
            state.waiting -= run.is_waiting
            state.holders.discard(fence)
            run.awaited = ()
            self._rounds.note_end(run)
            self._stops.forget(run)
            # The node has an attempt ready for this idle executor, so wake the next poll before the outcome is
            # reported.
            if self.has_prefetched and not state.runs:
                self.changed.notify_all()
            if state.env:
                # A process with its own variables stays for a while, in case another attempt needs the same ones.
                state.spare_until = now() + SPARE_TIME
            if state.is_retiring:
                self._retire(executor, state)
        return run

    def _retire(self, executor: Executor, state: State) -> None:
        self._processes.retire(executor, state)
        self._check_readiness()

    def _check_readiness(self) -> None:
        if not self._processes.serving():
            self.on_unready()

    # ---- time ----

    def _run_timers(self) -> None:
        """Do the work that becomes due with time, until the pool has closed. This runs in its own thread."""
        while True:
            self._timer_wakeup.clear()
            with self.changed:
                if self._processes.is_closed and not self._executors:
                    return
                # Advance the stops. A function in a thread cannot be killed, so its attempt is abandoned instead.
                abandoned = self._stops.enforce()
                for run, executor in abandoned:
                    self._remove(executor, self._executors[executor], run.start.fence)
                # A stopped attempt whose kill waits for its neighbours lends its slot, as a waiting parent does.
                if self._stops.lend_slots():
                    self.changed.notify_all()
                # End the executors whose time has passed, and start those that are missing.
                self._processes.tick()
                orphans = self._orphans.take_due(self._lease.is_draining)
                is_slow = self._processes.find_slow_starts()
                is_exiting = any(state.exit_at is not None for state in self._executors.values())
                has_timers = bool(self._stops or self._orphans) or is_exiting

            # Report the results without holding the lock.
            if is_slow:
                self._note(f"a process is still importing its modules or calling its hooks after {SLOW_START:g} s")
            for run, why in orphans:
                run.owner.hand_back(run, why)
            for run, _ in abandoned:
                run.end(Failed(run.start.fence, "it did not stop, and its thread cannot be ended"))
            self._timer_wakeup.wait(TICK if has_timers else LAUNCH_PAUSE)


#: Time in seconds from the order to stop a function to the end of its process.
GRACE = 3.0

#: Time in seconds for which a pool that closes waits for an executor that can call the hooks for aborted tasks.
ABORT_WAIT = 5.0

#: The part of its time limit for which an attempt may wait for the start of a process.
START_WAIT_SHARE_MAX = 0.01

#: Time in seconds between two checks of the timers, while there are any.
TICK = 0.05
