"""The main loop of a Python worker: it fetches attempts from a node, and renews the lease that lets it run them.

A worker registers at one node, which gives it a session and a lease of ``ttl`` seconds. It then sends two streams of
requests. *Polls* fetch attempts for the free slots of the *pool*, the executor processes or threads that run the task
functions. *Heartbeats* renew the lease, and bring the node's orders to stop attempts. A ``Registration`` does both for
one session. Each attempt is represented by a ``Run``, and identified by its fencing token (``fence``).

Three things can go wrong:

* The node dies. The worker then *moves*: it continues its session at another node, and keeps its attempts.
* No node can be reached before the lease ends. The worker stops its attempts, because they will run again elsewhere.
  Only *survivors*, the attempts with ``survive_outage``, continue for that time, while the worker keeps trying to move.
* Polls fail while heartbeats succeed, for example because the network drops large packets. The lease stays valid, so
  the cluster would leave its tasks with this worker forever. The worker alternates between two remedies: it moves, and
  it hands back the attempts that it has not received. It also moves if the node does not respond to a report, a
  checkpoint or a part of a log.

The methods are in three groups, one for each thread:

1. ``serve`` polls: ``_poll`` calls ``_send_poll``, which calls ``_start``, or ``_recover`` after an error. A function
   runs once for each fencing token, even if the node sends the attempt again.
2. ``_await_stop`` begins the *drain* when the worker is asked to stop: the worker finishes its attempts, and takes no
   new ones. ``serve`` then ends in ``_leave``.
3. ``_maintain_lease`` calls ``_send_heartbeats`` while there is a lease, and ``_survive_outage`` afterwards. Both may
   call ``_move``.

All these threads share the state of the registration and of its pool, under the one lock ``_changed``.

An attempt that waits *lends* its slot, so that a poll can fill it with another task. A *parent* is an attempt that
waits for other tasks. A fourth thread, ``Waits.watch``, looks after the attempts that wait.
"""

from __future__ import annotations

import threading
from collections import deque
from contextlib import suppress
from typing import Any

from .._base.clock import now
from .._base.poll_failures import PollFailures
from .._forms.fields import decoded
from .._http import Hangup, HungUp, Transport, is_transient
from ..errors import NotFound, TenureError
from .batches import SHORT, WANTED_MAX, Batches, is_short
from .link import LENT_MAX, Link
from .messages import Lease, Start
from .parents import BLOCKADE, Blockade, Parents
from .pool import GRACE, Pool, Run
from .reports import Notes, Reports
from .waits import Waits


