"""Sessions, and the locks and other primitives that they hold.

Suppose that a program takes a lock. A :class:`Session` shows the cluster that the program is alive, and makes a *claim*
for the lock. When the claim is granted, the program gets a :class:`Guard`. If the renewals of the session stop, the
cluster ends the session and grants the lock to another program.

The *lease* is the time for which the session is certain to last. This process counts it with its own clock, from the
moment at which it sent the last successful renewal. A guard either *owns* its session and closes it at the release, or
shares a session with other guards. A *block* is the ``with`` block of a guard.

Each ``Session`` has a thread that runs ``_renew``. A session whose lease has run out is *lost*. The cluster may still
have it, and gives it a full TTL after an outage, so a background thread ends it there. A claim that cannot be released
immediately would keep its lock for as long as the session lives, so ``_withdraw_later`` retries the release in the
background. Background work passes through a queue (``_later``), because a finalizer cannot safely start a thread. The
renewing thread empties that queue.

The package ``coordination`` makes the claims and creates the guards. It calls several methods with a leading underscore
that this file does not use itself. To read ``Guard``, begin with ``__enter__`` and ``__exit__``.
"""

from __future__ import annotations

import os
import socket
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from datetime import timedelta
from functools import partial
from queue import Empty, SimpleQueue
from types import TracebackType
from typing import TYPE_CHECKING, Any

from ._base.clock import now
from ._base.leases import Flag
from ._base.text import printable
from ._fork import PerProcess, process
from ._forms.fields import millis
from ._http import LONG_POLL, Transport, is_transient
from ._http.bound import SessionTransport
from ._http.idempotency import WriteIdentity
from ._http.polling import end_of
from ._http.transport import Hangup, HungUp
from .errors import Held, Lost, NotFound, TenureError

if TYPE_CHECKING:
    from typing_extensions import Self


def new_session(ttl_ms: int, label: str) -> dict[str, object]:
    """Return the body of the request that opens a session for this process."""
    return {"ttl_ms": ttl_ms, "label": label, "process": {"host": socket.gethostname(), "pid": os.getpid()}}


