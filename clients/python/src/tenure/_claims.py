"""Claims for locks and elections. A wait in the queue consists of short reads, so it can continue at any node."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import ExitStack
from typing import Any

from ._http import Transport
from .errors import Held, Lost, Unavailable
from .sessions import Guard, Session


def acquire(
    http: Transport, open_session: Callable[[], Session], path: str, claim: Mapping[str, Any], wait: float
) -> Guard:
    """Claim a lock or a leadership for at most ``wait`` seconds. The guard's session is valid when this returns."""
    end = time.monotonic() + wait
    while True:
        # The last claim does not join the line. Its refusal names the holders.
        stays = time.monotonic() < end
        try:
            with ExitStack() as undo:
                # Each guard has its own session. So a claim whose answer was lost ends with it, and blocks nobody.
                session = undo.enter_context(open_session())
                view = http.send("POST", path, {**claim, "session": session.id, "stay": stays}).json()
                view = _after_wait(http, session, path, view, end)
                is_granted = view.get("fence") is not None
                # Cluster time stands still during an outage, so a grant can arrive after the session has expired here.
                if is_granted and session.valid_for:
                    guard = Guard(http, session, path, view)
                    undo.pop_all()
                    return guard
                if is_granted and not stays:
                    message = f"session {session.id} expired before the response to its claim arrived"
                    raise Lost(message, code="lost", hint="try again, or increase `wait` or `ttl`")
                # Only a session that has expired without contact is replaced, not one that was ended on purpose.
                if not stays or not session._is_open() or (view.get("state") != "waiting" and session.valid_for):
                    raise Lost(f"the claim of session {session.id} ended before it was granted", code="lost")
        except (Held, Unavailable):
            if time.monotonic() >= end or not http.has_answered:
                raise
            time.sleep(PAUSE)


def _after_wait(http: Transport, session: Session, path: str, view: Any, end: float) -> Any:
    """Return a claim when it has left the line, when its session may have ended, or at the time ``end``."""
    while view.get("state") == "waiting" and session.valid_for and (span := min(TURN, end - time.monotonic())) > 0:
        try:
            view = http.send("GET", f"{path}/claims/{view['claim']}?wait={int(span * 1000) + 1}ms", wait=span).json()
        except Unavailable:
            if time.monotonic() >= end:
                raise
            time.sleep(PAUSE)  # The claim keeps its place as long as its session lives.
    return view


#: Time in seconds for which one request waits. A frozen node hides a grant for about twice as long.
TURN = 4.0

#: Time in seconds before an unanswered request is sent again.
PAUSE = 0.1
