"""One shard that this process holds."""

from __future__ import annotations

from typing import TYPE_CHECKING

from .._base.leases import Flag
from ..errors import Lost
from ..sessions import LOSS_HINT

if TYPE_CHECKING:
    from typing_extensions import Self

    from ._membership import ShardMembership


class Shard:
    """A shard that this process holds. The next holder starts only after the shard is released or lost.

    Leaving its ``with`` block releases it, and raises :class:`Lost` if it may have been lost in the meantime, unless
    the loss has already been reported to you.
    """

    def __init__(self, member: ShardMembership, number: int, fence: int) -> None:
        self._member = member
        #: The number of the shard, counted from zero.
        self.number = number
        #: The fencing token. It increases with each holder, so a storage system can reject earlier holders.
        self.fence = fence
        self._right = member._right
        self._session = member.session
        #: Set when work on the shard must stop.
        self._revoked = Flag()
        #: Set when this process has stopped holding the shard.
        self._ended = Flag()
        #: True if the application has learned that the shard is lost, or has released it.
        self._knows_of_end = False
        #: True if the application has entered the ``with`` block, whose end releases the shard.
        self._is_in_block = False

    def __repr__(self) -> str:
        return f"Shard(number={self.number}, fence={self.fence})"

    def __enter__(self) -> Self:
        self._is_in_block = True
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            if kind is None and not self._knows_of_end and self._member.session._is_own():
                self.check()
        finally:
            self.release()

    @property
    def valid_for(self) -> float:
        """The number of seconds for which the shard is guaranteed to be held. Stays zero once it may be lost."""
        left = 0.0 if self._ended.is_set() else self._member._valid_for()
        self._knows_of_end = left == 0.0
        return left

    @property
    def is_revoked(self) -> bool:
        """True if work on the shard must stop. Unless it is lost, you can still save work with its fencing token."""
        return self.valid_for == 0.0 or self._revoked.is_set()

    def check(self) -> None:
        """Raise :class:`Lost` if the shard may be lost."""
        if self.valid_for == 0.0:
            raise Lost(f"shard {self.number} may be lost", code="lost", hint=LOSS_HINT)

    def wait_revoked(self, timeout: float | None = None) -> bool:
        """Wait until the shard is revoked or lost. Returns false after ``timeout`` seconds."""
        self._revoked.wait_during(self._member._valid_for, timeout)
        return self.is_revoked

    def wait_lost(self, timeout: float | None = None) -> bool:
        """Wait until the shard is lost or released. Returns false after ``timeout`` seconds."""
        self._ended.wait_during(self._member._valid_for, timeout)
        return self.valid_for == 0.0

    def release(self) -> None:
        """Tell the cluster that work on the shard has stopped.

        If the shard was not revoked, this process receives it again with a new fencing token.
        """
        self._knows_of_end = True
        self._member._release(self)

    def _end(self) -> None:
        self._ended.set()
        self._revoked.set()
