"""Sends the output and the outcomes of attempts to the node.

The pool that runs the functions calls :class:`Reports` when an attempt prints, makes a request or ends. The requests to
the node are made by background threads. A ``Run`` is the worker's record of one attempt, and ``run.start`` is the order
that has started it, with the attempt's id, fencing token and options.

The *report* of an attempt's end has one of four verbs: ``complete`` for a result, ``fail``, ``suspend`` for a wait or a
pause, and ``release``, which hands the attempt back. If the node refuses a report, a short failure with the reason
takes its place. If a result reaches no node, the attempt is handed back, because its function has not failed.

``end`` turns an outcome into a report. Small results go out in batches, with their logs, in ``_send_results``. Every
other report goes through ``_report``, which first sends the rest of the attempt's log and then calls ``_deliver``.

A *registration* is the worker's membership at a node, which lasts as long as its lease of ``ttl`` seconds is renewed.
The ``Link`` makes the requests to that node. A worker *moves* when it resumes its registration at another node (see
:mod:`.link`). An attempt *survives* if it has the option ``survive_outage``: it may then continue for
``start.survives`` seconds after the end of the lease.

These flags of a ``Run`` change what is reported:

* ``is_stopped``: the function was asked to stop, so its outcome may be partial.
* ``is_late``: the worker has stopped it at its time limit. It fails, whatever it has returned.
* ``is_given_up``: the worker has stopped it because the lease ended. Its outcome is not reported.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

from .._base.clock import now
from .._base.text import sendable
from .._calls.results import way_out
from .._forms.fields import encoded
from .._http import is_transient
from ..errors import Lost, NotFound, TenureError, Unavailable
from .batches import Batches
from .link import Link, Moved
from .messages import PLACE, Aborted, Answer, Done, Failed, Outcome, Request, Suspension
from .pool import Run


@dataclass(frozen=True)
class Notes:
    """The callbacks that receive the log lines of a worker."""

    #: Gets the lines about the worker, and about attempts without a result.
    event: Callable[[str], None]
    #: Gets a line for the beginning and for the result of each attempt.
    routine: Callable[[list[str]], None]


@dataclass
class _Log:
    """The output of an attempt that is not sent yet."""

    data: bytearray = field(default_factory=bytearray)
    #: The number of bytes before it.
    offset: int = 0
    is_flush_scheduled: bool = False
    #: Held during a request, so that the parts arrive in order.
    sending: threading.Lock = field(default_factory=threading.Lock)


class Reports:
    """The reports of one registration.

    ``results`` collects small results into batches. ``is_lost`` returns true if the registration has no lease.
    ``on_end`` gets the attempts about which nothing more will be sent. ``on_abort`` is explained in ``_report``.
    """

    def __init__(
        self,
        link: Link,
        notes: Notes,
        results: Batches,
        is_lost: Callable[[], bool],
        on_end: Callable[[list[Run]], None],
        on_abort: Callable[[Aborted], None] | None,
    ) -> None:
        self._link = link
        self._notes = notes
        self._is_lost = is_lost
        self._on_end = on_end
        self._on_abort = on_abort
        self._threads = ThreadPoolExecutor(THREADS_MAX, thread_name_prefix="tenure-report")
        self._lock = threading.Lock()
        self._logs: dict[Run, _Log] = {}
        #: The attempts whose output is being collected, each with the time at which it is sent, the earliest first.
        self._flush_times: dict[Run, float] = {}
        #: True while a thread runs ``_flush_when_due``.
        self._has_flush_timer = False
        self._is_closed = threading.Event()
        #: Small results without effects.
        self._results = results
        for _ in range(BATCHES_MAX):
            threading.Thread(target=self._send_results, name="tenure-results", daemon=True).start()

    def close(self) -> None:
        """Send nothing more."""
        self._is_closed.set()
        self._results.close()
        self._threads.shutdown(wait=False)

    def write(self, run: Run, data: bytes) -> None:
        """Add to the log of an attempt. The bytes are sent after a short pause, together with later ones."""
        with self._lock:
            log = self._logs.setdefault(run, _Log())
            log.data += data
            # Drop the oldest bytes if too many are unsent. The node sees the gap from the offset, and notes it.
            dropped = max(0, len(log.data) - UNSENT_MAX)
            del log.data[:dropped]
            log.offset += dropped
            if not log.is_flush_scheduled:
                log.is_flush_scheduled, self._flush_times[run] = True, now() + LOG_PAUSE
                self._has_flush_timer = self._has_flush_timer or self._in_background(self._flush_when_due)

    def request(self, run: Run, request: Request, answer: Callable[[Answer], None]) -> None:
        """Forward a function's request, such as a checkpoint, to the node. ``answer`` receives the outcome."""

        def send() -> None:
            problem = None
            try:
                self._link.send_until_delivered(
                    request.verb, {"fence": request.fence, **request.body}, outage=run.start.survives
                )
            except TenureError as error:
                problem = {**vars(error), "detail": error.message}
            finally:
                answer(Answer(request.number, problem))

        # With `PLACE`, the function asks how to reach the worker's cluster. The worker knows that without the node.
        if request.verb == PLACE:
            answer(Answer(request.number, None, self._link.place().packed()))
        elif not self._in_background(send):
            answer(Answer(request.number, {"code": "lost", "detail": "the worker has lost its lease"}))

    def end(self, run: Run, outcome: Outcome) -> None:
        """Report the outcome of an attempt whose function has ended."""
        name = f"{run.start.attempt} {run.start.kind}"
        run.has_outcome, run.duration = True, now() - run.since
        if run.is_late:  # The worker has stopped it at its time limit.
            outcome = Failed(run.start.fence, f"timed out after {run.start.timeout:g}s")

        if isinstance(outcome, Failed):
            self.write(run, (outcome.trace or f"{outcome.message}\n").encode())
            self._in_background(self._report, run, "fail", _failure(run, outcome))
            self._notes.event(f"{name}: {'stopped' if run.is_stopped else 'failed'}: {outcome.message}")
            for line in outcome.trace.splitlines():
                self._notes.event(f"  {line}")
            return
        if isinstance(outcome, Suspension):
            self._suspend(run, outcome)
            return

        # The function has returned a result.
        run.has_steps = outcome.has_steps
        if not outcome.effects and not run.is_stopped and self._hold_log(run, BATCHED_RESULT_MAX - len(outcome.output)):
            self._results.add(run, outcome)
        else:
            self._in_background(self._report, run, "complete", _result(run, outcome))
            self._note_done([run])

    def hand_back(self, run: Run, why: str) -> None:
        """Return an attempt to the cluster without an outcome."""
        self.write(run, f"{why}\n".encode())
        self._in_background(self._report, run, "release", {"fence": run.start.fence, "message": why})
        self._notes.event(f"{run.start.attempt} {run.start.kind}: handed back: {why}")

    def _suspend(self, run: Run, suspension: Suspension) -> None:
        """Report that an attempt has ended because its task restarts, waits for a step, or pauses."""
        name = f"{run.start.attempt} {run.start.kind}"
        report = {"attempt": run.start.attempt, "fence": suspension.fence, "name": suspension.step}
        if "restart" in suspension.details:
            self._notes.routine([f"{name}: restarts"])
        elif suspension.pause is None:
            self._notes.routine([f"{name}: waits for `{suspension.step}`"])
        else:
            report["pause"] = suspension.pause
            self._notes.event(f"{name}: pauses: {suspension.pause}")
        self._in_background(self._report, run, "suspend", {**report, **suspension.details})

    def _hold_log(self, run: Run, room: int) -> bool:
        """Keep a log for the batch of its result. Returns false if it exceeds ``room`` bytes, or if a part has left."""
        with self._lock:
            if (log := self._logs.get(run)) is None:
                return room >= 0
            # A log without a flush time is being sent.
            return not log.offset and len(log.data) <= room and self._flush_times.pop(run, None) is not None

    def _note_done(self, runs: list[Run]) -> None:
        self._notes.routine([f"{run.start.attempt} {run.start.kind}: done after {run.duration:.3f} s" for run in runs])

    def _in_background(self, function: Callable[..., None], *args: Any) -> bool:
        """Call a function in another thread. Returns false if that is not possible any more."""
        try:
            self._threads.submit(function, *args)
        except RuntimeError:  # The registration or the program has ended.
            return False
        return True

    def _flush_when_due(self) -> None:
        """Send each log at its time, until no output is being collected. A short attempt ends before that time."""
        left = 0.0
        while not self._is_closed.wait(left):
            with self._lock:
                if not self._flush_times:
                    self._has_flush_timer = False
                    return
                run, due = next(iter(self._flush_times.items()))
                if not (left := max(0.0, due - now())):
                    del self._flush_times[run]
                    self._in_background(self._flush, run, self._logs[run])

    def _flush(self, run: Run, log: _Log) -> None:
        """Send the unsent part of a log."""
        with log.sending:
            with self._lock:
                data, offset = bytes(log.data), log.offset
                log.data, log.offset, log.is_flush_scheduled = bytearray(), offset + len(data), False
            for first in range(0, len(data), LOG_PART_MAX):
                body = {
                    "fence": run.start.fence,
                    "offset": offset + first,
                    **encoded(data[first : first + LOG_PART_MAX], "output"),
                }
                if not self._send_output(run, body):
                    return  # Lost output is no reason to fail.

    def _send_output(self, run: Run, body: dict[str, Any]) -> bool:
        """Send a part of a log, and return true on success. An attempt that survives outages waits for the node."""
        # The worker notices an outage within one lease, and then tries to move.
        end = now() + self._link.ttl
        while True:
            survives = run.start.survives > 0 and self._link.can_move and not run.is_stopped and not run.is_given_up
            if survives and not self._link.is_settled.is_set():
                # A move is in progress, so wait for it. The old node might accept the output when its outage ends, but
                # readers look for the log at the new node.
                end = now() + self._link.ttl
            else:
                try:
                    self._link.ask_or_move("log", body, timeout=self._link.ttl / 2)
                    return True
                except TenureError as error:
                    if not (survives and isinstance(error, (NotFound, Unavailable)) and now() < end):
                        return False
            time.sleep(0.2)

    def _send_results(self) -> None:
        """Send batches of small results until ``close`` is called."""
        while batch := self._results.take():
            self._note_done([run for run, _ in batch])
            recorded: set[int] = set()
            if not self._is_lost():
                with self._lock:
                    logs = {run: encoded(bytes(self._logs[run].data), "log") for run, _ in batch if run in self._logs}
                body = {"results": [{**_result(run, done), **logs.get(run, {})} for run, done in batch]}
                with suppress(TenureError):
                    recorded.update(self._link.ask("results", body, timeout=self._link.ttl / 4, once=True)["recorded"])
            ended = [run for run, done in batch if done.fence in recorded]
            with self._lock:
                for run in ended:
                    self._logs.pop(run, None)
            self._on_end(ended)
            # Send the remaining results one by one. Unlike a batch, a single report is repeated at the next node if the
            # worker moves, and its response gives the reason for a refusal.
            for run, done in batch:
                if done.fence not in recorded:
                    self._in_background(self._report, run, "complete", _result(run, done))

    def _report(self, run: Run, verb: str, report: dict[str, Any]) -> None:
        """Send the rest of an attempt's log and then its end, and tell the registration that it is finished."""
        # A task can end in ways that the application's code around the function does not see: by a stop, a crash, a
        # hand-back or a refused result. The application learns of these through `on_abort`. Any result may still be
        # refused, so `may_be_aborted` is cleared only after its delivery.
        may_be_aborted = run.is_stopped or run.has_lost_process or verb in ("release", "complete")
        try:
            with self._lock:
                log = self._logs.pop(run, None)
                self._flush_times.pop(run, None)

            # An attempt that was stopped because the lease ended (`is_given_up`) is not reported. The node has not
            # ordered that stop, so it would accept the partial result of the interrupted function. Once the
            # registration is lost, only an attempt that survives outages is still reported.
            survives = run.start.survives > 0 and self._link.can_move
            if not run.is_given_up and (survives or not self._is_lost()):
                if log is not None:
                    self._flush(run, log)
                self._deliver(run, verb, report)
                if verb == "complete" and not run.is_stopped:
                    may_be_aborted = False
            elif run.needs_release and self._link.can_move:
                # The attempt was given up, but the new node counts its resources as taken until it is handed back.
                self._deliver(run, "release", {"fence": run.start.fence, "message": "the worker had lost its lease"})
        except Lost as error:
            if verb == "complete":
                self._notes.event(str(error))
        except Exception as error:
            self._notes.event(f"{run.start.attempt}: its result was not recorded: {error}")
        finally:
            if may_be_aborted:
                self._call_on_abort(run)
            self._on_end([run])

    def _call_on_abort(self, run: Run) -> None:
        try:
            if self._on_abort and (aborted := self._await_abort(run)):
                self._on_abort(aborted)
        except Exception as error:
            self._notes.event(f"{run.start.attempt}: `on_abort` is not called because of {error!r}")

    def _await_abort(self, run: Run) -> Aborted | None:
        """Wait until the cluster has recorded an attempt's end. Returns the argument for ``on_abort``, if it is due."""
        end = now() + COMMIT_TIMEOUT
        while now() < end and not self._is_lost():
            if task := self._link.read_task(run.start.task):
                state = task["state"]
                # The task has succeeded, will run again, or has had a later attempt, so this end does not abort it.
                if state in ("pending", "done") or not run.start.attempt.endswith(f"#{task['attempts']}"):
                    break
                if task["is_final"]:
                    return Aborted(tuple(run.start), state, task.get("message") or f"the task is {state}")
            time.sleep(0.1)
        return None

    def _deliver(self, run: Run, verb: str, report: dict[str, Any]) -> None:
        """Send a report. If it does not get through, send a substitute, so that the attempt still ends.

        The substitute is a suspension, a hand-back or a short failure, whichever applies first. After the last two, the
        error is raised again for the caller to log.
        """
        try:
            # With `moves`, this raises `Moved` if the worker has moved since a node ordered the attempt to stop.
            self._link.send_until_delivered(
                verb, report, timeout=2 * self._link.ttl, outage=run.start.survives, moves=run.moves_at_stop
            )
        except Lost:
            raise  # The attempt is no longer this worker's, so no substitute is needed.
        except Moved:
            # The previous node has ordered a stop of which the new one does not know, so a result may be partial.
            release = {"fence": run.start.fence, "message": "the worker's previous node has stopped it"}
            self._link.send_until_delivered("release", release, timeout=2 * self._link.ttl, outage=run.start.survives)
        except TenureError as error:
            if (substitute := _suspension_for(run, verb, report, error)) is not None:
                self._deliver(run, "suspend", substitute)
                return

            # Hand back an attempt whose suspension has not got through, or whose result has reached no node.
            is_undelivered = verb == "complete" and isinstance(error, Unavailable)
            if verb == "suspend" or is_undelivered:
                # The attempt is handed back and not failed, because a failure could undo the steps, and would claim
                # that an at-most-once task had no success. After a wait, the next attempt suspends again.
                what = "result" if is_undelivered else "wait"
                why = sendable(f"its {what} was not recorded: {error}"[:SHORT_MESSAGE_MAX])
                self._link.send_until_delivered(
                    "release", {"fence": run.start.fence, "message": why}, timeout=2 * self._link.ttl
                )
                raise

            # Otherwise send a short failure. A refused result fails the task permanently. A failure or a hand-back
            # keeps the beginning of its message.
            if verb == "complete":
                retry = isinstance(error, Unavailable)
                message = f"the result was {'not recorded' if retry else 'refused'}: {error}"
            else:
                message, retry = report["message"], report.get("retry", True)
            failure = Failed(run.start.fence, sendable(message[:SHORT_MESSAGE_MAX]), retry)
            self._link.send_until_delivered("fail", _failure(run, failure), timeout=2 * self._link.ttl)
            raise


