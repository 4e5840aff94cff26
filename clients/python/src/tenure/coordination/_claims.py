"""Claims for locks and the other primitives. A wait consists of short reads, so it can continue at any node.

To take a lock, :meth:`Claim.take` sends a claim under a session, and polls the claim until it is granted. It then
returns a guard. One such claim is a *try*. If the client has opened the session itself and loses it during the wait,
the next try uses a new session. So one :class:`Claim` object can lead to several claims in the cluster.

A ``view`` is the JSON with which a node describes a claim. ``end`` is the deadline of the wait, on the monotonic clock.
A session's ``valid_for`` is the time for which it certainly lasts, and is zero if it may have ended.

Each try is one call of ``_claim_once``, which runs ``_send_claim`` and then ``_wait_for_grant``. The cleanup after a
failed try depends on who owns the session. If the caller has passed one (``self.session``), the claim is released.
Otherwise the try closes the session that it has opened, which also ends the claim.

Invariants:

* A guard is valid when it is returned. Until then, a session that was opened for the claim is replaced if it is lost.
* A claim that does not become a guard is withdrawn. If its id is unknown, it is repeated under its idempotency
  key to find the id. If the cluster may have forgotten that key, the caller's session is ended.
* During an outage, only the first claim and its session get the client's full timeout. Other requests end soon after
  the deadline of the wait, and the claim is withdrawn in the background.
* A wait at a barrier makes only one claim. A barrier opens after a number of claims, so a second claim could count the
  same caller twice.
"""

from __future__ import annotations

import math
import os
import socket
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from typing import Any, Generic, TypeVar

from .._forms.fields import encoded
from .._http import LONG_POLL, Reply, Transport
from .._http.idempotency import WriteIdentity
from .._http.polling import end_of
from .._http.threads import own_hangup
from ..errors import Held, Lost, TenureError, Unavailable
from ..sessions import Guard, Session

G = TypeVar("G", bound=Guard)


