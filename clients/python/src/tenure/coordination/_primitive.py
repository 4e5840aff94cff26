"""The requests that all primitives have in common: claim, read and watch.

A ``Primitive`` sends these requests for one lock, election or similar object. A *view* is the primitive's state as
JSON, with its ``revision`` and its ``holders``. If there are many holders, a response has only one page of them.

A watch repeats a long poll through a ``Poller``. It is a generator (``Steps``) that yields ``PENDING`` after each poll
without a value, so that both blocking and ``async`` callers can drive it.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Generator, Mapping
from copy import copy
from datetime import timedelta
from functools import partial
from typing import Any

from .._forms.fields import decoded
from .._http import Transport, escape, with_query
from .._http.pages import next_of
from .._http.polling import OUTAGE_TIMEOUT, PENDING, Pending, Steps, ready
from .._http.watching import Poller
from ..errors import Unavailable
from ..sessions import Session
from ._claims import Claim, G
from .primitive import Holder


class Primitive:
    """A lock or another primitive. ``kinds`` is its part of the path, such as ``locks``."""

    def __init__(
        self, http: Transport, open_session: Callable[[float | timedelta, float | None], Session], kinds: str, name: str
    ) -> None:
        self.http = http
        self.path = f"/v1/{kinds}/{escape(name)}"
        self.name = name
        self._open_session = open_session

    def claim(
        self,
        guard: type[G],
        fields: Mapping[str, Any],
        wait: float | timedelta | None,
        ttl: float | timedelta,
        session: Session | None,
    ) -> G:
        """Claim the primitive, and return a guard of this class."""
        return Claim(self.http, self.path, fields, guard, session, partial(self._open_session, ttl)).take(wait)

    def pinned(self) -> Primitive:
        """Return a copy whose requests fail if ``tenure dev`` restarts as another cluster.

        Requests with a revision need this, because the revision would mean nothing in the new cluster.
        """
        pinned = copy(self)
        pinned.http = self.http.pinned()
        return pinned

    def first_page(self) -> Any:
        """Return the state with the first holders."""
        return self.http.send("GET", self.path).json()

    def read(self) -> Any:
        """Return the state with all holders."""
        return self._with_all_holders(self.first_page())

    def changed(self, known: Mapping[str, Any], end: float) -> Any:
        """Return the state as soon as it differs from the known one, or ``None`` at the time ``end``."""
        poller = Poller(self.http, end - time.monotonic())

        def steps() -> Steps[Any]:
            view = yield from self._next_view(poller, known)
            yield view

        # `ready` runs the generator in this thread, and skips each `PENDING`.
        return next(ready(steps()))

    def holder_lists(self, timeout: float | None) -> Steps[list[Holder]]:
        """Yield the holders, and then each different list, until none has come for ``timeout`` seconds."""
        view = self.read()
        poller = Poller(self.http.pinned(), timeout)
        yield from poller.until_closed(self._holder_lists(poller, view))

    def _holder_lists(self, poller: Poller, view: Any) -> Steps[list[Holder]]:
        shown = None
        while view is not None:
            if (holders := holders_of(view)) != shown:
                shown = holders
                yield list(holders)
            elif poller.is_expired():
                return
            else:
                yield PENDING
            view = yield from self._next_view(poller, view)

    def _next_view(self, poller: Poller, known: Mapping[str, Any]) -> Generator[Pending, None, Any]:
        """Wait for a view that differs from ``known``, and return it with all holders, or ``None`` at the timeout."""
        page = yield from poller.changed(self.path, known, "holders")
        # `retry` repeats the requests for the remaining pages during an outage.
        return page and (yield from poller.retry(lambda: self._with_all_holders(page)))

    def _with_all_holders(self, view: Any) -> Any:
        """Add the holders of the remaining pages. Starts again if the primitive has changed in the meantime."""
        end = time.monotonic() + OUTAGE_TIMEOUT
        while after := next_of(view):
            page = self.http.send("GET", with_query(self.path, {"after": after})).json()
            if page["revision"] == view["revision"]:
                view = {**page, "holders": view["holders"] + page["holders"]}
            elif time.monotonic() < end:
                view = self.first_page()
            else:
                hint = "follow it with `?watch=changes` of the HTTP API"
                raise Unavailable(f"the {view['right']} changes faster than it can be read", code="busy", hint=hint)
        return view


def holders_of(view: Mapping[str, Any]) -> list[Holder]:
    """Return the holders in a response."""
    return [Holder(holder["session"], holder["fence"], decoded(holder, "value")) for holder in view["holders"]]
