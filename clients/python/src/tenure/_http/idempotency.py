"""Makes it safe to retry a write at another node, by giving it a random idempotency key.

Suppose that a node dies after it has received the write of a key, but before it has responded. The write is then *in
doubt*: it may have been executed. The client tries it again at another node, and the cluster recognises the repetition
by its idempotency key.

The transport first asks each node for a recent revision. The write carries that revision, so that the cluster can
refuse it with ``compacted`` if it may have forgotten the key since. If a proxy blocks the request for a revision, the
write has no key, and is not repeated once it is in doubt. The command line has the same rules.

The transport calls ``begin_try`` before each try. If the try fails, it calls ``refused`` if the node has responded with
an error, and ``end_try`` if there was no response.

Invariants:

* Once a try may have been executed, all further tries have its key and its revision.
"""

from __future__ import annotations

import os

from ..errors import TenureError, Unavailable
from .proxies import Unreached


class WriteIdentity:
    """The identity that all tries of one write share. A caller that keeps it can repeat the write later."""

    def __init__(self) -> None:
        self._key = os.urandom(16).hex()
        #: The revision that is sent with the key, or ``None`` if the write is sent without a key.
        self._since: int | None = None
        #: True if a try may have been executed. That includes the try in progress.
        self.is_in_doubt = False
        #: The value of ``is_in_doubt`` before the try in progress.
        self._was_in_doubt = False

    @property
    def may_repeat(self) -> bool:
        """True if a further try cannot execute the write a second time."""
        return self._since is not None or not self.is_in_doubt

    def begin_try(self, recent: int | None) -> dict[str, str]:
        """Return the headers for a try. ``recent`` is the node's revision, or ``None`` if it is unknown."""
        if not self.is_in_doubt:
            self._since = recent
        elif recent is None or self._since is None:
            # An earlier try may have been executed, and either that try or this one has no idempotency key.
            raise Unreached("a write cannot be repeated without `GET /v1/idempotency`", sent=False)
        self._was_in_doubt, self.is_in_doubt = self.is_in_doubt, True
        return {} if self._since is None else {"Idempotency-Key": self._key, "Idempotency-Since": str(self._since)}

    def end_try(self, *, maybe_applied: bool) -> None:
        """Note that a try has failed."""
        self.is_in_doubt = self._was_in_doubt or maybe_applied

    def refused(self, error: TenureError) -> TenureError:
        """Note that a node has responded to a try with an error, and return the error for the whole write."""
        self.end_try(maybe_applied=error.maybe_applied)
        if error.code in VERDICTS and not error.maybe_applied:
            # The cluster has looked up the key, so it would have reported a success of an earlier try.
            self.is_in_doubt = False
        elif error.code == "compacted":
            # The cluster may have forgotten the key. If no try is in doubt, the next one uses a newer revision.
            # Otherwise `may_repeat` becomes false, and the caller must find out what has happened.
            self._since = None
            return Unavailable(error.message, code="deadline", hint=CHECK_HINT, maybe_applied=self.is_in_doubt)
        error.maybe_applied = self.is_in_doubt
        return error


#: The beginnings of the paths at which every write gets an idempotency key.
KEY_PATHS = ("/v1/kv/", "/v1/txn")

#: The errors that the replicated state returns after it has looked up the idempotency key, so they hold for all tries.
VERDICTS = ("conflict", "not-found", "held", "fenced", "settled")

#: Time in seconds for which a revision is used. A busy cluster forgets keys, and then refuses older revisions.
RECENT = 3.0

CHECK_HINT = "check whether the request took effect before you repeat it"