@dataclass(frozen=True)
class Claim(Generic[G]):
    """A request for a primitive."""

    http: Transport
    path: str
    fields: Mapping[str, Any]
    guard: type[G]
    #: The caller's session. Without one, each try opens a session, which ends with the guard.
    session: Session | None
    #: Opens a session within a timeout, or within the timeout of the client for ``None``.
    open_session: Callable[[float | None], Session]

    def take(self, wait: float | timedelta | None) -> G:
        """Wait for the grant for at most ``wait`` seconds. ``None`` and ``True`` mean no limit."""
        if isinstance(wait, timedelta):
            wait = wait.total_seconds()
        elif wait is True:
            wait = None
        end, is_first = end_of(wait), True
        while True:
            # The async client runs this method in a thread. This call raises if its coroutine was cancelled.
            own_hangup()
            try:
                if guard := self._claim_once(end, is_first):
                    # A released guard that is entered again repeats the claim, with the same wait. If the primitive
                    # is exclusive, threads that share the guard take turns.
                    guard._claim_again = self._take_again
                    guard._wait = None if wait is None else max(wait, 0.0)
                    guard._is_exclusive = self.path.startswith(EXCLUSIVE_PATHS) and not self.fields.get("shared")
                    return guard
            except (Held, Unavailable) as error:
                # If no node has ever responded, the address may be wrong, and waiting would only hide that.
                has_reached_cluster = self.http.has_responded or error.code == "no-quorum"
                if not has_reached_cluster or not _pause_within(end):
                    raise
            is_first = False

    def _take_again(self, wait: float | None, fields: Mapping[str, Any] | None = None) -> G:
        """Make the same claim again, optionally with other fields."""
        return replace(self, fields=fields or self.fields).take(wait)

    def _claim_once(self, end: float, is_first: bool) -> G | None:
        """Make one claim. Returns ``None`` if another one must follow."""
        # When the wait has timed out, one last try follows. Its claim does not wait in line, so the cluster either
        # grants it or refuses it with an error that names the holders.
        may_wait = time.monotonic() < end
        is_after_deadline = not may_wait
        # Two tries get the client's full timeout: the first, so that even a very short wait can reach the cluster, and
        # the one after the deadline, because the cluster has just responded. In the others, requests end near `end`.
        gets_full_timeout = is_first or is_after_deadline
        requests_end = math.inf if gets_full_timeout else end
        with ExitStack() as cleanup:
            # `cleanup` undoes this try on every exit, unless `pop_all` has disarmed it.
            session = self.session or cleanup.enter_context(self.open_session(self._timeout(requests_end)))
            if self.session and not session.valid_for:
                raise Lost(f"session {session.id} may have ended", code="lost", hint="open a new session")
            claim_path = None  # Set once a claim under the caller's session is known to exist.
            try:
                view = self._send_claim(session, may_wait, end, self._timeout(requests_end))
                if self.session:
                    claim_path = f"{self.path}/claims/{view['claim']}"
                    cleanup.callback(session._release, claim_path)
                view = self._wait_for_grant(session, view, end)
            except Unavailable:
                # The usual cleanup would block during the outage, so it is done in the background instead.
                cleanup.pop_all()
                if claim_path:
                    session._release(claim_path, may_block=False)
                elif not self.session:
                    session._close_later()
                raise
            except Lost:
                # The cluster does not know the session, for example because it was restored.
                if not self._may_replace_session(session, may_wait):
                    raise
                time.sleep(PAUSE)
                return None

            # A claim with a fence is granted. But cluster time stands still during an outage, so a grant can arrive
            # after the session has expired here.
            if view.get("fence") is not None and session.valid_for:
                guard = self.guard(session._http, session, self.path, view, owns_session=self.session is None)
                cleanup.pop_all()
                return guard

            # This try has failed. Raise an error, or let `take` make another one.
            self._raise_unless_may_claim_again(session, view, may_wait)
            if not self.session and not session.valid_for:
                session._close_later()
            return None

    def _timeout(self, end: float) -> float:
        """Return the timeout of a request that must not last much beyond ``end``."""
        return min(self.http.timeout, max(0.0, end - time.monotonic()) + OVERTIME)

    def _send_claim(self, session: Session, may_wait: bool, end: float, timeout: float) -> Any:
        """Send the claim until a node responds, for as long as the wait and the session last."""
        # `identity` holds the idempotency key. It `is_in_doubt` if a request may have been executed without a response,
        # and it `may_repeat` if a further request cannot create a second claim. `stay` lets the claim wait in line.
        identity, body = WriteIdentity(), {**self.fields, "session": session.id, "stay": may_wait}
        send = partial(session._http.send, "POST", self.path, body, identity=identity)
        try:
            while True:
                try:
                    return send(timeout=timeout).json()
                except Unavailable:
                    may_resend = identity.is_in_doubt and identity.may_repeat
                    if not may_resend or not session.valid_for or time.monotonic() >= end:
                        raise
                own_hangup()  # Raises if the async caller was cancelled.
                time.sleep(PAUSE)
                timeout = self._timeout(end)
        except BaseException as error:
            # If one of the requests may have been executed, the cluster may have a claim whose id is unknown here.
            if identity.is_in_doubt:
                self._remove_unknown_claim(session, send, identity)
                self._raise_if_claim_in_doubt_ends_wait(session, error)
            raise

    def _remove_unknown_claim(self, session: Session, send: Callable[[], Reply], identity: WriteIdentity) -> None:
        """Arrange the removal of a claim that got no response."""
        if not self.session:
            return  # `_claim_once` closes the session that it has opened, which ends the claim.
        if identity.may_repeat:
            session._withdraw_later(partial(self._withdraw, session, send), lambda: identity.may_repeat)
        else:
            # The id cannot be found without repeating the request, so only the end of the session removes the claim.
            session.close()

    def _raise_if_claim_in_doubt_ends_wait(self, session: Session, error: BaseException) -> None:
        """Raise :class:`Lost` in place of ``error`` if no further try may follow a claim that got no response.

        ``take`` may retry after :class:`Unavailable`, but it never retries after :class:`Lost`.
        """
        # A barrier may have counted the claim, and would count a second one too. And if the caller's session has
        # ended, a further try has no session to use, because the client replaces only sessions that it has opened.
        must_stop = self._is_barrier or (self.session and not session.valid_for)
        # Other exceptions, such as `KeyboardInterrupt`, end the wait anyway, and must reach the caller unchanged.
        if must_stop and isinstance(error, TenureError):
            session_survives = session.valid_for and self.session
            ended = "" if session_survives else f", and its session {session.id} has ended"
            message = f"a claim got no response{ended}"
            raise Lost(message, code="lost", hint="claim again", maybe_applied=True) from error

    def _withdraw(self, session: Session, send: Callable[[], Reply]) -> None:
        """Repeat a claim that got no response in order to learn its id, and release it."""
        try:
            session._release(f"{self.path}/claims/{send().json()['claim']}")
        except TenureError as error:
            if error.maybe_applied:
                raise

    def _wait_for_grant(self, session: Session, view: Any, end: float) -> Any:
        """Wait until a claim has left the queue, its session may have ended, or ``end`` has passed. Returns it."""
        while view.get("state") == "waiting" and session.valid_for and (left := end - time.monotonic()) > 0:
            span = min(LONG_POLL, left)
            try:
                path = f"{self.path}/claims/{view['claim']}?wait={int(span * 1000) + 1}ms"
                # `send` adds `wait` to the timeout, so `span` is subtracted here.
                timeout = self._timeout(end - span)
                view = session._http.send("GET", path, wait=span, timeout=timeout, hangup=own_hangup()).json()
            except Unavailable as error:
                # The claim keeps its place as long as its session lives.
                if not _pause_within(end):
                    error.maybe_applied |= self._is_barrier
                    raise
        return view

    def _raise_unless_may_claim_again(self, session: Session, view: Any, may_wait: bool) -> None:
        """Return if a claim that has not become a guard may be made again, and raise an error otherwise."""
        state, is_valid = view.get("state"), session.valid_for > 0
        if state == "settled":
            # The primitive is a once, and its outcome has been recorded.
            raise TenureError(f"the {view['right']} has an outcome already", code="settled")

        if state == "waiting" and is_valid:
            # The wait has timed out.
            if self._is_barrier:
                raise Held(f"the {view['right']} has not opened in time", code="held", hint="wait longer")
            return  # Claim one last time, to get a refusal that names the holders.

        # In the remaining cases, the claim or its session has ended.
        if view.get("fence") is not None and not may_wait:
            # The claim was granted to a session that has expired here, and no time is left for another try.
            message = f"session {session.id} expired before the response to its claim arrived"
            raise Lost(message, code="lost", hint="try again, or increase `wait` or `ttl`")
        if self._may_replace_session(session, may_wait):
            return  # Claim again with a new session.
        message = f"the claim of session {session.id} ended before it was granted"
        raise Lost(message, code="lost", maybe_applied=self._is_barrier)

    def _may_replace_session(self, session: Session, may_wait: bool) -> bool:
        """Return true if the claim may be made again with a new session."""
        if not may_wait:
            return False
        # A session that has expired or was lost still counts as open, until this process closes it. So a closed session
        # means a deliberate end, as in `Client.close`, and the wait must end too.
        was_closed = not session._is_open()
        return not was_closed and not self.session and not self._is_barrier

    @property
    def _is_barrier(self) -> bool:
        return "parties" in self.fields


def _pause_within(end: float) -> bool:
    """Pause before a retry. Returns false if no time is left for the retry."""
    time.sleep(max(0.0, min(PAUSE, end - time.monotonic())))
    return time.monotonic() < end


def value_field(value: str | bytes) -> dict[str, str]:
    """Return the field ``value`` of a claim or an item."""
    return encoded(bytes_of(value), "value")


def bytes_of(value: str | bytes) -> bytes:
    """Return the bytes of a value. Raises :class:`TypeError` for any other type."""
    if not isinstance(value, (str, bytes)):
        raise TypeError(f"a value must be a string or bytes, not `{type(value).__name__}`; use json.dumps, for example")
    return value.encode() if isinstance(value, str) else value


def this_process() -> dict[str, str]:
    """Return the field ``value`` of a claim without a value. Other clients see it in their errors."""
    return value_field(f"{socket.gethostname()}:{os.getpid()}")


#: The beginnings of the paths of primitives that have one holder, unless they are claimed as shared.
EXCLUSIVE_PATHS = ("/v1/locks/", "/v1/elections/")

#: Time in seconds by which a request may outlast the wait that it belongs to.
OVERTIME = 2.0

#: Time in seconds before a request without a response is sent again.
PAUSE = 0.1
