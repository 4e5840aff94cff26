"""Effects: the changes to keys and counters that are committed together with a result or a step's value."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from typing import Any

from .._fork import PerProcess, process
from .steps import Steps


class Effects:
    """The effects of one attempt. Of several writes to a key, the last one counts."""

    __slots__ = ("_collector", "_keys", "_lock", "_steps", "of_result")

    def __init__(self, lock: PerProcess[threading.Lock], steps: Steps) -> None:
        self._lock = lock
        self._steps = steps
        #: The effects that are committed with the result, as opposed to a step's value.
        self.of_result: list[dict[str, Any]] = []
        #: The keys that any effect has set or removed. Only for these can there be an earlier write to replace.
        self._keys: set[str] = set()
        #: The process that may add effects, or ``None`` after :meth:`seal`.
        self._collector: tuple[int, int] | None = process()

    def add(self, effect: dict[str, Any], *, must_arrive: bool) -> bool:
        """Add an effect to the current step, or else to the result.

        With ``must_arrive``, returns false if the effect could not be committed: after :meth:`seal`, or in a fork.
        """
        with self._lock.get():
            if must_arrive and self._collector != process():
                return False
            effects = step.effects if (step := self._steps.present()) else self.of_result
            if key := key_of_effect(effect):
                if key in self._keys:
                    effects[:] = [other for other in effects if key_of_effect(other) != key]
                self._keys.add(key)
            effects.append(effect)
            return True

    def drop(self, is_outdated: Callable[[str], bool]) -> None:
        """Remove the result's writes to outdated keys, which a step has written since. They would undo its writes."""
        with self._lock.get():
            self.of_result[:] = [it for it in self.of_result if not ((key := key_of_effect(it)) and is_outdated(key))]

    def seal(self) -> list[dict[str, Any]]:
        """Return the effects of the result, and refuse further ones."""
        with self._lock.get():
            self._collector = None
        return self.of_result


def key_of_effect(effect: Mapping[str, Any]) -> str | None:
    """Return the key that an effect sets or removes."""
    key = effect.get("put", effect.get("delete"))
    return key if isinstance(key, str) else None
