"""Claims for locks and the other primitives. A wait consists of short reads, so it can continue at any node.

Invariants:

* A guard is valid when it is returned.
* A claim that does not become a guard is withdrawn. If its id is unknown, its session is ended.
* A wait at a barrier makes one claim, because the barrier may have counted it.
"""

from __future__ import annotations

import os
import socket
import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

from .._forms.fields import encoded
from .._http import Transport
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
    open_session: Callable[[], Session]

    def take(self, wait: float | None) -> G:
        """Wait for the grant for at most ``wait`` seconds."""
        end = end_of(wait)
        while True:
            own_hangup()
            try:
                if guard := self._try(end):
                    return guard
            except (Held, Unavailable):
                if time.monotonic() >= end or not self.http.has_answered:
                    raise
                time.sleep(PAUSE)

    def _try(self, end: float) -> G | None:
        """Make one claim. Returns ``None`` if another one must follow."""
        # The last claim does not join the line. Its refusal names the holders.
        stays = time.monotonic() < end
        with ExitStack() as undo:
            session = self.session or undo.enter_context(self.open_session())
            if self.session and not session.valid_for:
                raise Lost(f"session {session.id} may have ended", code="lost", hint="open a new session")
            view = self._enter(session, stays)
            if self.session:
                undo.callback(session._release, f"{self.path}/claims/{view['claim']}")
            view = self._after_wait(session, view, end)
            # Cluster time stands still during an outage, so a grant can arrive after the session has expired here.
            if view.get("fence") is not None and session.valid_for:
                guard = self.guard(session._http, session, self.path, view, owns_session=self.session is None)
                undo.pop_all()
                return guard
            self._check_next_try(session, view, stays)
            return None

    def _enter(self, session: Session, stays: bool) -> Any:
        try:
            return session._http.send("POST", self.path, {**self.fields, "session": session.id, "stay": stays}).json()
        except TenureError as error:
            if not error.maybe_applied or not (self.session or self._is_barrier):
                raise
            session.close()
            message = f"a claim got no response, so its session {session.id} was ended to withdraw it"
            raise Lost(message, code="lost", hint="claim again with a new session", maybe_applied=True) from error
        except BaseException:
            session.close()
            raise

    def _after_wait(self, session: Session, view: Any, end: float) -> Any:
        """Return a claim when it has left the line, when its session may have ended, or at the time ``end``."""
        while view.get("state") == "waiting" and session.valid_for and (span := min(TURN, end - time.monotonic())) > 0:
            try:
                path = f"{self.path}/claims/{view['claim']}?wait={int(span * 1000) + 1}ms"
                view = session._http.send("GET", path, wait=span, hangup=own_hangup()).json()
            except Unavailable as error:
                if time.monotonic() >= end:
                    error.maybe_applied |= self._is_barrier
                    raise
                time.sleep(PAUSE)  # The claim keeps its place as long as its session lives.
        return view

    def _check_next_try(self, session: Session, view: Any, stays: bool) -> None:
        """Raise an error unless a claim that has not become a guard may be made again."""
        state, is_valid = view.get("state"), session.valid_for > 0
        if state == "settled":
            raise TenureError(f"the {view['right']} has an outcome already", code="settled")
        if state == "waiting" and is_valid:
            if self._is_barrier:
                raise Held(f"the {view['right']} has not opened in time", code="held", hint="wait longer")
        elif view.get("fence") is not None and not stays:
            message = f"session {session.id} expired before the response to its claim arrived"
            raise Lost(message, code="lost", hint="try again, or increase `wait` or `ttl`")
        # Only a session that has expired without contact is replaced, not one that was ended on purpose.
        elif not stays or is_valid or not session._is_open() or self.session or self._is_barrier:
            message = f"the claim of session {session.id} ended before it was granted"
            raise Lost(message, code="lost", maybe_applied=self._is_barrier)

    @property
    def _is_barrier(self) -> bool:
        return "parties" in self.fields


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


#: Time in seconds for which one request waits. A frozen node hides a grant for about twice as long.
TURN = 4.0

#: Time in seconds before an unanswered request is sent again.
PAUSE = 0.1
