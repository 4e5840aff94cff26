"""Runs functions in an executor, as its supervisor tells it to.

The supervisor is the part of a worker that talks to the cluster, and the executor is one of its processes or threads.
One thread of the executor receives the supervisor's messages. It turns each ``Start`` into a ``Job``, and passes that
to a thread or to the event loop. An ``async`` function that waits may *lend* its slot, so that another task can start.

A *job* here is one attempt in this executor, and is unrelated to the jobs of the cluster. It is identified by its
fencing token, the ``fence``. Its *work* is what its function has started: threads, coroutines and programs. A *hook* is
a callback of the application, for example for the start of the process.

An attempt passes through these methods of ``Runner``:

1. ``_listen`` receives its ``Start``, and ``_start`` chooses the thread or the event loop for it.
2. ``_serve_queue`` or ``_start_async`` calls the function.
3. ``_finish`` takes the outcome. If some of the work may still be running, ``_await_work`` waits for it.
4. ``_report`` sends the outcome to the supervisor.

While the function runs, its ``Attempt`` calls a ``_RunnerHost``, for example to save a checkpoint. The hosts of one
executor reach the supervisor through a shared ``_Uplink``.
"""

from __future__ import annotations

import asyncio
import importlib
import inspect
import itertools
import json
import logging
import os
import sys
import threading
import time
import traceback
from collections.abc import Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextvars import Context, copy_context
from dataclasses import dataclass
from functools import partial
from queue import SimpleQueue
from types import ModuleType
from typing import Any

from .._attempt.host import Host
from .._attempt.state import Assignment, state_of
from .._base.clock import now
from .._fork import process
from .._forms.fields import date_of, encoded
from .._forms.released.inputs import header_in
from .._forms.values import dumps
from .._http import Transport
from .._http.find import Place
from .._processes.hooks import STOP_HOOKS
from .._submission.describe import call_of
from .._submission.hooks import ABORT_HOOKS, tell_aborted
from .._submission.undo import record_undo
from .._workflows.cache import StepCache
from .._workflows.cluster import ClusterStore
from .._workflows.workflow import Workflow
from ..attempts import RUNNERS, Attempt
from ..errors import Stopped, TaskFailed, TenureError, of_problem
from ..steps._coroutines import in_thread
from ..tasks import START_HOOKS, TaskFunction
from . import green, threads
from .context import await_hook, copy_for_attempt, own_flask_context
from .job import Job
from .loop import LoopThread
from .messages import (
    PLACE,
    Abandon,
    Aborted,
    Answer,
    Awaited,
    Broken,
    Channel,
    Done,
    Exit,
    Failed,
    Lease,
    Message,
    Outcome,
    Output,
    Overdue,
    Progress,
    Ready,
    Request,
    Start,
    Stop,
    Suspended,
    Suspension,
    Waiting,
    pack,
)
from .work import Work


