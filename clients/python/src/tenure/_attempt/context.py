"""The context variable that tells code which attempt it runs in."""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING

from .state import state_of

if TYPE_CHECKING:
    from ..attempts import Attempt

CURRENT: ContextVar[Attempt | None] = ContextVar("tenure_attempt")


def running() -> Attempt | None:
    """Return the attempt of the calling code, if a worker runs it."""
    attempt = CURRENT.get(None)
    return attempt if attempt is not None and attempt.fence and not state_of(attempt).has_ended else None
