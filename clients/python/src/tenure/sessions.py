"""Sessions, and the locks and leaderships that they hold."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from contextlib import suppress
from types import TracebackType
from typing import TYPE_CHECKING, Any

from ._base.clock import now
from ._base.text import printable
from ._fork import process
from ._http import Transport, may_pass
from .errors import Lost, NotFound, TenureError

if TYPE_CHECKING:
    from typing_extensions import Self


class Session:
    """A session that a background thread renews. When it ends, its keys are removed and its locks are released.

    A session belongs to the process that opened it. A forked child process can neither end it nor rely on it.
    """

    def __init__(self, http: Transport, ttl: float, label: str, on_end: Callable[[Session], object]) -> None:
        self._http = http
        self._on_end = on_end
        self._process = process()
        # A session that nobody knows, because the answer was lost, expires.
        reply = http.send("POST", "/v1/sessions", {"ttl_ms": int(ttl * 1000), "label": label}, repeatable=True)
        opened = reply.json()
        #: The id of the session, such as ``s42``.
        self.id: str = opened["session"]
        self._until = reply.asked + opened["valid_for_ms"] / 1000
        # The cluster may have shortened the time to live.
        self._interval = min(ttl, opened["valid_for_ms"] / 1000) / 4
        self._closed = threading.Event()
        threading.Thread(target=self._renew, name=f"tenure-{self.id}", daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def valid_for(self) -> float:
        """The number of seconds for which the session is guaranteed to last. Zero if it may have ended."""
        return max(0.0, self._until - now()) if self._is_open() else 0.0

    def _is_open(self) -> bool:
        # A child would not learn that its parent has ended the session.
        return self._is_own() and not self._closed.is_set()

    def _is_own(self) -> bool:
        return self._process == process()

    def _abandon(self) -> None:
        """Stop the renewals, so that the session expires."""
        self._closed.set()
        self._on_end(self)

    def close(self) -> None:
        """End the session."""
        if self._is_open():
            self._abandon()
            # If this fails, the session expires by itself.
            with suppress(TenureError):
                self._http.send("DELETE", f"/v1/sessions/{self.id}", repeatable=True, brief=True)

    def _renew(self) -> None:
        pause = self._interval
        while not self._closed.wait(pause) and (left := self._until - now()) > 0:
            pause = min(self._interval / 4, RETRY_PAUSE)
            try:
                # Time is left for another connection, because a single address may stand for several nodes.
                reply = self._http.send("PUT", f"/v1/sessions/{self.id}", repeatable=True, timeout=left * 2 / 3)
                self._until = reply.asked + reply.json()["valid_for_ms"] / 1000
                pause = self._interval
            except TenureError as error:
                if not may_pass(error):
                    self._until = 0.0
            except Exception:  # An answer that is not understood says nothing about the session.
                continue
        self._on_end(self)


class Guard:
    """A lock or a leadership that this process holds.

    Leaving its ``with`` block releases it, and raises :class:`Lost` if it may have been lost in the meantime. For a
    leadership, the error is not raised if :attr:`valid_for` or :meth:`check` has already reported the loss.
    """

    def __init__(self, http: Transport, session: Session, path: str, claim: Mapping[str, Any]) -> None:
        self._http = http
        self._path = f"{path}/claims/{claim['claim']}"
        self.session = session
        #: The fencing token. It increases with each holder, so a storage system can reject earlier holders.
        self.fence: int = claim["fence"]
        self._is_leadership = path.startswith("/v1/elections/")
        self._knows_of_loss = False
        kind, _, name = claim["right"].partition(" ")
        self._title = printable(f"the {kind} `{name}`")

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        try:
            is_told = error is not None or (self._is_leadership and self._knows_of_loss)
            if not is_told and self.session._is_open() and not self._was_held():
                message = f"{self._title} may have been lost before the end of its block"
                raise Lost(message, code="lost", hint=LOSS_HINT)
        finally:
            self.release()

    def _was_held(self) -> bool:
        """Return true if the right has lasted until now."""
        is_valid = self.session.valid_for > 0.0
        # An operator may have ended the session. And a session may outlast the time that is certain here.
        try:
            claim = self._http.send("GET", self._path, timeout=CHECK_TIMEOUT).json()
        except (Lost, NotFound):
            return False
        except TenureError:
            return is_valid
        return bool(claim.get("fence") == self.fence)

    @property
    def valid_for(self) -> float:
        """The number of seconds for which the lock or leadership is guaranteed to last. Zero if it may be lost."""
        left = self.session.valid_for
        self._knows_of_loss = left == 0.0
        return left

    def check(self) -> None:
        """Raise :class:`Lost` if the lock or leadership may have been lost."""
        if self.valid_for == 0.0:
            raise Lost(f"{self._title} may be lost, because session {self.session.id} may have ended", code="lost")

    def release(self) -> None:
        """Release the lock or leadership."""
        self.session.close()


LOSS_HINT = "another program may have held it meanwhile; if your code holds the GIL for a long time, increase `ttl`"

#: Time in seconds for which the end of a block waits for the word of the cluster.
CHECK_TIMEOUT = 2.0

#: Time in seconds before a failed renewal is repeated.
RETRY_PAUSE = 0.2
