"""A worker: runs tasks with functions of this process.

A worker registers at any node. If this node dies, the worker goes on at another one with its attempts. If it reaches
none before its lease ends, it tells its attempts to stop, because they run again elsewhere, and registers anew.

A function runs once for a fence, even if a node of an older release sends the attempt again. If a report does not get
through, a short failure with the reason takes its place.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import os
import socket
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from ._fields import decoded, encoded
from ._fork import ending_children, process
from ._http import may_pass
from ._link import Link
from ._loop import LoopThread
from ._tokens import masked
from .client import Client
from .errors import Lost, NotFound, TenureError, Unavailable
from .submitted import describe
from .tasks import Attempt, Fatal, TaskFunction, run_async, run_sync


class Worker:
    """Runs the tasks of these functions, at most ``slots`` at the same time, beside those that wait for other tasks."""

    def __init__(
        self,
        functions: Iterable[TaskFunction[Any, Any]],
        *,
        slots: int = 4,
        client: Client | None = None,
        ttl: float = 10.0,
        name: str | None = None,
        labels: Mapping[str, str] | None = None,
        note: Callable[[str], None] = lambda line: None,
    ) -> None:
        self._functions = {function.kind: function for function in functions}
        if not self._functions:
            raise ValueError("a worker needs at least one function that is marked with @tenure.task")
        self._client = client or Client()
        self._slots = slots
        self._ttl = ttl
        self._name = name
        self._labels = dict(labels or {})
        self._note = note
        self._is_stopping = threading.Event()
        self._loop: LoopThread | None = None

    def stop(self) -> None:
        """Take no more tasks. :meth:`run` returns when those that run have ended."""
        self._is_stopping.set()

    def run(self) -> None:
        """Run tasks until :meth:`stop` is called from another thread or from a signal handler."""
        is_known = False
        self._loop = None  # After a fork, the loop of an earlier call has no thread.
        places: list[_Place] = []
        try:
            while not self._is_stopping.is_set():
                try:
                    place = _Place(self)
                except TenureError as error:
                    if not is_known or not may_pass(error):
                        raise
                    self._note(str(error))
                    self._is_stopping.wait(0.5)
                    continue
                is_known = True
                self._note(f"runs {', '.join(sorted(self._functions))} for the node at {place.link.node}")
                # Functions that ignore the loss of their node go on in its threads, and must not keep the slots.
                places = [*(old for old in places if old.is_busy), place]
                place.serve()
                place.pool.shutdown(wait=False)
        finally:
            for place in places:
                place.pool.shutdown()
            if self._loop is not None:
                self._loop.close()

    def _description(self) -> dict[str, Any]:
        host, pid = socket.gethostname(), os.getpid()
        return {
            "kinds": sorted(self._functions),
            "slots": self._slots,
            "ttl_ms": int(self._ttl * 1000),
            "name": self._name or f"{host}:{pid}",
            "host": host,
            "pid": pid,
            "can_move": True,
            **({"labels": self._labels} if self._labels else {}),
        }

    def _call(self, function: TaskFunction[Any, Any], attempt: Attempt, args: list[Any]) -> Any:
        if not inspect.iscoroutinefunction(function.function):
            return run_sync(function, attempt, args)
        if self._loop is None:
            raise RuntimeError("the event loop is started before the first attempt")
        running = asyncio.run_coroutine_threadsafe(run_async(function, attempt, args), self._loop.loop)
        attempt.on_stop = running.cancel
        if attempt.stopped.is_set():
            running.cancel()  # It was stopped before it could be told.
        return running.result()

    def _start_loop(self) -> None:
        """Start the thread of the ``async`` functions."""
        if self._loop is None and any(inspect.iscoroutinefunction(one.function) for one in self._functions.values()):
            self._loop = LoopThread()


class _Place:
    """The work under one registration."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self.link = Link(worker._client._http, worker._description())
        self._ttl = self.link.ttl
        self._running: dict[int, Attempt] = {}
        #: The time at which each of them began.
        self._since: dict[int, float] = {}
        self._last_fence = 0
        self._is_draining = False
        #: The fences of the last attempts that have ended.
        self._ended: deque[int] = deque(maxlen=ENDED_MAX)
        #: The number of answers to polls that were read. As the key of a poll, it tells the node if an answer was lost.
        self._answers = 0
        #: The last error of a poll that was noted.
        self._refusal = ""
        self._changed = threading.Condition()
        self._is_lost = threading.Event()
        # Threads are started when they are needed.
        self.pool = ThreadPoolExecutor(worker._slots + LENT_MAX, thread_name_prefix="tenure-task")
        worker._start_loop()

    @property
    def is_busy(self) -> bool:
        """True if a function still runs under this registration."""
        with self._changed:
            return bool(self._running)

    def serve(self) -> None:
        """Run attempts until the worker stops, or until it should register anew."""
        threading.Thread(target=self._keep, name="tenure-heartbeat", daemon=True).start()
        stopping = self._worker._is_stopping
        try:
            while not stopping.is_set() and not self._is_lost.is_set():
                with self._changed:
                    waiting = [fence for fence, attempt in self._running.items() if attempt._waits > 0]
                    waiting = waiting[:LENT_MAX] if self.link.can_move else []
                    free = self._worker._slots - len(self._running) + len(waiting)
                    if free <= 0 or not self.link.is_settled.is_set():
                        self._changed.wait(0.2)
                        continue
                    body = {"max": free, "held": list(self._running), **({"waiting": waiting} if waiting else {})}
                    moves = self.link.moves
                if not self._fetch(body, moves):
                    break
            if not self._is_lost.is_set():
                self._leave()
        finally:
            self._is_lost.set()

    def _fetch(self, body: dict[str, Any], moves: int) -> bool:
        """Start new attempts. Returns false if the worker should end its registration."""
        # Short, so that a worker that stops does not wait for long.
        wait = min(1.0, self._ttl / 2)
        try:
            key = {"Idempotency-Key": str(self._answers)}
            body = {**body, "wait_ms": int(wait * 1000)}
            polled = self.link.ask("poll", body, headers=key, wait=wait, timeout=self._ttl / 2, once=True)
        except NotFound:
            return self.link.can_move and not self._is_lost.wait(0.2)
        except TenureError as error:
            if not may_pass(error):
                raise
            if error.code != "unreachable" and error.message != self._refusal:
                self._refusal = error.message
                self._worker._note(f"asks for tasks again: {error}")
            return not self._is_lost.wait(0.2)
        with self._changed:
            if self.link.moves != moves or self._is_lost.is_set():
                return True  # The next node does not know that the worker has these attempts.
            self._answers += 1
            started = [self._start(given) for given in polled["tasks"]]
        if polled.get("is_leaving"):
            return self.link.can_move and not self._is_lost.wait(0.2)
        return all(started)

    def _start(self, given: dict[str, Any]) -> bool:
        """Start an attempt, unless it runs already. Returns false if it has ended already."""
        fence = given["fence"]
        if fence in self._running:
            return True
        if fence in self._ended:
            # No report gets through. The node takes the attempt back when this registration ends.
            self._worker._note(f"{given['attempt']}: the node has sent it again, but it does not run twice")
            return False
        attempt = self._running[fence] = Attempt(
            task=given["id"],
            attempt=given["attempt"],
            fence=fence,
            once_key=given["once_key"],
            checkpoint=decoded(given, "checkpoint") if given.get("checkpoint") is not None else None,
            save=lambda data: self._save(fence, data),
            previous=given.get("previous"),
            undo=partial(self._undo, fence),
            write=partial(self._write, fence),
        )
        attempt._on_wait = partial(self._wake, process())
        self._since[fence], self._last_fence = time.monotonic(), max(self._last_fence, fence)
        self.pool.submit(self._run, given, attempt)
        return True

    def _wake(self, own: object) -> None:
        if process() == own:  # In a forked child, the lock may be held for ever.
            with self._changed:
                self._changed.notify_all()

    def _leave(self) -> None:
        """End the registration when all attempts have ended."""
        try:
            self._drain()
            with self._changed:
                self._changed.wait_for(lambda: not self._running or self._is_lost.is_set())
            self.link.close()
        except TenureError:
            pass  # The node notices it later.

    def _drain(self) -> None:
        self._is_draining = True
        with suppress(TenureError):  # Attempts that the node gives to this worker are handed back at its end.
            self.link.ask("drain", {}, timeout=self._ttl / 4)

    def _run(self, given: dict[str, Any], attempt: Attempt) -> None:
        try:
            verb, report = self._report(given, attempt)
            # The node knows of a stop that it has ordered. After any other stop, it would accept a partial result.
            if not attempt.stopped.is_set() or (verb == "complete" and not self._is_lost.is_set()):
                self._deliver(verb, report)
        except Lost as error:
            self._worker._note(str(error))
        except Exception as error:
            self._worker._note(f"{attempt.attempt}: its result was not recorded: {error}")
        finally:
            with self._changed:
                self._ended.append(attempt.fence)
                self._running.pop(attempt.fence, None)
                self._since.pop(attempt.fence, None)
                self._changed.notify_all()

    def _deliver(self, verb: str, report: dict[str, Any]) -> None:
        """Send a report. If it does not get through, the attempt fails with the reason."""
        try:
            self.link.insist(verb, report, timeout=2 * self._ttl)
        except Lost:
            raise
        except Exception as error:  # Also an effect that has no JSON form.
            if verb == "complete":
                message, retry = f"the result was refused: {error}", isinstance(error, Unavailable)
            else:
                message, retry = report["message"], report["retry"]
            why = {"message": _sendable(message[:SHORT_MESSAGE_MAX]).decode(), "retry": retry}
            failure = {"attempt": report["attempt"], "fence": report["fence"], **why}
            self.link.insist("fail", failure, timeout=2 * self._ttl)
            raise

    def _report(self, given: dict[str, Any], attempt: Attempt) -> tuple[str, dict[str, Any]]:
        """Run the function and return the request with its result."""
        report: dict[str, Any] = {"attempt": attempt.attempt, "fence": attempt.fence}
        function = self._worker._functions[given["kind"]]
        try:
            with ending_children():
                result = self._worker._call(function, attempt, function.decode(decoded(given, "payload")))
            # An empty output stands for no result, as in Rust.
            output = b"" if result is None else json.dumps(result).encode()
            if len(output) > OUTPUT_MAX:
                raise Fatal(f"the result has {len(output)} bytes, more than the {OUTPUT_MAX} allowed")
        except BaseException as error:
            trace = "".join(traceback.format_exception(type(error), error, error.__traceback__))
            message = error.message if isinstance(error, Fatal) else f"{type(error).__name__}: {_text(error)}"
            return "fail", {
                **report,
                "message": _sendable(masked(message)[:MESSAGE_MAX]).decode(),
                "retry": not isinstance(error, Fatal),
                **encoded(_sendable(masked(trace)[-TRACE_MAX:]), "output"),
            }
        return "complete", {**report, **encoded(output, "output"), "effects": attempt.effects}

    def _save(self, fence: int, data: bytes) -> None:
        self.link.insist("checkpoint", {"fence": fence, **encoded(data, "checkpoint")})

    def _undo(self, fence: int, kind: str | TaskFunction[Any, Any], args: Sequence[Any]) -> None:
        new = describe(kind, args, {})
        payload = "" if new["payload"] is None else json.dumps(new["payload"])
        self.link.insist("undo", {"fence": fence, "kind": new["kind"], "payload": payload})

    def _write(self, fence: int, offset: int, output: bytes) -> None:
        # A lost line is no reason to fail. The node notes the gap.
        with suppress(TenureError):
            self.link.ask("log", {"fence": fence, "offset": offset, **encoded(output, "output")}, timeout=self._ttl / 2)

    def _keep(self) -> None:
        """Renew the lease until it ends or the worker has left."""
        try:
            self._beat()
        except Exception as error:
            self._worker._note(f"the heartbeats for the node at {self.link.node} have ended: {error!r}")
        finally:
            # However this thread ends, nothing may run without it.
            self._lose()

    def _beat(self) -> None:
        """Send heartbeats, stop the attempts that must stop, and move if the node fails."""
        # Clocks may differ by a tenth, and functions need a moment to stop.
        lease, wait = self._ttl / 1.1 - min(1.5, self._ttl / 6), min(1.0, self._ttl / 10)
        end = time.monotonic() + lease
        while not self._is_lost.is_set() and (asked := time.monotonic()) < end:
            with self._changed:
                held = [fence for fence, attempt in self._running.items() if not attempt.stopped.is_set()]
                reported = [(fence, attempt.reported) for fence, attempt in self._running.items()]
            body: dict[str, Any] = {"held": held, "wait_ms": int(wait * 1000)}
            body["progress"] = [{"fence": fence, "fraction": now[0], "text": now[1]} for fence, now in reported if now]
            try:
                left = max(0.01, end - asked - wait)
                patience = min(left, self._ttl / 5) if self.link.can_move else left
                orders = self.link.ask("heartbeat", body, wait=wait, timeout=patience, once=True)
            except Exception as error:
                if not may_pass(error) and not (isinstance(error, NotFound) and self.link.can_move):
                    return
                end = self._move(end, lease) or end
                continue
            end = asked + lease
            with self._changed:
                stopped = [self._running[fence] for fence in orders["stop"] if fence in self._running]
            for attempt in stopped:
                attempt.stop()
            if orders.get("is_leaving") or not self.link.is_settled.is_set():
                # The present node still renews the lease, so the search must not use it up.
                end = self._move(min(end, time.monotonic() + self._ttl / 4), lease) or end

    def _move(self, until: float, lease: float) -> float | None:
        """Go on at any node that accepts the worker until this time. Returns the new end of the lease, if one does."""
        try:
            asked = self.link.move(self._begin_move, until) if self.link.can_move else None
        except TenureError:
            self._lose()
            return None
        if asked is None:
            self._is_lost.wait(max(0.0, min(0.2, self._ttl / 10, until - time.monotonic())))
            return None
        self._worker._note(f"goes on at the node at {self.link.node}")
        if self._is_draining:
            self._drain()
        self._wake(process())
        return asked + lease

    def _begin_move(self) -> dict[str, Any]:
        with self._changed:
            self.link.moves += 1
            self.link.is_settled.clear()
            now = time.monotonic()
            held = [{"fence": fence, "ran_ms": int((now - since) * 1000)} for fence, since in self._since.items()]
            return {"moves": self.link.moves, "held": held, "last_fence": self._last_fence}

    def _lose(self) -> None:
        """Stop all attempts, because the lease has ended."""
        with self._changed:
            if not self._is_lost.is_set():
                self._worker._note(f"the node at {self.link.node} is lost; its tasks run again")
            self._is_lost.set()
            self.link.can_move = False
            for attempt in self._running.values():
                attempt.stop()
            self._changed.notify_all()


def _text(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:
        return "its text cannot be shown"


def _sendable(text: str) -> bytes:
    """Return a text as UTF-8. The name of a file may have parts that no node accepts."""
    return text.encode("utf-8", "replace")


#: Maximum size of a result in bytes. A larger one must be stored elsewhere.
OUTPUT_MAX = 1024 * 1024

#: Length of the reason and of the trace of a failure, above which they are cut.
MESSAGE_MAX = 4096
TRACE_MAX = 64 * 1024

#: Length of the reason in a failure that replaces a report.
SHORT_MESSAGE_MAX = 256

#: Number of attempts that may wait for other tasks without a slot. Each has a thread.
LENT_MAX = 4096

#: Number of ended attempts that are remembered. A worker has no more slots.
ENDED_MAX = 4096