def _suspension_for(run: Run, verb: str, report: dict[str, Any], error: TenureError) -> dict[str, Any] | None:
    """Return the suspension that replaces a refused report, if there is one."""
    if is_transient(error) or not ("restart" in report or (verb == "complete" and run.has_steps)):
        return None
    # The task pauses instead of failing, because a failure could undo its steps.
    why = f"the {'restart' if 'restart' in report else 'result'} was refused: {error}"
    # A pause waits for no step, so its `name` is empty. `way_out` tells the user how to continue.
    pause = f"{sendable(why[:SHORT_MESSAGE_MAX])}; {way_out(run.start.task)}"
    return {"attempt": run.start.attempt, "fence": run.start.fence, "name": "", "pause": pause}


def _result(run: Run, done: Done) -> dict[str, Any]:
    effects = {"effects": done.effects} if done.effects else {}
    return {"attempt": run.start.attempt, "fence": done.fence, **encoded(done.output, "output"), **effects}


def _failure(run: Run, failed: Failed) -> dict[str, Any]:
    why = {"message": failed.message, "retry": failed.retry, "output": failed.trace}
    delay = {} if failed.delay_ms is None else {"retry_after_ms": failed.delay_ms}
    crash = {"has_crashed": True} if failed.has_crashed else {}
    return {"attempt": run.start.attempt, "fence": failed.fence, **why, **crash, **delay}


#: Maximum number of concurrent single requests.
THREADS_MAX = 128

#: Maximum number of concurrent batches, and the size in bytes of a result and its log above which it is sent alone.
BATCHES_MAX = 2
BATCHED_RESULT_MAX = 2048

#: Size in bytes of the output that may wait for the node, and of the part in one request.
UNSENT_MAX = 4 * 1024 * 1024
LOG_PART_MAX = 128 * 1024

#: Time in seconds for which output is collected.
LOG_PAUSE = 0.02

#: Time in seconds in which the end of an attempt is expected in the state of its task.
COMMIT_TIMEOUT = 3.0

#: Length of the reason in a failure that replaces a report.
SHORT_MESSAGE_MAX = 256