class Session:
    """A session that a background thread renews. When it ends, its keys are removed and its locks are released.

    A session belongs to the process that opened it. A forked child process can neither end it nor rely on it.
    """

    def __init__(
        self,
        http: Transport,
        ttl: float | timedelta,
        label: str,
        on_end: Callable[[Session], object],
        timeout: float | None = None,
    ) -> None:
        self._on_end = on_end
        self._process = process()
        # If the response is lost, the unused session simply expires.
        reply = http.send("POST", "/v1/sessions", new_session(millis(ttl), label), repeatable=True, timeout=timeout)
        self._http = SessionTransport(http, reply)
        opened = reply.json()
        #: The id of the session, such as ``s42``.
        self.id: str = opened["session"]
        #: The end of the lease.
        self._until = reply.sent_at + opened["valid_for_ms"] / 1000
        #: The time to live in seconds, which the cluster may have shortened.
        self._ttl: float = min(millis(ttl), opened["valid_for_ms"]) / 1000
        self._renewal_interval = self._ttl / 4
        # If a slow commit has used up much of the first lease, renew immediately. That is fast: it needs no disk.
        if now() - reply.sent_at > self._renewal_interval:
            with suppress(TenureError):
                reply = self._http.send("PUT", f"/v1/sessions/{self.id}", repeatable=True)
                self._until = reply.sent_at + reply.json()["valid_for_ms"] / 1000
        #: Set when this process has given the session up.
        self._closed = threading.Event()
        #: Set when the renewals have stopped for any reason, including a loss.
        self._ended = Flag()
        #: Acquired, and never released, by the thread that ends the session in the background.
        self._ending = threading.Lock()
        #: The work that the renewing thread starts in other threads. ``None`` only wakes it.
        self._background_calls: SimpleQueue[Callable[[], object] | None] = SimpleQueue()
        #: The message with which the cluster has refused a renewal because of the token.
        self._denial: str | None = None
        threading.Thread(target=self._renew, name=f"tenure-{self.id}", daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def valid_for(self) -> float:
        """The number of seconds for which the session is guaranteed to last. Zero if it may have ended."""
        return max(0.0, self._until - now()) if self._is_open() else 0.0

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the session may have ended. Returns false after ``timeout`` seconds."""
        # The wait ends when the flag is set, or when the lease or the timeout has run out.
        self._ended.wait_during(lambda: self.valid_for, timeout)
        return self.valid_for == 0.0

    def _is_open(self) -> bool:
        # A forked child would not learn that its parent has ended the session.
        return self._is_own() and not self._closed.is_set()

    def _is_own(self) -> bool:
        """Return true in the process that has opened the session, and false in a forked child."""
        return self._process == process()

    def _abandon(self) -> None:
        """Stop the renewals, so that the session expires."""
        self._closed.set()
        self._background_calls.put(None)
        self._ended.set()
        self._on_end(self)

    def close(self) -> None:
        """End the session.

        This waits for the cluster at most until the session would be lost. If no node has responded, the client keeps
        trying in the background until it is closed.
        """
        if self._is_open():
            timeout = self._call_timeout()
            self._abandon()
            if not (timeout and self._try_to_end(timeout)):
                self._end_in_background()

    def _call_timeout(self) -> float:
        """Return the timeout of a request that gives something up. It must not delay the news of a loss."""
        return min(self.valid_for, self._http.timeout)

    def _close_later(self) -> None:
        """End the session without waiting for the cluster."""
        if self._is_open():
            self._abandon()
            self._end_in_background()

    def _end_in_background(self) -> None:
        with suppress(RuntimeError):  # The interpreter is shutting down.
            threading.Thread(target=self._end_until_answered, name=f"tenure-{self.id}-end", daemon=True).start()

    def _try_to_end(self, timeout: float | None = None) -> bool:
        """Ask the cluster to end the session. Returns false if another try may succeed."""
        try:
            # With `brief`, the request fails after about a second if no node can be reached.
            self._http.send("DELETE", f"/v1/sessions/{self.id}?own=true", repeatable=True, brief=True, timeout=timeout)
        except TenureError as error:
            return not is_transient(error)
        return True

    def _end_until_answered(self) -> None:
        """Repeat the request to end the session, until a node responds or the client is closed."""
        if self._ending.acquire(blocking=False):
            while not self._try_to_end() and not self._http.is_closed:
                time.sleep(RETRY_PAUSE)

    def _release(self, claim_path: str, *, may_block: bool = True) -> None:
        """Release the claim at this path. If no node responds, this is retried in the background."""
        request = partial(self._http.send, "DELETE", f"{claim_path}?session={self.id}", repeatable=True)
        if not may_block or not self.valid_for:
            self._withdraw_later(request)
            return
        try:
            request(timeout=self._call_timeout())
        except (Lost, NotFound):
            pass
        except BaseException as error:
            self._withdraw_later(request)
            if not isinstance(error, TenureError):
                raise

    def _withdraw_later(self, step: Callable[[], object], may_repeat: Callable[[], bool] = lambda: True) -> None:
        """Repeat the withdrawal of a claim in the background, until it succeeds or the session ends.

        ``step`` makes one try, and ``may_repeat`` returns false once another try would be unsafe. If the withdrawal is
        impossible, the session is ended, because the claim would otherwise stay forever.
        """

        def retry() -> None:
            while self.valid_for and may_repeat():
                try:
                    step()
                    return
                except (Lost, NotFound):
                    return
                except Exception as error:
                    if not is_transient(error):
                        break
                    self._closed.wait(RETRY_PAUSE)
            if self.valid_for:
                self.close()

        self._later(retry)

    def _later(self, call: Callable[[], object]) -> None:
        """Call a function in another thread, unless the session has ended. This is safe in a finalizer."""
        if self._is_own():
            self._background_calls.put(call)

    def _sleep_and_start_calls(self, span: float) -> None:
        """Start the background calls that arrive within this time. Returns early if the session is closed."""
        end = time.monotonic() + span
        with suppress(Empty):
            while not self._closed.is_set() and (left := end - time.monotonic()) > 0:
                if call := self._background_calls.get(timeout=left):
                    with suppress(RuntimeError):  # The interpreter is shutting down.
                        threading.Thread(target=call, name=f"tenure-{self.id}-background", daemon=True).start()

    def _renew(self) -> None:
        """Renew the session until it is closed, its lease runs out, or the cluster refuses a renewal."""
        self._sleep_and_start_calls(self._renewal_interval)
        while not self._closed.is_set() and (left := self._until - now()) > 0:
            pause = min(self._renewal_interval / 4, RETRY_PAUSE)
            try:
                # A third of the lease is left for a retry. Even with one address, that may reach another node.
                reply = self._http.renew(self.id, left * 2 / 3)
                self._until = reply.sent_at + reply.json()["valid_for_ms"] / 1000
                # The lease counts from the request, so a slow response must not delay the next one.
                pause = max(reply.sent_at + self._renewal_interval - now(), pause)
            except TenureError as error:
                if not is_transient(error):
                    self._denial = error.message if error.code in ("unauthorized", "forbidden") else None
                    self._until = 0.0
                    break
            except Exception:  # A response that is not understood says nothing about the session.
                pass
            self._sleep_and_start_calls(pause)
        self._ended.set()
        self._on_end(self)
        if not self._closed.is_set():
            self._end_until_answered()


class Guard:
    """A lock or another primitive that this process holds.

    Leaving its ``with`` block releases it, and raises :class:`Lost` if it may have been lost in the meantime. For a
    leadership or a membership, the error is not raised if the guard has already reported the loss.

    Entering the guard again after its release acquires the primitive again, with the same options and a new fencing
    token. Threads that share the guard of an exclusive lock or a leadership take turns, each waiting for as long as
    the option ``wait`` allows. Any other entry into a guard that is in use raises :class:`RuntimeError`.

    A guard that is never released is held until its client is closed. A forked child process never holds its parent's
    lock: entering the guard there acquires the lock for the child.
    """

    #: True for a leadership or a membership, which is normally held until it is lost. A loss that the guard has already
    #: reported is then not an error.
    _is_role = False
    #: False if a further claim would get something else, such as the next item of a queue.
    _is_reusable = True

    def __init__(
        self,
        http: SessionTransport,
        session: Session,
        path: str,
        claim: Mapping[str, Any],
        *,
        owns_session: bool = True,
    ) -> None:
        self._owns_session = owns_session
        #: The kind and the name of the primitive, such as ``lock jobs``. The HTTP API calls a primitive a "right".
        self._right: str = claim["right"]
        kind, _, name = self._right.partition(" ")
        self._title = printable(f"the {kind} `{name}`")
        #: The lock around the ``with`` block. A forked child process gets a new one.
        self._block = PerProcess(_Block)

        # The creator of the guard sets the next three attributes, which serve to enter a released guard again.
        #: Repeats the claim when a released guard is entered again. It takes a timeout and optional ``fields``.
        self._claim_again: Callable[..., Guard] | None = None
        #: The timeout of the original claim in seconds, or ``None`` to wait forever.
        self._wait: float | None = 0.0
        #: True if threads that share this guard take turns, instead of raising an error.
        self._is_exclusive = False
        self._hold(http, session, f"{path}/claims/{claim['claim']}", claim)

    def _hold(self, http: SessionTransport, session: Session, path: str, claim: Mapping[str, Any]) -> None:
        """Make this the guard of a granted claim, whose URL path is ``path``."""
        self._http = http
        self._path = path
        self._grant = claim
        self.session = session
        #: The fencing token. It increases with each holder, so a storage system can reject earlier holders.
        self.fence: int = claim["fence"]
        #: True if the program has given the claim up.
        self._is_released = False
        #: True if a thread waits for the cluster to report the end of the claim.
        self._is_watched = False
        #: True if the program has already been told of a loss.
        self._knows_of_loss = False
        #: Set when the claim is known to have ended, by a release or a loss.
        self._ended = Flag()

    def __enter__(self) -> Self:
        begin = time.monotonic()
        self._begin_block(may_wait=self._is_exclusive)
        try:
            if claim_again := self._next_claim():
                # The time spent waiting for other threads counts against the timeout. ``None`` and zero stay the same.
                timeout = self._wait and max(0.0, self._wait - (time.monotonic() - begin))
                self._take_over(claim_again(timeout))
        except BaseException:
            self._end_block()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            try:
                if error is None:
                    self._complete()
            finally:
                self.release()
        finally:
            self._end_block()

    def _begin_block(self, *, may_wait: bool) -> None:
        """Take the thread lock that admits one thread at a time to the ``with`` block."""
        block, this_thread = self._block.get(), threading.current_thread()
        if not block.lock.acquire(blocking=False):
            if not may_wait or block.thread is this_thread:
                raise RuntimeError(f"this guard of {self._title} is already in use; request one for each block")
            self._wait_for_turn(block)
        block.thread = this_thread

    def _wait_for_turn(self, block: _Block) -> None:
        """Wait until the other thread has left the block, unless the timeout expires or the client is closed."""
        # A `Hangup` lets another thread end a wait, here the thread that closes the client. `end` is the deadline.
        end, closing = end_of(self._wait), Hangup()
        self._http.hang_up_on_close(closing)
        is_acquired = False
        try:
            while not is_acquired:
                is_acquired = block.lock.acquire(timeout=max(0.0, min(CLOSE_CHECK, end - time.monotonic())))
                closing.use(None)  # Raises `HungUp` if the client was closed.
                if not is_acquired and time.monotonic() >= end:
                    message = f"{self._title} is held by another thread of this process"
                    raise Held(message, code="held", hint="wait longer")
        except HungUp:
            if is_acquired:
                block.lock.release()
            raise Lost(f"the client was closed during the wait for {self._title}", code="lost") from None

    def _end_block(self) -> None:
        block = self._block.get()
        # The block may have begun before a fork.
        if block.thread is not None:
            block.thread = None
            block.lock.release()

    def _next_claim(self) -> Callable[[float | None], Guard] | None:
        """Return the function that acquires the primitive again, or ``None`` if it is still held. Does not wait."""
        if self._is_given_up():
            if not (self._is_reusable and self._claim_again):
                raise RuntimeError(f"this guard of {self._title} was released, and cannot be used again")
            return self._claim_again
        if not self._lease():
            # The caller may already have relied on this grant, so it must learn of the loss.
            self._is_released = True
            if self._owns_session:
                self.session._close_later()
            raise Lost(f"{self._title} may have been lost before its block", code="lost", hint=self._loss_hint())
        return None

    def _take_over(self, other: Guard) -> None:
        """Adopt the claim of a newly created guard, so that the caller can keep using this object."""
        self._hold(other._http, other.session, other._path, other._grant)

    def _complete(self) -> None:
        """End a block that has not raised an exception. Raises :class:`Lost` if the primitive may have been lost."""
        is_expected_loss = self._is_role and self._knows_of_loss
        if not is_expected_loss and not self._is_given_up() and not self._was_held():
            message = f"{self._title} may have been lost before the end of its block"
            raise Lost(message, code="lost", hint=self._loss_hint())

    def _loss_hint(self) -> str:
        denial = self.session._denial
        return f"the cluster refused to renew its session: {denial}" if denial else LOSS_HINT

    def _is_given_up(self) -> bool:
        """Return true if the program has released the primitive on purpose, as opposed to having lost it."""
        # Closing the guard's own session counts as a release. The end of a shared session is a loss, because other code
        # may have caused it.
        if self._is_released:
            return True
        if self._owns_session:
            return not self.session._is_open()
        # A forked child process holds none of its parent's claims.
        return not self.session._is_own()

    def _was_held(self) -> bool:
        """Return true if the primitive has been held until now."""
        if not self._lease():
            return False
        # An operator may have ended the session early, so ask the cluster.
        try:
            claim = self._http.send("GET", self._path, timeout=CHECK_TIMEOUT).json()
        except (Lost, NotFound):
            return False
        except TenureError:
            return True
        return bool(claim.get("fence") == self.fence)

    @property
    def valid_for(self) -> float:
        """The number of seconds for which the primitive is guaranteed to be held. Zero if it may be lost."""
        left = self._lease()
        self._knows_of_loss = left == 0.0
        return left

    def _lease(self) -> float:
        """Return the same as :attr:`valid_for`, without noting that the program has learned of a loss."""
        return 0.0 if self._ended.is_set() else self.session.valid_for

    def check(self) -> None:
        """Raise :class:`Lost` if the primitive may have been lost."""
        if self.valid_for == 0.0:
            why = "its claim has ended" if self._ended.is_set() else f"session {self.session.id} may have ended"
            raise Lost(f"{self._title} may be lost, because {why}", code="lost", hint=self.session._denial)

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the primitive is lost or released. Returns false after ``timeout`` seconds.

        From the first call on, the guard also learns immediately if another client ends its claim or its session.
        """
        self._watched().wait_during(self._lease, timeout)
        return self.valid_for == 0.0

    def release(self) -> None:
        """Release the primitive."""
        if self._is_released or not self.session._is_own():
            return
        self._is_released = True
        self._ended.set()
        if self._owns_session:
            self.session.close()
        else:
            self.session._release(self._path)

    def _watched(self) -> Flag:
        """Return the flag for the end of the claim, and make sure that a thread asks the cluster about it."""
        if not self._is_watched:
            self._is_watched = True
            # The thread gets the facts of this claim, because the guard may hold another one before the thread ends.
            claim = (self.session, self._path, self.fence, self._ended)
            threading.Thread(target=_watch, args=claim, name=f"tenure-{self._grant['claim']}", daemon=True).start()
        return self._ended

    def _publish(self, value: bytes) -> None:
        """Replace the value of the claim."""
        self._write("PUT", self._path, value, WriteIdentity())

    def _settle(self, outcome: bytes) -> None:
        """End the claim. For a queue, this also removes the item. For a ``once``, it records ``outcome``."""
        try:
            self._write("POST", f"{self._path}/settle", outcome, None)
        except Lost as error:
            # If the request was retried and the session is alive, the earlier try has settled and ended the claim.
            if not (error.maybe_applied and self._has_live_session()):
                raise
        finally:
            self.release()

    def _write(self, method: str, path: str, body: bytes, identity: WriteIdentity | None) -> None:
        """Change the claim. Without ``identity``, an idempotency key, the request must be safe to repeat."""
        if self._is_released or not self.session._is_own():
            raise Lost(f"this process does not hold {self._title}", code="lost")
        headers = {"Content-Type": "application/octet-stream"}
        try:
            path = f"{path}?session={self.session.id}"
            self._http.send(method, path, body, headers=headers, repeatable=not identity, identity=identity)
        except (Lost, NotFound) as error:
            self._ended.set()
            self._knows_of_loss = True
            message = f"the claim for {self._title} has ended"
            raise Lost(message, code="lost", hint=LOSS_HINT, maybe_applied=error.maybe_applied) from error

    def _has_live_session(self) -> bool:
        try:
            self._http.send("GET", f"/v1/sessions/{self.session.id}")
        except TenureError:
            return False
        return True


class _Block:
    """The ``with`` block of a guard, in which one thread can be at a time."""

    def __init__(self) -> None:
        self.lock = threading.Lock()
        self.thread: threading.Thread | None = None


def _watch(session: Session, claim_path: str, fence: int, ended: Flag) -> None:
    """Set the flag when the cluster reports the end of the claim at this path."""
    path = f"{claim_path}?held-by={session.id}&wait={millis(LONG_POLL)}ms"
    # A session that has run out may still be prolonged by a renewal in flight.
    while not ended.is_set() and not session._ended.is_set() and session._is_own():
        try:
            if session._http.send("GET", path, wait=LONG_POLL).json().get("fence") != fence:
                ended.set()
        except (Lost, NotFound):
            ended.set()
        except TenureError:
            ended.wait(RETRY_PAUSE)


LOSS_HINT = "another program may have held it meanwhile; if your code holds the GIL for a long time, increase `ttl`"

#: Time in seconds for which the end of a block waits for the cluster to confirm that the primitive is still held.
CHECK_TIMEOUT = 2.0

#: Time in seconds within which a thread that waits for its turn at a guard notices that the client was closed.
CLOSE_CHECK = 0.2

#: Time in seconds before a failed renewal is repeated.
RETRY_PAUSE = 0.2