class Registration:
    """One session of a worker, under which it fetches attempts for its pool."""

    def __init__(self, http: Transport, description: dict[str, Any], pool: Pool, notes: Notes) -> None:
        #: Sends the requests to the present node. ``link.moves`` counts the tries to move, so a saved copy of that
        #: number shows whether a move has begun since. The event ``link.is_settled`` is cleared during a move.
        self.link = Link(http, description)
        self._ttl = self.link.ttl
        self._pool = pool
        #: The pool's condition variable. It also guards the state of this registration.
        self._changed = pool.changed
        self._notes = notes
        #: Collects the results of short attempts, which are sent together.
        self._batches = Batches(self._expected_results)
        on_abort = pool.call_abort_hooks if pool.ready and pool.ready.has_abort_hooks else None
        #: Sends the outcomes of attempts to the node, and then calls ``_forget``.
        self._reports = Reports(self.link, notes, self._batches, self._has_no_lease, self._forget, on_abort)
        #: The attempts whose outcomes the node has not confirmed yet, by their fencing tokens.
        self._held: dict[int, Run] = {}
        #: The highest fencing token that this registration has received.
        self._last_fence = 0
        #: The fences of the last attempts that have ended.
        self._ended_fences: deque[int] = deque(maxlen=ENDED_MAX)
        #: The idempotency key of the next poll. It increases when a response is accepted, so a repeated key tells the
        #: node that its last response was lost, and must be sent again.
        self._poll_key = 0
        #: The last error of a poll that was noted.
        self._last_poll_error = ""
        self._poll_failures = PollFailures(self._ttl)
        #: Lets other threads interrupt the poll that is in flight.
        self._poll_hangup = Hangup()
        # An attempt's time limit runs from the response to the poll, so stop polling while no process is ready.
        pool.on_unready = lambda: self._poll_hangup.withdraw()
        #: A time shortly after a poll has filled all slots. Until then, more tasks are likely to wait.
        self._busy_until = 0.0
        # `has_prefetched` is true while the last poll says that the node has further attempts ready for this worker.
        pool.has_prefetched = False
        #: Adds processes if all existing ones run parents, so that the tasks for which they wait cannot start.
        self._blockade = Blockade(notes.event, self._lacks_process, pool.grow)
        self._is_draining = False
        self._drain_lock = threading.Lock()
        #: The value of ``link.moves`` when a node last confirmed the drain. After a move, the next node must be told.
        self._drained_at: int | None = None
        #: Set when the registration has ended permanently, because its lease is lost or the worker has left.
        self._has_ended = threading.Event()
        #: The time in seconds that functions get to end before the lease runs out.
        self._margin = min(1.5, self._ttl / 6)
        #: The moment at which functions are asked to stop, unless the lease is renewed before.
        self._stop_at = 0.0
        #: The time of the request that has begun the present lease.
        self._renewed_at = 0.0
        self._renew(self.link.registered_at)

    def serve(self, is_stopping: threading.Event) -> None:
        """Run attempts until the worker stops, or until it should register anew."""
        threading.Thread(target=self._maintain_lease, name="tenure-heartbeat", daemon=True).start()
        waits = Waits(self.link, self._running, self._has_ended)
        threading.Thread(target=waits.watch, name="tenure-waits", daemon=True).start()
        threading.Thread(target=self._await_stop, args=(is_stopping,), name="tenure-drain", daemon=True).start()
        try:
            while not is_stopping.is_set() and not self._has_ended.is_set() and self._poll():
                pass
            if not self._has_ended.is_set():
                self._leave()
        finally:
            self._end_lease()
            self._reports.close()

    def abort(self) -> None:
        """Stop all attempts without telling the node."""
        self._end_lease()
        self._poll_hangup.hang_up()

    def _running(self) -> list[Run]:
        """Return the attempts of this registration whose functions have not ended."""
        with self._changed:
            # The pool may still have attempts of an earlier registration. Each attempt is owned by the object that
            # reports it.
            return [run for run in self._pool.runs() if run.owner is self._reports]

    def _expected_results(self) -> int:
        """Return the number of results that are likely to follow soon after the result of a short attempt.

        ``_batches`` asks this to decide whether it is worth waiting for further results before it sends a request.
        """
        if self._pool.has_prefetched:
            return WANTED_MAX
        with self._changed:
            # While more tasks are likely to wait, the free slots will soon be filled, and produce results, too.
            refills = max(0, self._pool.room() - 1) if now() < self._busy_until else 0
            return refills + sum(map(is_short, self._pool.runs()))

    def _poll(self) -> bool:
        """Wait a moment for free slots, and fill them. Returns false if the worker should end its registration."""
        with self._changed:
            # Give the attempts of the last poll a moment to end, so that one poll can refill all their slots.
            self._pool.await_round()
            self._changed.wait_for(self._is_poll_due, REPORT_WAIT)
            body, moves = self._next_poll(), self.link.moves
            if not self._has_ended.is_set():
                self._poll_hangup = Hangup()
            blocking = [] if body else self._pool.blocking_parents()
        # If parents occupy all processes, the tasks that they wait for cannot start. `look` tries to add a process, and
        # returns a parent that must fail if the wait lasts too long.
        if stalled := self._blockade.look(blocking):
            with self._changed:
                self._pool.fail(stalled, BLOCKADE, min(GRACE, self._ttl / 2))
        return body is None or self._send_poll(body, moves)

    def _lacks_process(self, task: str) -> bool:
        """Return true if a task would start if this worker had another process."""
        with self._changed:
            is_here = any(run.start.task == task for run in self._pool.runs())
        return not is_here and self.link.waits_for_slot(task)

    def _is_poll_due(self) -> bool:
        """Return true if a slot is free, and the node can fill it.

        ``has_prefetched`` means that the node had further attempts ready for this worker at the last poll. Otherwise a
        slot gets its next task only when the cluster has recorded the outcome of its previous one. If four attempts end
        together, for example, an earlier poll would return with only the first of their four successors.
        """
        # `unconfirmed` counts the attempts that have ended, and whose reports the node has not confirmed.
        unconfirmed = 0 if self._pool.has_prefetched else len(self._held) - len(self._running())
        return self._room() > unconfirmed

    def _room(self) -> int:
        """Return the number of attempts that a poll may ask for."""
        # No poll is sent during a move, or before the present node knows of the drain.
        if not self.link.is_settled.is_set() or (self._is_draining and self._drained_at != self.link.moves):
            return 0
        # The pool counts the slot of every waiting attempt as free. But the node lets at most `LENT_MAX` attempts lend
        # their slots, so subtract the excess.
        return self._pool.room() - max(0, self._pool.waiting() - LENT_MAX)

    def _next_poll(self) -> dict[str, Any] | None:
        """Return the body of the next poll, or ``None`` if no slot is free."""
        if (room := self._room()) <= 0:
            return None
        body = {"max": room, "held": list(self._held), "prefetch": True}
        lent = [run for run in self._pool.runs() if run.is_waiting][:LENT_MAX]
        if lent:
            body["waiting"] = [run.start.fence for run in lent]
        # The slot of a listed parent is lent only to tasks that parents may need. A suspended coroutine
        # (`is_suspended`) needs no slot, and there are few of them. So it is not listed as a parent, and its slot may
        # be lent to any task. During a drain it is listed, because a worker that stops gets tasks only for its parents.
        parents = [run.start.fence for run in lent if run.is_parent and (self._is_draining or not run.is_suspended)]
        if parents:
            body["parents"] = parents
        return body

    def _send_poll(self, body: dict[str, Any], moves: int) -> bool:
        """Send a poll, and start the attempts in its response. Returns false if the worker should end its registration.

        ``moves`` is the value of ``link.moves`` at the time when ``body`` was built.
        """
        # The node may hold the poll for this time. It is short, so that a worker that stops does not wait for long.
        wait = min(DRAIN_WAIT if self._is_draining else 1.0, self._ttl / 2)
        try:
            key = {"Idempotency-Key": str(self._poll_key)}
            body = {**body, "wait_ms": int(wait * 1000)}
            options = {
                "headers": key,
                "wait": wait,
                "timeout": self._ttl / 2,
                "once": True,
                "hangup": self._poll_hangup,
            }
            polled = self.link.ask("poll", body, **options)
        except HungUp:
            return not self._has_ended.is_set()
        except NotFound as error:  # The node does not know this worker, so only a move can save the session.
            return self.link.can_move and self._recover(error, moves)
        except TenureError as error:
            if self._poll_hangup.is_withdrawn:  # The worker itself has asked the node to drop this poll.
                return True
            if not is_transient(error):
                raise
            if error.code != "unreachable" and error.message != self._last_poll_error:
                self._last_poll_error = error.message
                self._notes.event(f"retries polling for tasks: {error}")
            return self._recover(error, moves)

        # Accept the attempts that this worker has not seen before.
        self._poll_failures.note_success(has_tasks=bool(polled["tasks"]))
        with self._changed:
            if self.link.moves != moves or self._has_no_lease():
                return True  # The next node does not know that the worker has these attempts.
            self._poll_key += 1
            self._pool.has_prefetched = polled.get("has_more", False)
            new = [given for given in polled["tasks"] if given["fence"] not in self._held]
            # These attempts have already run and ended here. The first comparison usually saves the search.
            repeated = [
                given for given in new if given["fence"] <= self._last_fence and given["fence"] in self._ended_fences
            ]
            runs = [self._accept_attempt(given) for given in new if given not in repeated]
            # If this poll has filled all slots, and none of them is lent, more tasks are probably queued.
            if len(self._held) >= self._pool.slots and "waiting" not in body:
                self._busy_until = now() + 2 * SHORT
        self._batches.set_prefetched(self._pool.has_prefetched)
        if runs:
            self._start(runs)

        # The node sends an ended attempt again if no report about it has got through. This method then returns false,
        # and the node takes such attempts back when the registration ends.
        for given in repeated:
            self._notes.event(f"{given['attempt']}: the node has sent it again, but it does not run twice")
        if polled.get("is_leaving"):
            # The node is shutting down. Pause while the heartbeat thread moves the worker.
            return self.link.can_move and not self._has_ended.wait(0.2)
        return not repeated

    def _recover(self, error: TenureError, moves: int) -> bool:
        """Handle a failed poll. Returns false if the worker should end its registration.

        ``moves`` is the value of ``link.moves`` when the poll was built. If it has changed, a move has begun since.
        """
        # A remedy is due if polls have failed for half a lease, although a heartbeat has succeeded in that time.
        is_remedy_due = self._poll_failures.note_failure(moves, self._renewed_at)
        if is_remedy_due and moves == self.link.moves:
            trouble = f"polls fail although heartbeats reach the node at {self.link.node}: {error.message}"
            # The remedies alternate: each odd one is a move, and each even one hands attempts back.
            if self.link.can_move and self._poll_failures.remedies % 2:
                self.link.call_for_move(moves, trouble)
            elif self._held:
                self._notes.event(f"{trouble}; hands back the tasks that it has not received")
                # A new key makes the node give up the response that does not get through. It then takes back the
                # attempts that the next poll does not list in `held`.
                self._poll_key += 1
            else:
                self._notes.event(f"{trouble}; hands back its tasks, and registers again")
                return False
        return not self._has_ended.wait(0.2)

    def _accept_attempt(self, given: dict[str, Any]) -> Run:
        """Convert an attempt in a poll response to a run, and record that the worker holds it."""
        start = Start(
            fence=given["fence"],
            task=given["id"],
            attempt=given["attempt"],
            kind=given["kind"],
            once_key=given["once_key"],
            payload=decoded(given, "payload"),
            checkpoint=decoded(given, "checkpoint") if given.get("checkpoint") is not None else None,
            previous=given.get("previous"),
            headers=given.get("headers"),
            parent=given.get("parent"),
            survives=given.get("survive_outage_ms", 0) / 1000,
            timeout=given.get("timeout_ms", 0) / 1000,
            planned_at=given.get("planned_at"),
            may_repeat=not given["at_most_once"],
            resources=given.get("resources"),
            gpu_ids=tuple(given.get("gpu_ids") or ()),
            env=given.get("env"),
            has_steps=given.get("has_steps", False),
            is_child=given.get("is_child", False),
            undoes_step=given.get("undoes_step", False),
            undoes=given.get("undoes"),
            step_key=given.get("step_key"),
            restarts=given.get("restarts", 0),
            was_paused=given.get("was_paused", False),
            has_crashed=given.get("has_crashed", False),
        )
        run = self._held[start.fence] = Run(start, self._reports)
        self._last_fence = max(self._last_fence, start.fence)
        return run

    def _start(self, runs: list[Run]) -> None:
        """Give new attempts to the pool, and hand back those that it cannot take."""
        self._notes.routine([f"{run.start.attempt} {run.start.kind}: begins" for run in runs])
        with self._changed:
            unplaced = runs if self._has_no_lease() else self._pool.place(runs)
        for run in unplaced:
            self._reports.hand_back(run, "no process of the worker is ready for it")

    def _forget(self, runs: list[Run]) -> None:
        """Forget attempts whose reports need no further sending, and remember only their fencing tokens."""
        with self._changed:
            for run in runs:
                self._ended_fences.append(run.start.fence)
                self._held.pop(run.start.fence, None)
            self._changed.notify_all()

    def _await_stop(self, is_stopping: threading.Event) -> None:
        """Begin the drain as soon as the worker is asked to stop.

        ``serve`` would notice that only after its current poll, and the functions could start many steps meanwhile.
        """
        while not self._has_ended.is_set():
            if is_stopping.wait(self._ttl) and not self._has_ended.is_set():
                self._begin_drain()
                return

    def _begin_drain(self) -> None:
        """Tell first the node and then the functions that the worker stops.

        A function may react by handing its task back, and the node must not give that task to this worker again.
        """
        with self._drain_lock:
            if not self._is_draining and (count := len(self._running())):
                self._notes.event(f"takes no new tasks, and finishes {count} running task{'s' * (count > 1)}")
            self._is_draining = True
            self._announce_drain()
            self._send_lease_to_pool()

    def _leave(self) -> None:
        """End the registration when all attempts have ended."""
        self._begin_drain()
        # A parent can only end after the tasks that it waits for, so the worker keeps polling while it has parents.
        # `parents.look` returns those whose awaited task does not start. They are stopped and handed back.
        parents, may_poll = Parents(self._notes.event, self.link.is_pending), True
        while self._held and not self._has_ended.is_set():
            with self._changed:
                has_room = self._pool.room() > 0
            stalled = parents.look(self._running(), has_room=has_room)
            with self._changed:
                why = "the worker stops, and the awaited task does not start"
                self._pool.recall(stalled, why, min(GRACE, self._ttl / 2))
            if self._announce_drain() and may_poll and parents.are_left:
                may_poll = self._poll()
            else:
                with self._changed:
                    self._changed.wait_for(lambda: not self._held, DRAIN_WAIT)
        if not self._has_ended.is_set():
            self._end_lease()
            with suppress(TenureError):  # The node notices it later.
                self.link.close()

    def _announce_drain(self) -> bool:
        """Tell the present node that the worker stops. Returns true if the node knows it."""
        moves = self.link.moves
        if self._drained_at != moves and self.link.is_settled.is_set():
            with suppress(TenureError):  # Attempts that the node gives to this worker are handed back at its end.
                self.link.ask("drain", {}, timeout=self._ttl / 4)
                self._drained_at = moves
        return self._drained_at == moves

    # ---- the lease ----

    def _has_no_lease(self) -> bool:
        """Return true if functions must stop. Unless ``_has_ended`` is set, a move can still bring a new lease."""
        return self._has_ended.is_set() or now() >= self._stop_at

    def _renew(self, sent_at: float) -> None:
        """Renew the lease from ``sent_at``, the time at which a successful request was sent.

        The worker relies on only 90% of the TTL, because the node's clock may run faster. Functions are asked to stop
        ``_margin`` earlier still. With a TTL of 10 s, they are asked after 7.5 s, and must have ended after 9 s.
        """
        with self._changed:
            if not self._has_ended.is_set():
                self._renewed_at = sent_at
                self._stop_at = sent_at + 0.9 * self._ttl - self._margin
                self._send_lease_to_pool()

    def _send_lease_to_pool(self) -> None:
        """Tell the functions when the lease runs out, and whether the worker is draining."""
        with self._changed:
            self._pool.renew(Lease(self._stop_at + self._margin, self._is_draining))

    def _maintain_lease(self) -> None:
        """Renew the lease until it ends or the worker has left."""
        why = "is lost"
        try:
            self._send_heartbeats()
            while self._has_no_lease() and self._survive_outage():
                self._send_heartbeats()
        except Exception as error:
            why = f"gets no more heartbeats because of {error!r}"
        finally:
            tasks = "; its tasks run again" if self._held else ""
            # However this thread ends, nothing may run without it.
            if self._end_lease():
                self._notes.event(f"the lease has ended: the node at {self.link.node} {why}{tasks}")

    def _send_heartbeats(self) -> None:
        """Send heartbeats, stop the attempts that must stop, and move if the node fails."""
        while not self._has_no_lease():
            self._stop_late()
            sent_at = now()
            # The node may hold the heartbeat for `wait` seconds. That must be a small part of the remaining lease,
            # which can be short after a slow move.
            wait = max(0.0, min(1.0, self._ttl / 10, (self._stop_at - sent_at) / 4))
            # List every function that still runs, even if it is stopping. Soon after a heartbeat omits an attempt, the
            # node takes it for ended, and lets others begin in its place.
            runs = {run.start.fence: run for run in self._running()}
            with self._changed:
                progress = [shown._asdict() for run in runs.values() if (shown := self._pool.progress(run))]
            body = {"held": list(runs), "wait_ms": int(wait * 1000), "progress": progress}
            # `moves_at_stop` is the value of `link.moves` when a node ordered the attempt to stop. So these are the
            # attempts that the present node, and not an earlier one, has ordered to stop.
            stopping = [fence for fence, run in runs.items() if run.moves_at_stop == self.link.moves]
            if stopping:
                body["stopping"] = stopping

            # Send the heartbeat. The worker gives up early, to leave time for finding another node.
            try:
                left = max(0.01, self._stop_at - sent_at - wait)
                timeout = min(left, self._ttl / 5)
                orders = self.link.ask("heartbeat", body, wait=wait, timeout=timeout, once=True)
            except Exception as error:
                if not is_transient(error) and not isinstance(error, NotFound):
                    return
                if not self._move(self._stop_at):
                    return
                continue

            if self._has_no_lease():
                return  # The response is too late, because functions may have been stopped meanwhile.
            self._renew(sent_at)
            if orders["stop"]:
                self._stop([runs[fence] for fence in orders["stop"] if fence in runs])

            # Move although the heartbeat has succeeded, if the node is shutting down, other requests fail, or an
            # earlier try is unresolved. No heartbeat is sent during the search, so it gets only a quarter of the TTL.
            trouble = self.link.reason_to_move if self.link.can_move else None
            if trouble:
                self._notes.event(f"{trouble}; tries to move to another node")
            must_move = orders.get("is_leaving") or trouble or not self.link.is_settled.is_set()
            if must_move and not self._move(min(self._stop_at, now() + self._ttl / 4)):
                return

    def _survive_outage(self) -> bool:
        """Try to resume after the end of the lease, while an attempt survives. Returns true if there is a new lease.

        An attempt is *given up* once its ``survive_outage`` time has passed: it is stopped, and its outcome is not
        reported.
        """
        # The node waits for a stopped attempt only during the lease. So an attempt that is already stopping must end
        # within the lease, even if it is a survivor.
        with self._changed:
            self._pool.stop([run for run in self._running() if run.is_stopped], self._stop_at + self._margin - now())
        while self.link.can_move:
            self._stop_late()

            # Give up each attempt whose time to survive has passed. For an ordinary attempt, that time is zero.
            with self._changed:
                for run in self._held.values():
                    if not run.is_given_up and now() >= self._stop_at + run.start.survives:
                        run.is_given_up = True
                        self._stop_for_lost_lease(run)
                survival_times = [run.start.survives for run in self._held.values() if not run.is_given_up]
                if not survival_times:
                    break
                self.link.is_settled.clear()
                kill_times = [self._pool.kill_by(run) for run in self._running() if run.is_given_up]

            # Try to move, until the next survivor must be given up. A move hands back the attempts that were given up,
            # so first wait until their functions have ended.
            if kill_times and now() < max(kill_times) + KILL_TIME:
                self._has_ended.wait(0.05)
            elif not self._move(self._stop_at + min(survival_times), is_after_lease=True):
                break
            elif not self._has_no_lease():
                return True
        return False

    def _stop_late(self) -> None:
        """Stop the survivors that have passed their time limit. In an outage, no node orders that.

        This includes survivors that the worker is already stopping without an order. No node waits for such a stop, so
        the kill must not wait any longer for the other attempts in the same process.
        """
        with self._changed:
            for run in self._held.values():
                # A `timeout` of 0 means no limit. The node gets `ORDER_TIMEOUT` to order the stop itself.
                has_timed_out = 0 < run.start.timeout < now() - run.since - ORDER_TIMEOUT
                has_stop_order = run.moves_at_stop is not None
                if has_timed_out and run.start.survives and not has_stop_order and not run.has_outcome:
                    # `is_late` makes the attempt fail, whatever it returns. An attempt that was already stopping keeps
                    # its earlier reason.
                    run.is_late |= not run.is_stopped
                    self._pool.stop([run], min(GRACE, self._ttl / 2))

    def _stop_for_lost_lease(self, run: Run) -> None:
        """Stop a function, and kill it before the lease and its time to survive an outage have run out."""
        # The grace period is the margin, less the time by which this stop is already overdue.
        self._pool.stop([run], self._margin + min(0.0, self._stop_at + run.start.survives - now()))

    def _stop(self, runs: list[Run]) -> None:
        """Stop attempts at the order of the node."""
        with self._changed:
            for run in runs:
                run.moves_at_stop = self.link.moves
            self._pool.stop(runs, min(GRACE, self._ttl / 2), may_wait=True)

    def _move(self, until: float, is_after_lease: bool = False) -> bool:
        """Search for a node up to ``until``, and move there. Returns false if the registration has ended.

        ``is_after_lease`` says that the lease has ended, and that only survivors are left.
        """
        # The search for a node stops at `until`, but a request to a node that was found may take until `end`.
        end = until if is_after_lease else self._stop_at
        try:
            sent_at = self.link.move(self._begin_move, until, end) if self.link.can_move else None
        except TenureError:
            return False
        if sent_at is None:  # No node has taken the worker. The caller tries again after this pause.
            self._has_ended.wait(max(0.0, min(0.2, self._ttl / 10, until - now())))
            return True
        if self._has_no_lease() and not is_after_lease:
            return False
        self._renew(sent_at)
        self._notes.event(f"has moved to the node at {self.link.node}")
        with self._changed:
            self._changed.notify_all()
        return True

    def _begin_move(self) -> dict[str, Any]:
        """Count one try to move, and return the body of its request: the attempts that the worker brings along."""
        with self._changed:
            self.link.moves += 1
            self.link.is_settled.clear()
            # An attempt that was given up is normally left out. But if its function still runs and uses resources, the
            # next node would give these away. So it is listed, and `needs_release` has it handed back at its end.
            holders = [run for run in self._running() if run.is_given_up and run.start.resources]
            for run in holders:
                run.needs_release = True
            held = [_description_for_move(run) for run in self._held.values() if not run.is_given_up or run in holders]
            return {"moves": self.link.moves, "held": held, "last_fence": self._last_fence}

    def _end_lease(self) -> bool:
        """End the lease, and stop all attempts. Returns false if it had ended before."""
        with self._changed:
            had_lease = not self._has_ended.is_set()
            self._has_ended.set()
            self.link.can_move = False
            for run in self._held.values():
                self._stop_for_lost_lease(run)
            self._changed.notify_all()
        return had_lease


def _description_for_move(run: Run) -> dict[str, Any]:
    """Return the description of an attempt for the next node."""
    gpus = {"gpu_ids": run.start.gpu_ids} if run.start.gpu_ids else {}
    return {"fence": run.start.fence, "ran_ms": 0 if run.has_outcome else int((now() - run.since) * 1000), **gpus}


#: Time in seconds for which a poll waits for the responses to reports. After 0.25 s, a node passes an attempt on.
REPORT_WAIT = 0.1

#: Time in seconds between two checks of a draining worker.
DRAIN_WAIT = 0.1

#: Time in seconds after its limit at which a survivor is stopped without an order of the node.
ORDER_TIMEOUT = 1.0

#: Time in seconds that a killed process may take to end. A function in a thread may never end.
KILL_TIME = 1.0

#: Number of ended attempts that are remembered. It equals the maximum number of slots of a worker.
ENDED_MAX = 4096
