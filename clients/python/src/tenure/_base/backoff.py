"""Exponential backoff: a pause that doubles with each retry, up to a limit."""

from __future__ import annotations


def next_pause(previous: float, first: float, longest: float) -> float:
    """Return the pause that follows ``previous``. After a pause of zero, that is ``first``.

    No pause exceeds ``longest``, even if ``first`` does. The caller adds any jitter.
    """
    return min(max(2 * previous, first), longest)
