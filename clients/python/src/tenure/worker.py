"""A worker: runs tasks with functions of this process, for a node of the cluster.

A worker registers at one node. If this node dies, the worker registers at another one. Attempts that it has then go on,
but the cluster refuses their results, because they run again elsewhere.

A function runs once for a fence, even if a node of an older release sends the attempt again. If a report does not get
through, a short failure with the reason takes its place.
"""

from __future__ import annotations

import asyncio
import inspect
import json
import threading
import time
import traceback
from collections import deque
from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from typing import Any

from ._fields import decoded, encoded
from ._fork import ending_children
from ._http import may_pass
from ._loop import LoopThread
from ._tokens import masked
from .client import Client
from .errors import Lost, NotFound, TenureError, Unavailable
from .submitted import describe
from .tasks import Attempt, Fatal, TaskFunction, run_async, run_sync


class Worker:
    """Runs the tasks of these functions, at most ``slots`` at the same time."""

    def __init__(
        self,
        functions: Iterable[TaskFunction[Any, Any]],
        *,
        slots: int = 4,
        client: Client | None = None,
        ttl: float = 10.0,
        note: Callable[[str], None] = lambda line: None,
    ) -> None:
        self._functions = {function.kind: function for function in functions}
        if not self._functions:
            raise ValueError("a worker needs at least one function that is marked with @tenure.task")
        self._client = client or Client()
        self._slots = slots
        self._ttl = ttl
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
                self._note(f"runs {', '.join(sorted(self._functions))} for the node at {place.node}")
                # Functions that ignore the loss of their node go on in its threads, and must not keep the slots.
                places = [*(old for old in places if old.is_busy), place]
                place.serve()
                place.pool.shutdown(wait=False)
        finally:
            for place in places:
                place.pool.shutdown()
            if self._loop is not None:
                self._loop.close()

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
    """The registration of a worker at one node."""

    def __init__(self, worker: Worker) -> None:
        self._worker = worker
        self._http = worker._client._http
        body = {"kinds": sorted(worker._functions), "slots": worker._slots, "ttl_ms": int(worker._ttl * 1000)}
        # A registration that nobody knows, because the answer was lost, expires.
        reply = self._http.send("POST", "/v1/workers", body, repeatable=True)
        registered = reply.json()
        self.node = reply.node
        self._path = f"/v1/workers/{registered['worker']}"
        self._ttl: float = registered["ttl_ms"] / 1000
        self._running: dict[int, Attempt] = {}
        #: The fences of the last attempts that have ended.
        self._ended: deque[int] = deque(maxlen=ENDED_MAX)
        #: The number of answers to polls that were read. As the key of a poll, it tells the node if an answer was lost.
        self._answers = 0
        #: The last error of a poll that was noted.
        self._refusal = ""
        self._changed = threading.Condition()
        self._is_lost = threading.Event()
        self._heard = time.monotonic()
        self.pool = ThreadPoolExecutor(worker._slots, thread_name_prefix="tenure-task")
        worker._start_loop()

    @property
    def is_busy(self) -> bool:
        """True if a function still runs for this node."""
        with self._changed:
            return bool(self._running)

    def _ask(self, verb: str, body: dict[str, Any], **options: Any) -> Any:
        return self._http.send("POST", f"{self._path}/{verb}", body, repeatable=True, node=self.node, **options).json()

    def _insist(self, verb: str, body: dict[str, Any], **options: Any) -> Any:
        """Send a request, and repeat it a few times if a proxy gives an answer of unknown meaning."""
        for pause in PROXY_PAUSES:
            try:
                return self._ask(verb, body, **options)
            except TenureError as error:
                if error.code != "internal":
                    raise
            time.sleep(pause)
        return self._ask(verb, body, **options)

    def serve(self) -> None:
        """Run attempts until the worker stops, or until it should register at another node."""
        threading.Thread(target=self._keep, name="tenure-heartbeat", daemon=True).start()
        stopping = self._worker._is_stopping
        try:
            while not stopping.is_set() and not self._is_lost.is_set():
                with self._changed:
                    free = self._worker._slots - len(self._running)
                    if free <= 0:
                        self._changed.wait(0.2)
                        continue
                    held = list(self._running)
                if not self._fetch(free, held):
                    break
            if not self._is_lost.is_set():
                self._leave()
        finally:
            self._is_lost.set()

    def _fetch(self, free: int, held: list[int]) -> bool:
        """Start new attempts. Returns false if the worker should leave this node."""
        # Short, so that a worker that stops does not wait for long.
        wait = min(1.0, self._ttl / 2)
        try:
            body = {"max": free, "wait_ms": int(wait * 1000), "held": held}
            key = {"Idempotency-Key": str(self._answers)}
            polled = self._ask("poll", body, headers=key, wait=wait, timeout=self._ttl / 2)
        except NotFound:
            return False
        except TenureError as error:
            if not may_pass(error):
                raise
            if error.code != "unreachable" and error.message != self._refusal:
                self._refusal = error.message
                self._worker._note(f"asks for tasks again: {error}")
            if error.code == "unreachable" and time.monotonic() - self._heard > self._ttl / 4:
                # Its process has probably ended, and with it its right to run these attempts.
                self._lose()
            return not self._is_lost.wait(0.2)
        self._heard = time.monotonic()
        self._answers += 1
        stays = not polled.get("is_leaving")
        for given in polled["tasks"]:
            with self._changed:
                if given["fence"] in self._running:
                    continue
                if given["fence"] in self._ended:
                    # No report gets through. The node takes the attempt back when this registration ends.
                    self._worker._note(f"{given['attempt']}: the node has sent it again, but it does not run twice")
                    stays = False
                    continue
                attempt = self._running[given["fence"]] = Attempt(
                    task=given["id"],
                    attempt=given["attempt"],
                    fence=given["fence"],
                    once_key=given["once_key"],
                    checkpoint=decoded(given, "checkpoint") if given.get("checkpoint") is not None else None,
                    save=lambda data, fence=given["fence"]: self._save(fence, data),
                    previous=given.get("previous"),
                    undo=partial(self._undo, given["fence"]),
                    write=partial(self._write, given["fence"]),
                )
            self.pool.submit(self._run, given, attempt)
        return stays

    def _leave(self) -> None:
        """End the registration when all attempts have ended."""
        try:
            with suppress(TenureError):  # Attempts that the node gives to this worker meanwhile are handed back below.
                self._ask("drain", {}, timeout=self._ttl / 2)
            with self._changed:
                self._changed.wait_for(lambda: not self._running or self._is_lost.is_set())
            self._http.send("DELETE", self._path, node=self.node, repeatable=True, timeout=self._ttl)
        except TenureError:
            pass  # The node notices it later.

    def _run(self, given: dict[str, Any], attempt: Attempt) -> None:
        try:
            verb, report = self._report(given, attempt)
            if verb == "complete" or not attempt.stopped.is_set():
                self._deliver(verb, report)
        except Lost as error:
            self._worker._note(str(error))
        except Exception as error:
            self._worker._note(f"{attempt.attempt}: its result was not recorded: {error}")
        finally:
            with self._changed:
                self._ended.append(attempt.fence)
                self._running.pop(attempt.fence, None)
                self._changed.notify_all()

    def _deliver(self, verb: str, report: dict[str, Any]) -> None:
        """Send a report. If it does not get through, the attempt fails with the reason."""
        try:
            self._insist(verb, report, timeout=2 * self._ttl)
        except Lost:
            raise
        except Exception as error:  # Also an effect that has no JSON form.
            if verb == "complete":
                message, retry = f"the result was refused: {error}", isinstance(error, Unavailable)
            else:
                message, retry = report["message"], report["retry"]
            why = {"message": _sendable(message[:SHORT_MESSAGE_MAX]).decode(), "retry": retry}
            self._insist("fail", {"attempt": report["attempt"], "fence": report["fence"], **why}, timeout=2 * self._ttl)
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
        self._insist("checkpoint", {"fence": fence, **encoded(data, "checkpoint")})

    def _undo(self, fence: int, kind: str | TaskFunction[Any, Any], args: Sequence[Any]) -> None:
        new = describe(kind, args, {})
        payload = "" if new["payload"] is None else json.dumps(new["payload"])
        self._insist("undo", {"fence": fence, "kind": new["kind"], "payload": payload})

    def _write(self, fence: int, offset: int, output: bytes) -> None:
        # A lost line is no reason to fail. The node notes the gap.
        with suppress(TenureError):
            self._ask("log", {"fence": fence, "offset": offset, **encoded(output, "output")}, timeout=self._ttl / 2)

    def _keep(self) -> None:
        """Tell the node that this worker lives until the node is lost or the worker has left."""
        try:
            self._beat()
        except Exception as error:
            self._worker._note(f"the heartbeats for the node at {self.node} have ended: {error!r}")
        finally:
            # However this thread ends, nothing may run without it.
            self._lose()

    def _beat(self) -> None:
        """Send heartbeats, and stop the attempts that must stop."""
        heard, wait = time.monotonic(), min(1.0, self._ttl / 10)
        while not self._is_lost.is_set():
            asked = time.monotonic()
            with self._changed:
                held = [fence for fence, attempt in self._running.items() if not attempt.stopped.is_set()]
                reported = [(fence, attempt.reported) for fence, attempt in self._running.items()]
            body: dict[str, Any] = {"held": held, "wait_ms": int(wait * 1000)}
            body["progress"] = [{"fence": fence, "fraction": now[0], "text": now[1]} for fence, now in reported if now]
            try:
                left = max(0.1, heard + self._ttl - asked - wait)
                orders = self._ask("heartbeat", body, wait=wait, timeout=left)
            except Exception as error:
                if may_pass(error) and time.monotonic() - heard < self._ttl:
                    time.sleep(0.2)
                    continue
                return
            heard = asked
            with self._changed:
                stopped = [self._running[fence] for fence in orders["stop"] if fence in self._running]
            for attempt in stopped:
                attempt.stop()

    def _lose(self) -> None:
        """Stop all attempts, because the node is lost."""
        with self._changed:
            if not self._is_lost.is_set():
                self._worker._note(f"the node at {self.node} is lost; its tasks run again")
            self._is_lost.set()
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

#: The pauses in seconds between the repetitions of a request that a proxy has refused.
PROXY_PAUSES = (0.2, 0.4, 0.8)

#: Number of ended attempts that are remembered. A node has no more slots for workers.
ENDED_MAX = 4096
