"""The membership of this process in a set of shards. One thread follows its grants, and one writes its releases.

The cluster divides the shards of a set among its members. When another member joins, the cluster *revokes* some grants:
it asks their holder to stop working on these shards and to *release* them. Here, a granted shard is first *offered*,
and is *taken* once ``next`` has returned it to the application. Each grant is identified by its fencing token.

A membership ends in three stages. ``leave`` revokes the shards and waits for their release. ``_end`` ends all shards in
this process, and decides whether that is a loss. ``_close`` gives up the session. An error or an expired session skips
the first stage. ``session._is_own()`` is false in a forked child, which must not end its parent's membership.

Invariants:

* A shard that the application has taken is released only by the application. Until then no valid session is closed,
  but after an exception it may be left to expire.
* A shard that is revoked before the application has taken it is released immediately.
* A loss is final, even if a late renewal has kept the session.
"""

from __future__ import annotations

import inspect
import logging
import math
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any

from .._base.backoff import next_pause
from .._base.leases import spans
from .._forms.fields import millis
from .._http import LONG_POLL, is_transient
from .._http.bound import SessionTransport
from ..errors import Lost, TenureError
from ..sessions import LOSS_HINT, Session
from ._shard import Shard

if TYPE_CHECKING:
    from typing_extensions import Self


