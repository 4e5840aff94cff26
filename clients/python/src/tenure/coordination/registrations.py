"""A membership in a group that is restored whenever it ends.

A membership excludes no other client, so its session need not be given up when a renewal is late. No session expires
while the cluster has no master, and a new master gives each session a full TTL. A member that keeps renewing the same
session therefore stays listed through an outage, and watchers of the group see no change.

The thread of a :class:`Registration` runs ``_keep_registered``, which calls ``_Member.reconcile`` again and again. Each
call renews the session, and then joins the group if the session has no *claim*, the request by which a session is a
member.

Invariants:

* A new session is opened only when the cluster has reported the end of the previous one. A member is therefore listed
  twice only after a restore, which keeps the old session under another id until it expires.
* Each request for a session names its cluster, because a rebuilt cluster may have given the id to another client.
"""

from __future__ import annotations

import logging
import math
import threading
from collections.abc import Mapping
from contextlib import suppress
from datetime import timedelta
from typing import TYPE_CHECKING

from .._base.leases import Flag
from .._base.text import printable
from .._fork import process
from .._forms.fields import millis
from .._http import is_transient
from .._http.bound import CLUSTER_ID, cluster_header
from .._http.idempotency import WriteIdentity
from .._http.threads import in_own_thread
from ..errors import TenureError
from ..sessions import new_session
from ._primitive import Primitive

if TYPE_CHECKING:
    from typing_extensions import Self


class Registration:
    """The registration of this process in a group. Leaving its ``with`` block ends it.

    A background thread joins the group, and joins it again whenever the membership has ended. It logs errors as
    warnings of the logger ``tenure``, and tries again. A registration is not a :class:`Guard`, because its session and
    its fencing token can change.
    """

    def __init__(
        self, group: Primitive, value: Mapping[str, str], ttl: float | timedelta, active: set[Registration]
    ) -> None:
        self._member = _Member(group, value, ttl)
        self._name = printable(group.name)
        # The registrations of the client that have not ended. This one stays in that set until it leaves.
        self._active = active
        self._process = process()
        # Set while the latest renewal has confirmed the membership.
        self._listed = Flag()
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._keep_registered, name="tenure-registration", daemon=True)
        active.add(self)
        self._thread.start()

    def __enter__(self) -> Self:
        if self._stopped.is_set():
            raise RuntimeError("this registration has ended; call `register` again")
        return self

    def __exit__(self, *_: object) -> None:
        self.leave()

    def wait_listed(self, timeout: float | None = None) -> bool:
        """Wait until the cluster has confirmed the membership.

        Returns true immediately if the latest renewal has confirmed it. Returns false after ``timeout`` seconds, or if
        the registration has ended.
        """
        self._listed.wait_during(self._time_left, timeout)
        return self._is_listed()

    def leave(self) -> None:
        """Leave the group.

        If no node responds, this retries for ``ttl`` seconds, but for at least 3 and at most 30. It then logs a
        warning, and the membership expires instead.
        """
        if self._process == process():
            self._stopped.set()
            self._active.discard(self)
            was_running = self._thread.is_alive()
            self._thread.join(self._member.leave_timeout if self._member.session else LEAVE_TIMEOUT_MIN)
            if was_running and self._member.session:
                logging.getLogger("tenure").warning(
                    "cannot leave the group `%s`; the member may stay listed until its session expires", self._name
                )

    def _time_left(self) -> float:
        """Return how long a wait may last: forever, or zero after :meth:`leave` and in a forked process."""
        return 0.0 if self._stopped.is_set() or self._process != process() else math.inf

    def _is_listed(self) -> bool:
        return self._listed.is_set() and self._time_left() > 0

    def _keep_registered(self) -> None:
        log, pause, has_failed = logging.getLogger("tenure"), 0.0, False
        while not self._stopped.wait(pause):
            try:
                self._member.reconcile()
            except Exception as error:  # The service must not lose its registration to any error.
                self._listed.clear()
                if not has_failed:
                    log.warning("cannot confirm the membership in the group `%s`: %s; retrying", self._name, error)
                pause, has_failed = RETRY_PAUSE if is_transient(error) else INTERVAL_MAX, True
            else:
                self._listed.set()
                if has_failed:
                    log.info("the membership in the group `%s` is confirmed", self._name)
                pause, has_failed = min(self._member.ttl / 4, INTERVAL_MAX), False
        with suppress(TenureError):
            self._member.leave()


