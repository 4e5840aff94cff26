"""Reads and checks the dict ``TENURE`` in the settings of a Django project."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from .._calls.options import TaskOptions, merged
from .._http import Transport


@dataclass(frozen=True)
class Settings:
    """The keys of the setting, with their defaults."""

    #: The prefix of all task types of the project, and of the idempotency keys of Django's tasks.
    PREFIX: str = ""
    #: Options of :func:`tenure.task`, by patterns for the import paths of Django's tasks.
    OPTIONS: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    #: True if tasks run in the code that submits them. By default, they do so in tests.
    IMMEDIATE: bool | None = None

    def options_of(self, path: str) -> dict[str, Any]:
        """Return the options of a task. A later pattern replaces the values of an earlier one."""
        # Django's interface has no retries, so the authors of its tasks expect none.
        found: dict[str, Any] = {"retries": 0}
        for pattern, options in self.OPTIONS.items():
            if fnmatchcase(path, pattern):
                found = merged(found, options)
        return found

    @property
    def is_immediate(self) -> bool:
        """True if tasks run without a cluster. A test must not reach workers that use the real database."""
        # A test has started a cluster with `tenure.testing`, and its tasks should run there.
        if Transport.test_place is not None:
            return False
        return is_testing() if self.IMMEDIATE is None else self.IMMEDIATE


def configured() -> Settings:
    """Return the present setting. Raises ``ImproperlyConfigured`` if it has an unknown name."""
    given = getattr(settings, "TENURE", {})
    _check_names("TENURE", given, Settings.__annotations__)
    for pattern, options in given.get("OPTIONS", {}).items():
        _check_names(f"TENURE['OPTIONS'][{pattern!r}]", options, [*TaskOptions.__annotations__, "retry_on", "pause_on"])
    return Settings(**given)


def _check_names(setting: str, given: object, known: Iterable[str]) -> None:
    if not isinstance(given, Mapping):
        raise ImproperlyConfigured(f"{setting} must be a dict, not {given!r}")
    for name in given:
        if name not in known:
            raise ImproperlyConfigured(f"{setting} has the unknown key {name!r}; use one of {', '.join(known)}")


def is_testing() -> bool:
    """Return true after ``setup_test_environment``, which ``manage.py test`` and pytest-django call."""
    return hasattr(getattr(sys.modules.get("django.test.utils"), "_TestState", None), "saved_data")