class Runner:
    """Runs functions in threads and in an event loop.

    The thread that calls :meth:`run` calls the hooks, and is the first choice for each function. So with one slot, a
    function can use signals, and connections that are bound to the thread that has opened them.

    An executor that is a process uses a subclass, which can override ``prepared``, ``receive``, ``handle`` and ``end``.
    """

    #: True if the executor is a whole process, which the supervisor can kill, and not a thread.
    owns_process = False

    def __init__(
        self, channel: Channel, functions: Mapping[str, TaskFunction[Any, Any]], async_max: int = 0, executors: int = 1
    ) -> None:
        self.channel = channel
        #: The attempts whose end has not been reported yet, by their fences.
        self.jobs: dict[int, Job] = {}
        self._functions = functions
        self._uplink = _Uplink(channel)
        #: Warnings for the supervisor, which are sent with ``Ready``.
        self._notes: list[str] = []
        #: The context variables after the imports and the hooks.
        self._context = Context()
        self._loop: LoopThread | None = None
        self._starting_loop = threading.Lock()
        #: The ``async`` functions that wait, oldest first. The value is true if the function has lent its slot, which
        #: only the first ``async_max`` of them may do.
        self._awaiting: dict[Job, bool] = {}
        self._async_max = async_max
        #: The number of executors of this worker. They divide Django's connections among themselves.
        self._executor_count = executors
        #: The module that manages the connections of Django, if the application uses them.
        self._django: ModuleType | None = None
        #: The threads that call the hooks for aborted tasks.
        self._abort_threads: list[threading.Thread] = []
        #: The queues of the threads without a job. The last one gets the next job.
        self._idle_queues: list[SimpleQueue[Job | None]] = []
        #: The queue of the thread that calls :meth:`run`.
        self._main_queue: SimpleQueue[Job | None] = SimpleQueue()
        self._is_main_idle = True
        self._is_ending = False

    def run(self) -> None:
        """Call the hooks, and then run attempts until the supervisor says that none follow."""
        try:
            if reason := self._call_start_hooks():
                self.channel.send(Broken(reason))
            else:
                self.prepared()
                self._context = copy_context()
                threads.pass_attempts_on()  # Threads that a function starts then belong to its attempt.
                RUNNERS[self] = self.owns_process  # This is the registry of the runners in this process.

                # Another thread receives the messages, while this one runs functions until the executor must end.
                threading.Thread(target=self._listen, name="tenure-orders", daemon=True).start()
                self.channel.send(self._ready())
                self._serve_queue(self._main_queue)

                for thread in self._abort_threads:
                    thread.join()
                self._call_stop_hooks()
        finally:
            RUNNERS.pop(self, None)
            if self._loop is not None:
                self._loop.close()
            self._uplink.close()
            if self._django is not None:
                self._django.close_all()

    def prepared(self) -> None:
        """Called after the start hooks, and before the executor reports that it is ready. It is for subclasses."""

    def receive(self) -> list[Message] | None:
        """Return the next messages of the supervisor, or ``None`` if it has ended."""
        return self.channel.receive()

    def handle(self, message: Message) -> None:
        """Carry out a message of the supervisor."""
        if isinstance(message, Start):
            self._start(message)
        elif isinstance(message, Stop) and (job := self.jobs.get(message.fence)):
            job.attempt.stop()
        elif isinstance(message, Abandon) and (job := self.jobs.get(message.fence)):
            # The code of a step is blocked, but other attempts still need this process. `_await_work` may give it up.
            job.may_abandon_steps = True
        elif isinstance(message, Aborted):
            self._call_abort_hooks(message)
        elif isinstance(message, Lease):
            # Leases arrive regularly, so each is also the occasion to report the status of all jobs.
            self._uplink.lease = message
            if news := [one for job in self.jobs.copy().values() for one in _status_messages(job)]:
                self.channel.send(*news)
        elif isinstance(message, Answer):
            self._uplink.resolve(message)

    def end(self, outcome: Outcome) -> None:
        """Tell the supervisor that a function has ended."""
        self.channel.send(outcome)

    def _call_start_hooks(self) -> str | None:
        """Call the hooks, and return the reason if the executor cannot start."""
        try:
            for hook in START_HOOKS:
                # A library such as gevent may have replaced threads with greenlets, which prevents the start.
                if reason := green.obstacle():
                    return reason
                if inspect.iscoroutine(called := hook()):
                    await_hook(called, self._event_loop())
            self._plug_in_django()  # A hook may have set Django up.
        except BaseException:
            return traceback.format_exc()
        return green.obstacle()

    def _call_stop_hooks(self) -> None:
        for hook in reversed(STOP_HOOKS):
            try:
                if inspect.iscoroutine(called := hook()):
                    await_hook(called, self._event_loop())
            except Exception:
                logging.getLogger("tenure").exception("the hook %r has failed", hook)

    def _plug_in_django(self) -> None:
        """Register the hooks for Django's database connections, if the application uses them.

        An ``async`` function keeps its connection while it lends its slot. So this also lowers the number of functions
        that may lend their slots, to limit the connections.
        """
        if "django.db" in sys.modules:
            self._django = importlib.import_module("tenure.django._connections")
            if (bound := self._django.awaiting_max()) is not None:
                self._async_max = min(self._async_max, bound // self._executor_count)

    def _ready(self) -> Ready:
        """Return the message that announces this executor, with its task types and what their decorators declare."""
        settings = {name: value for name, value in os.environ.items() if name.startswith("TENURE_")}
        functions = [(str(kind), one) for kind, one in self._functions.items()]
        declared = {
            "defaults": {kind: fields for kind, one in functions if (fields := one._defaults())},
            "modules": {kind: one._identity["module"] for kind, one in functions if one._identity},
            "safeguards": {kind: fields for kind, one in functions if (fields := one._safeguards())},
        }
        for kind, one in self._functions.items():
            if lacking := ", ".join(one._left_to_submitter()):
                self._notes.append(f"if `{kind}` is submitted by its name, the submission must set {lacking}")
        # An option may be a member of an enum, which a message cannot carry.
        declared = json.loads(json.dumps({name: by_kind for name, by_kind in declared.items() if by_kind}))
        return Ready(sorted(map(str, self._functions)), settings, declared, self._notes, bool(ABORT_HOOKS))

    def _event_loop(self) -> asyncio.AbstractEventLoop:
        with self._starting_loop:
            self._loop = self._loop or LoopThread()
        return self._loop.loop

    def _listen(self) -> None:
        try:
            while (messages := self.receive()) is not None and not any(isinstance(one, Exit) for one in messages):
                for message in messages:
                    self.handle(message)
            # The last batch of messages contains `Exit`. No attempt starts any more, but the abort hooks still run.
            for message in messages or ():
                if isinstance(message, Aborted):
                    self._call_abort_hooks(message)
        finally:
            self._is_ending = True
            self._uplink.end_requests()
            for queue in (self._main_queue, *self._idle_queues):
                queue.put(None)

    def _start(self, start: Start) -> None:
        """Start an attempt in the event loop if it is ``async``, or else in an idle thread or a new one."""
        job = self.jobs[start.fence] = Job(start, self._attempt(start), self._functions.get(start.kind))
        # An earlier task may have imported a library that replaces threads with greenlets.
        if reason := green.obstacle():
            self.channel.send(Broken(reason))
            self._finish(Failed(start.fence, reason))
        elif start.gpu_ids and (holders := self._jobs_sharing_gpus(job)):
            threading.Thread(
                target=self._call_when_gpus_are_free, args=(holders, job), name="tenure-task", daemon=threads.DAEMON
            ).start()
        elif job.function is not None and job.function._is_async:
            self._event_loop().call_soon_threadsafe(self._start_async, job, context=copy_for_attempt(self._context))
        elif self._is_main_idle:
            self._is_main_idle = False
            self._main_queue.put(job)
        elif self._idle_queues:
            self._idle_queues.pop().put(job)
        else:
            queue: SimpleQueue[Job | None] = SimpleQueue()
            queue.put(job)
            threading.Thread(target=self._serve_queue, args=(queue,), name="tenure-task", daemon=threads.DAEMON).start()

    def _serve_queue(self, queue: SimpleQueue[Job | None]) -> None:
        """Run the jobs of one queue in this thread, until the queue yields ``None``."""
        while not self._is_ending and (job := queue.get()) is not None:
            outcome = self._call(job)
            # Mark this thread as idle first, because the next attempt may come as soon as `_finish` has reported.
            if queue is self._main_queue:
                self._is_main_idle = True
            else:
                self._idle_queues.append(queue)
            self._finish(outcome)

    def _call(self, job: Job) -> Outcome:
        return copy_for_attempt(self._context).run(job.call, self._event_loop)

    def _jobs_sharing_gpus(self, job: Job) -> set[int]:
        """Return the fences of the other functions that have a GPU of this job. A thread can outlast its attempt."""
        own, jobs = set(job.start.gpu_ids), self.jobs.copy()
        return {fence for fence, other in jobs.items() if other is not job and own.intersection(other.start.gpu_ids)}

    def _call_when_gpus_are_free(self, holders: set[int], job: Job) -> None:
        job.attempt.log("waits for its GPUs, which the function of a stopped attempt still holds")
        while not job.attempt.stopped.wait(WORK_PAUSE):
            if not any(fence in self.jobs for fence in holders):
                self._finish(self._call(job))
                return
        self._finish(job.failed(Stopped()))

    def _start_async(self, job: Job) -> None:
        running = job.spawn(job.call_async(), partial(self._finish_async, job))
        if self._async_max:
            # This runs after the coroutine has reached its first real wait, so a function without one keeps its slot.
            running.get_loop().call_soon(self._lend_slot_if_waiting, job, running)

    def _lend_slot_if_waiting(self, job: Job, running: asyncio.Future[Outcome]) -> None:
        if not running.done():
            self._awaiting[job] = False
            self._lend_slots_of_waiting_jobs()

    def _lend_slots_of_waiting_jobs(self) -> None:
        for job, has_lent in list(itertools.islice(self._awaiting.items(), self._async_max)):
            if not has_lent:
                self._awaiting[job] = True
                # This message lends the slot. The attempt itself continues.
                self.channel.send(Suspended(job.start.fence))

    def _finish_async(self, job: Job, running: asyncio.Future[Outcome]) -> None:
        # A coroutine that is cancelled before it has begun has no outcome.
        self._finish(job.failed(Stopped()) if running.cancelled() else running.result())
        if self._awaiting.pop(job, False):
            self._lend_slots_of_waiting_jobs()

    def _finish(self, outcome: Outcome) -> None:
        """Report the outcome of a function, but first wait for its work if the attempt was stopped or has timed out."""
        job = self.jobs[outcome.fence]
        # A step can end the attempt, for example to sleep. `ending` then has its exception, and is *overdue* if the
        # function's code has not ended in time after that.
        attempt, ending = job.attempt, job.state.ending
        # Code of the attempt may still run if a step is active, for example after its timeout, if the ending is
        # overdue, or if it was a cancellation. Neither the step's next try nor its undo task may overtake that code.
        may_still_run = (
            job.state.steps.are_active or ending.is_overdue() or isinstance(ending.error, asyncio.CancelledError)
        )
        if attempt.stopped.is_set() or may_still_run:
            threading.Thread(target=self._await_work, args=(job, outcome), name="tenure-stop", daemon=True).start()
        else:
            self._report(outcome)

    def _await_work(self, job: Job, outcome: Outcome) -> None:
        """Report the end of an attempt when its work has ended, since the next attempt may then begin."""
        attempt, steps, work = job.attempt, job.state.steps, Work.of(job.attempt)
        # An attempt with resources waits without a limit, because its work may still use them.
        end = float("inf") if attempt.resources else now() + WORK_TIMEOUT
        while (steps.are_active or not work.has_ended()) and not self._is_ending:
            # Give up after the timeout. The exception is a stopped attempt in an executor that is a process, because
            # the supervisor will kill that process.
            if now() >= end and not (self.owns_process and attempt.stopped.is_set()):
                break
            # `abandon_calls` gives up the blocked calls in thread pools. It returns false if there is other work, too.
            if job.may_abandon_steps and steps.running and work.abandon_calls():
                self.channel.send(Output(outcome.fence, ABANDONED, None))
                break
            time.sleep(WORK_PAUSE)
        self._report(outcome)

    def _report(self, outcome: Outcome) -> None:
        job = self.jobs.pop(outcome.fence)
        job.state.has_ended = True
        # A task that is done needs no cached steps. After a pause, they could be stale: an operator may remove a step
        # that ended between two pages of the last read, and the cache cannot detect that (see `_workflows/cache.py`).
        if isinstance(outcome, Done) or (isinstance(outcome, Suspension) and outcome.pause):
            self._uplink.steps.forget(job.start.task)
        self.end(outcome)

    def _call_abort_hooks(self, aborted: Aborted) -> None:
        """Call the hooks for a task that a stop, a crash or a refused result has ended permanently."""
        attempt = self._attempt(Start(*aborted.start), is_aborted=True)
        state_of(attempt).has_ended = True
        attempt.stop()
        error = TaskFailed(f"{attempt.task}: {aborted.message}", task=attempt.task, state=aborted.state)

        def tell() -> None:
            with own_flask_context():
                tell_aborted(attempt, error)

        thread = threading.Thread(
            target=copy_for_attempt(self._context).run, args=(tell,), name="tenure-abort", daemon=True
        )
        thread.start()
        self._abort_threads = [*filter(threading.Thread.is_alive, self._abort_threads), thread]

    def _attempt(self, start: Start, *, is_aborted: bool = False) -> Attempt:
        """Build the ``Attempt`` that the function sees, and attach its private ``Assignment`` and its host."""
        attempt = Attempt(
            task=start.task,
            attempt=start.attempt,
            fence=start.fence,
            once_key=start.once_key,
            checkpoint=start.checkpoint,
            previous=start.previous,
            kind=start.kind,
            headers=start.headers,
            parent=start.parent,
            planned_at=date_of(start.planned_at),
            resources=start.resources,
            gpu_ids=start.gpu_ids,
        )
        attempt.restarts = start.restarts
        input = start.payload, header_in(start.headers or {}, start.kind)
        function = self._functions.get(start.kind)
        is_in_workflow = start.has_steps or start.is_child or start.undoes_step
        assignment = Assignment(
            function,
            input,
            is_in_workflow,
            start.step_key,
            start.may_repeat,
            start.undoes_step,
            start.undoes,
            deadline=now() + (start.timeout or float("inf")),
        )
        # An aborted task certainly has no retry left. For any other task, the host has to ask the cluster.
        known_retry = False if is_aborted else None
        host = _RunnerHost(self._uplink, start, known_retry, is_async=bool(function and function._is_async))
        state_of(attempt).assign(host, assignment, has_steps=start.has_steps)
        return attempt


class _Uplink:
    """The lease, the requests to the supervisor and the cache of steps, which the attempts of an executor share."""

    def __init__(self, channel: Channel) -> None:
        self.channel = channel
        self.lease = Lease(float("inf"))
        #: True if the process is about to be ended, so that tasks with steps should continue in another one.
        self.hands_over = False
        self.steps = StepCache()
        self._process = process()
        self._has_ended = False
        self._numbers = itertools.count()
        self._pending: dict[int, Future[Any]] = {}
        #: The connections to the cluster, from their first use on.
        self._http: Transport | None = None

    @property
    def is_forked(self) -> bool:
        """True in a process that a function has forked. It must not use the channel."""
        return process() != self._process

    def connect(self, fence: int) -> Transport:
        self._refuse_forks()
        if self._http is None:
            # The supervisor says how to reach its cluster. A pinned transport never switches to another cluster.
            self._http = Transport(Place.unpacked(self.request(fence, PLACE, {}))).pinned()
        return self._http

    def request(self, fence: int, verb: str, body: dict[str, Any]) -> Any:
        """Send a request to the supervisor, and wait for its response."""
        self._refuse_forks()
        number = next(self._numbers)
        request = self._pending[number] = Future()
        if self._has_ended:
            raise Stopped
        self.channel.send(Request(fence, number, verb, body))
        return request.result()

    def resolve(self, answer: Answer) -> None:
        if request := self._pending.pop(answer.number, None):
            if answer.problem is None:
                request.set_result(answer.value)
            else:
                request.set_exception(of_problem(0, answer.problem))

    def end_requests(self) -> None:
        """Fail the pending requests and all later ones."""
        self._has_ended = True
        for request in self._pending.copy().values():
            request.set_exception(Stopped())

    def close(self) -> None:
        if self._http is not None:
            self._http.close()

    def _refuse_forks(self) -> None:
        if self.is_forked:
            raise TenureError("a forked child cannot use the attempt of its parent process", code="usage")


@dataclass
class _RunnerHost(Host):
    """Provides the services that one ``Attempt`` needs, through the supervisor or directly from the cluster.

    ``save`` stores a checkpoint, ``undo`` records an undo task, and ``write`` adds a line to the task's log. ``lend``
    lends the slot or takes it back. ``has_lease`` says if the code of a step may begin, ``is_draining`` if the task
    should continue on another worker, and ``has_retry`` if another attempt can follow a failure. ``open_steps`` creates
    the object that runs and stores the task's steps.
    """

    uplink: _Uplink
    start: Start
    #: The result of :meth:`has_retry`, if it needs no request.
    known_retry: bool | None
    is_async: bool = False

    def save(self, state: Any) -> None:
        self.uplink.request(self.start.fence, "checkpoint", encoded(dumps(state).encode(), "checkpoint"))

    def undo(self, kind: Any, args: Sequence[Any], options: Mapping[str, Any]) -> None:
        def send(body: dict[str, Any]) -> None:
            # A string may be a member of an enum, which a message cannot carry.
            self.uplink.request(self.start.fence, "undo", json.loads(json.dumps(body)))

        record_undo(call_of(kind, args, {}), options, send)

    def write(self, offset: int, line: bytes) -> None:
        if not self.uplink.is_forked:
            self.uplink.channel.send(Output(self.start.fence, line, None))
        else:
            print(line.decode(), end="", flush=True)

    def lend(self, is_waiting: bool) -> None:
        if not self.uplink.is_forked:
            self.uplink.channel.send(Waiting(self.start.fence, is_waiting, self.is_async))

    def has_lease(self) -> bool:
        # `survives` is the time in seconds for which this attempt may outlast the worker's lease.
        return now() < self.uplink.lease.until + self.start.survives

    def is_draining(self) -> bool:
        return self.uplink.lease.is_draining or self.uplink.hands_over

    def has_retry(self, attempt: Attempt) -> bool:
        if self.known_retry is not None:
            return self.known_retry
        try:
            budget = self._connect().send("GET", f"/v1/tasks/{attempt.task}/explain").json().get("budget")
        except TenureError:
            return False
        return bool(budget and budget["failures"] < budget["retries"])

    async def prefetch_retry(self, attempt: Attempt) -> None:
        self.known_retry = await in_thread(self.has_retry, attempt)

    def open_steps(self, attempt: Attempt) -> Workflow:
        function, store = state_of(attempt).assignment.function, ClusterStore(attempt, self._connect, self.uplink.steps)
        return Workflow(attempt, store, function.retry_on if function else None, has_steps=self.start.has_steps)

    def asyncio_tasks(self, attempt: Attempt) -> Iterable[asyncio.Task[Any]]:
        return Work.of(attempt).tasks()

    def _connect(self) -> Transport:
        return self.uplink.connect(self.start.fence)


def _status_messages(job: Job) -> Iterator[Message]:
    """Yield the status messages about a job that the executor sends in response to each lease."""
    fence, attempt = job.start.fence, job.attempt
    if progress := job.progress():
        yield Progress(fence, **progress)
    if (tasks := job.state.waits.tasks()) != job.awaited:
        job.awaited = tasks
        yield Awaited(fence, tasks)
    if job.state.ending.is_overdue() and not attempt.stopped.is_set():
        yield Output(fence, b"[tenure: a step has ended this attempt, but its code goes on; stopping it]\n", None)
        yield Overdue(fence, pack(job.ending()))


ABANDONED = b"[tenure: the code of a step is still blocked; it is abandoned, and stops when its call returns]\n"

#: Time in seconds between two checks of the work of a stopped attempt.
WORK_PAUSE = 0.05

#: Time in seconds after which these checks end, unless the supervisor is going to end the process.
WORK_TIMEOUT = 30.0
