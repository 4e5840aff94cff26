"""The app that Django loads for the entry in ``INSTALLED_APPS``."""

from __future__ import annotations

from typing import Any

from django.apps import AppConfig
from django.conf import global_settings, settings
from django.core import checks

from .._submission.foreign import ADAPTERS
from . import _connections  # noqa: F401 (Its hooks surround those that the project adds later.)
from ._checks import check_settings
from ._interfaces import INTERFACES
from ._settings import configured
from ._tasks import adapt

ADAPTERS.append(adapt)
checks.register(check_settings)


class TenureConfig(AppConfig):
    """Makes Tenure the task backend, unless the project's settings define ``TASKS``."""

    name = "tenure.django"
    label = "tenure"

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        configured()
        # The backend must be set before Django loads the models, which import tasks. `ready` would be too late.
        if not _has_chosen_backends():
            settings.TASKS = {"default": {"BACKEND": "tenure.django.backend.TenureBackend", "QUEUES": []}}
            for interface in INTERFACES:
                interface.reload_backends()


def _has_chosen_backends() -> bool:
    """Return true if the settings have ``TASKS``, and have not merely imported it with Django's other defaults."""
    if not settings.is_overridden("TASKS"):
        return False
    # The settings may have changed Django's object in place.
    unchanged = {"default": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"}}
    return settings.TASKS is not getattr(global_settings, "TASKS", None) or unchanged != settings.TASKS