class ShardMembership:
    """This process's membership in a set of shards. Iterate over it to receive each shard that the cluster grants.

    Leaving its ``with`` block calls :meth:`leave`, and raises :class:`Lost` if there was a loss that :meth:`next` has
    not reported. A membership belongs to the process that joined. A forked child process can neither end it nor rely on
    it.

    If an exception ends the block, a shard may have reached no code that releases it. Shards that are not in their own
    ``with`` block therefore have one TTL to be released. After that they are lost, and the exception propagates.
    """

    def __init__(
        self,
        http: SessionTransport,
        session: Session,
        path: str,
        joined: Mapping[str, Any],
        open_ones: set[ShardMembership],
        name: str,
    ) -> None:
        self._http = http
        self._path = path
        #: The primitive that a transaction names to check the fencing token of a shard.
        self._right = f"group {name}"
        #: The client's set of memberships that have not ended, which it ends when it is closed.
        self._open_ones = open_ones
        self.session = session
        self._changed = threading.Condition()
        #: Lets ``leave`` wait for another thread that closes the session, because the process may end afterwards.
        self._closing = threading.RLock()
        #: The grants in the last response of the cluster, by their fencing tokens.
        self._granted: dict[int, Shard] = {}
        #: The shards that the application has not taken yet, and those that it has taken and not released.
        self._offered: dict[int, Shard] = {}
        self._taken: dict[int, Shard] = {}
        #: By shard number: the monotonic time from which its latest grant may be taken, and the pause before that time.
        self._offers: dict[int, tuple[float, float]] = {}
        #: The fencing tokens of the shards that are released here, but not yet in the cluster.
        self._released: list[int] = []
        # `_is_lost` means that the membership has ended other than by an orderly leave, and `_knows_of_loss` that
        # `Lost` has been raised to the application.
        self._is_leaving = self._has_ended = self._is_lost = self._knows_of_loss = False
        #: The error that has ended the membership, if any.
        self._cause: TenureError | None = None
        open_ones.add(self)
        for loop in (lambda: self._follow_grants(joined), self._send_releases):
            threading.Thread(target=self._run_then_close, args=(loop,), name="tenure-shards", daemon=True).start()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        if kind is not None:
            self._leave_after(kind)
            return
        self.leave()
        if not self._knows_of_loss and self.session._is_own():
            self._check()

    def __iter__(self) -> Iterator[Shard]:
        return iter(self.next, None)

    def next(self, timeout: float | None = None) -> Shard | None:
        """Wait for the next shard, which you must release. Returns ``None`` after the timeout or :meth:`leave`.

        Raises :class:`Lost` if the membership has ended, which also loses all its shards. You can then join again.

        If a shard is released immediately and comes back within 0.1 seconds, it is returned only after a pause. The
        pause doubles each time, from 0.1 seconds up to one second.
        """
        self._check()
        with self._changed:
            for span in spans(self._valid_for, timeout):
                if self._is_leaving or self._first_due() is not None:
                    break
                due = min((self._offers[shard.number][0] for shard in self._offered.values()), default=math.inf)
                self._changed.wait(min(span, due - time.monotonic()))
            self._check()
            fence = self._first_due()
            if fence is None:
                return None
            self._taken[fence] = self._offered.pop(fence)
            return self._taken[fence]

    def run(self, work: Callable[[Shard], object]) -> None:
        """Call ``work`` for each shard in a separate thread, and release the shard when ``work`` returns.

        This continues until you call :meth:`leave`, the membership is lost, or ``work`` raises an error. The method
        then revokes all shards, waits for all threads, and raises the loss or the first error, if any.
        """
        errors: list[BaseException] = []
        threads: set[threading.Thread] = set()

        def hold(shard: Shard) -> None:
            try:
                if inspect.iscoroutine(result := work(shard)):
                    result.close()
                    raise TypeError("`run` cannot await a coroutine; pass a plain function, or use `AsyncClient`")
            except BaseException as error:
                errors.append(error)
                self.leave(timeout=0)  # Revoke the other shards, without waiting for them.
            finally:
                shard.release()
                threads.discard(threading.current_thread())

        try:
            for shard in self:
                thread = threading.Thread(target=hold, args=(shard,), name=f"tenure-shard-{shard.number}", daemon=True)
                threads.add(thread)
                try:
                    thread.start()
                except RuntimeError:  # The process has too many threads.
                    shard.release()
                    raise
        finally:
            self.leave(timeout=0)  # Revoke all shards, so that the threads return.
            for thread in filter(threading.Thread.is_alive, tuple(threads)):
                thread.join()
        if errors:
            raise errors[0]
        self.leave()  # All shards are released, so this closes the session.
        self._check()

    def leave(self, timeout: float | None = None) -> bool:
        """Revoke all shards, and wait until they are released or lost.

        Returns false if a shard is still held after ``timeout`` seconds. In that case, the member leaves the set when
        it releases its last shard. Without ``timeout``, a warning is logged if the wait exceeds the session's TTL.
        """
        if not self.session._is_own():
            return True
        if timeout is None:
            if self.leave(self.session._ttl):
                return True
            self._warn_of_unreleased("leaving the set waits for them")
        with self._changed:
            self._valid_for()  # The leave must not hide an earlier loss.
            self._is_leaving = True
            for shard in self._granted.values():
                self._revoke(shard)
            self._changed.notify_all()
            self._wait(lambda: not self._taken, timeout)
            if self._taken and not self._has_ended:
                return False
        self._close()
        return True

    def _leave_after(self, kind: type[BaseException]) -> None:
        """Leave because of an exception. Only a shard in its ``with`` block is sure to be released, however late."""
        if self.leave(self.session._ttl):
            return
        self._warn_of_unreleased(f"after {kind.__name__}, those that are not in a `with` block are left to expire")
        with self._changed:
            self._wait(lambda: not any(shard._is_in_block for shard in self._taken.values()))
        self._close()

    def _warn_of_unreleased(self, consequence: str) -> None:
        with self._changed:
            numbers = sorted(shard.number for shard in self._taken.values())
        text = "the shards %s of %r are revoked, but have not been released; %s"
        logging.getLogger("tenure").warning(text, numbers, self._right.removeprefix("group "), consequence)

    # ---- the state ----

    def _valid_for(self) -> float:
        """Return the seconds for which the session is certainly valid. If none are left, end the membership."""
        left = self.session.valid_for
        if left == 0.0 and self.session._is_own():
            self._end()
        return 0.0 if self._has_ended else left

    def _check(self) -> None:
        """Raise :class:`Lost` if the membership is lost, or if this process is a forked child."""
        if self._valid_for() == 0.0 and (self._is_lost or not self.session._is_own()):
            self._knows_of_loss = True
            raise Lost("the membership and its shards may be lost", code="lost", hint=LOSS_HINT) from self._cause

    def _wait(self, is_ready: Callable[[], object], timeout: float | None = None) -> None:
        """Wait until a condition holds, or the membership has ended. The caller has the lock."""
        # `spans` yields the durations of successive waits, until the session or the timeout has ended.
        for span in spans(self._valid_for, timeout):
            if is_ready():
                return
            self._changed.wait(span)

    def _first_due(self) -> int | None:
        """Return the fencing token of the oldest offered shard that the application may take."""
        now = time.monotonic()
        return next((fence for fence, shard in self._offered.items() if self._offers[shard.number][0] <= now), None)

    def _offer(self, number: int, fence: int) -> None:
        """Offer a new grant. A shard that has come back quickly is delayed, so that releases do not flood the log."""
        now = time.monotonic()
        last_due, last_pause = self._offers.get(number, (-math.inf, 0.0))
        is_back_quickly = now < last_due + BACKOFF_FIRST
        pause = next_pause(last_pause, BACKOFF_FIRST, BACKOFF_MAX) if is_back_quickly else 0.0
        self._offers[number] = (now + pause, pause)
        self._granted[fence] = self._offered[fence] = Shard(self, number, fence)

    def _update(self, grants: Mapping[int, Any]) -> None:
        """Adopt the cluster's list of grants, by fencing token. A shard that is missing from it has ended."""
        for fence in self._granted.keys() - grants.keys():
            self._offered.pop(fence, None)
            self._granted.pop(fence)._end()
        for fence, grant in grants.items():
            if fence not in self._granted:
                self._offer(grant["shard"], fence)
            if grant["is_revoked"] or self._is_leaving:
                self._revoke(self._granted[fence])
        self._changed.notify_all()

    def _revoke(self, shard: Shard) -> None:
        """Ask the application to stop working on a shard. A shard that it has not taken is released immediately."""
        shard._revoked.set()
        if self._offered.pop(shard.fence, None):
            self._released.append(shard.fence)

    def _release(self, shard: Shard) -> None:
        """End a shard that the application has released, and queue its release for ``_send_releases``."""
        if not self.session._is_own():
            return
        with self._changed:
            shard._end()
            if self._taken.pop(shard.fence, None):
                self._released.append(shard.fence)
                self._changed.notify_all()

    def _end(self, cause: TenureError | None = None) -> None:
        """End all shards in this process."""
        with self._changed:
            if not self._has_ended:
                # The end is orderly only if the member is leaving, and has released all its shards.
                self._is_lost = bool(self._taken) or not self._is_leaving
                self._cause = cause
                self._has_ended = True
                self._update({})

    def _close(self) -> None:
        """End the membership, and give up its session.

        If the application still has a shard, a valid session is left to expire. Closing it would hand the shard to
        another member before the time that ``valid_for`` has promised.
        """
        if not self.session._is_own():
            return
        self._end()
        with self._closing:
            if self._taken and self.session.valid_for:
                self.session._abandon()
            else:
                self.session.close()
        self._open_ones.discard(self)

    # ---- the threads ----

    def _run_then_close(self, loop: Callable[[], None]) -> None:
        """Run the loop of one of the two threads. The membership ends when either loop returns or fails."""
        try:
            loop()
        except TenureError as error:
            self._end(error)
        finally:
            self._close()

    def _follow_grants(self, view: Mapping[str, Any]) -> None:
        """Apply the cluster's view of this member, and long-poll for the next one, while the membership lasts."""
        while view["is_member"]:
            with self._changed:
                if self._has_ended:
                    return
                self._update({grant["fence"]: grant for grant in view["grants"]})
            view = self._ask("GET", f"?after={view['revision']}&wait={millis(LONG_POLL)}ms", wait=LONG_POLL)

    def _send_releases(self) -> None:
        """Send the releases, and on leaving also the *drain*, after which the cluster grants this member no shards.

        Shards that are released during one request are sent together in the next one.
        """
        is_draining = False

        def must_drain() -> bool:
            return self._is_leaving and not is_draining

        while not self._has_ended:
            with self._changed:
                self._wait(lambda: self._released or must_drain())
                fences, self._released = self._released, []
            # The drain comes first, or the released shards would come back.
            if must_drain():
                self._ask("POST", "/drain")
                is_draining = True
            if fences:
                self._ask("POST", "/release", {"fences": fences})

    def _ask(self, method: str, rest: str, body: dict[str, Any] | None = None, wait: float = 0.0) -> Any:
        """Repeat a request for as long as the membership lasts."""
        while left := self._valid_for():
            try:
                return self._http.send(method, self._path + rest, body, repeatable=True, wait=wait, timeout=left).json()
            except TenureError as error:
                if not is_transient(error):
                    raise
            time.sleep(PAUSE)
        raise Lost("the session may have ended", code="lost")


#: Time in seconds before a failed request is repeated.
PAUSE = 0.1

#: The first and the longest pause in seconds before a shard that has come back quickly is offered again.
BACKOFF_FIRST = 0.1
BACKOFF_MAX = 1.0