class AsyncRegistration:
    """A :class:`tenure.Registration` for ``async`` code. A thread renews it, so it survives a blocked event loop."""

    def __init__(self, registration: Registration) -> None:
        self._registration = registration

    async def __aenter__(self) -> Self:
        self._registration.__enter__()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.leave()

    async def wait_listed(self, timeout: float | None = None) -> bool:
        """Wait until the cluster has confirmed the membership, like :meth:`tenure.Registration.wait_listed`."""
        await self._registration._listed.wait_during_async(self._registration._time_left, timeout)
        return self._registration._is_listed()

    async def leave(self) -> None:
        """Leave the group."""
        await in_own_thread(self._registration.leave)


class _Member:
    """The requests of a registration."""

    def __init__(self, group: Primitive, value: Mapping[str, str], ttl: float | timedelta) -> None:
        self._ttl_ms = millis(ttl)
        if self._ttl_ms <= 0:
            raise ValueError(f"`ttl` must be positive, not {ttl}")
        self.ttl = self._ttl_ms / 1000
        self.leave_timeout = min(max(self.ttl, LEAVE_TIMEOUT_MIN), LEAVE_TIMEOUT_MAX)
        self._group, self._http, self._value = group, group.http, value
        self.session: str | None = None
        #: The header that names the cluster of the session.
        self._cluster: dict[str, str] = {}

    def reconcile(self) -> None:
        """Renew the session, and join the group if necessary. This also repairs a claim whose response was lost."""
        claims = self._renew()
        # A delayed claim can arrive after its replacement. The member is then listed twice, and starts over.
        if claims > 1:
            self.leave()
        if claims != 1:
            if not self.session:
                opened = self._http.send("POST", "/v1/sessions", new_session(self._ttl_ms, "member"), repeatable=True)
                self.session, self._cluster = opened.json()["session"], cluster_header(opened.headers.get(CLUSTER_ID))
            claim = {**self._value, "session": self.session}
            self._http.send("POST", self._group.path, claim, headers=self._cluster, identity=WriteIdentity())

    def leave(self) -> None:
        """End the session, if there is one."""
        if self.session:
            path = f"/v1/sessions/{self.session}?own=true"
            try:
                self._http.send("DELETE", path, headers=self._cluster, repeatable=True, timeout=self.leave_timeout)
            except TenureError as error:
                if error.code != "no-session":
                    raise
            self.session = None

    def _renew(self) -> int:
        """Renew the session, and return the number of its claims. Forgets a session that has ended."""
        if not self.session:
            return 0
        try:
            path = f"/v1/sessions/{self.session}"
            view = self._http.send("PUT", path, headers=self._cluster, repeatable=True, timeout=self.ttl / 3).json()
            return int(view["claims"])
        except TenureError as error:
            # In a rebuilt cluster, the id may belong to another team.
            if error.code not in ("no-session", "forbidden"):
                raise
        self.session = None
        return 0


#: Maximum time in seconds between two renewals. The end of a membership is noticed at the next renewal.
INTERVAL_MAX = 2.0

#: Time in seconds before a request without a response is sent again.
RETRY_PAUSE = 0.2

#: The bounds of the time in seconds for which ``leave`` waits for the cluster.
LEAVE_TIMEOUT_MIN = 3.0
LEAVE_TIMEOUT_MAX = 30.0
