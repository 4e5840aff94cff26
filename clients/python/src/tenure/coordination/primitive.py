"""The holder of a primitive. Stored values name the class by this module."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Holder:
    """A member of a group, or the leader of an election."""

    #: The id of its session, such as ``s42``.
    session: str
    #: The fencing token. A later holder has a greater one.
    fence: int
    #: The value that the holder publishes.
    value: bytes

    @property
    def text(self) -> str:
        """The value, decoded as a UTF-8 string."""
        return self.value.decode()
