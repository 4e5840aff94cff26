"""The app that Django loads for the entry ``tenure.django`` in ``INSTALLED_APPS``.

Loading it connects Django's tasks to Tenure. Importing ``_connections`` installs the hooks that manage Django's
database and cache connections around each attempt, and ``TenureConfig`` makes Tenure the default task backend.
"""

from __future__ import annotations

from typing import Any

from django.apps import AppConfig
from django.conf import global_settings, settings
from django.core import checks

from .._submission.foreign import ADAPTERS
from ..tasks import MARKED
from . import _connections  # noqa: F401 (Its hooks surround those that the project adds later.)
from ._checks import check_settings
from ._interfaces import INTERFACES
from ._settings import configured
from ._tasks import adapt

# With this adapter, Tenure's client accepts a Django task in place of one of its own functions, as in a schedule.
ADAPTERS.append(adapt)
checks.register(check_settings)


class TenureConfig(AppConfig):
    """Makes Tenure the task backend, unless the project's settings define ``TASKS``."""

    name = "tenure.django"
    label = "tenure"

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        # Reading the setting `TENURE` raises an error at startup if it has an unknown key.
        configured()
        # The settings or another app may have imported tasks before this package could give them their prefix.
        for function in list(MARKED.values()):
            function._set_kind()
            function._decorated = None
        # The backend must be set before Django loads the models, which import tasks. `ready` would be too late.
        if not _has_chosen_backends():
            settings.TASKS = {"default": {"BACKEND": "tenure.django.backend.TenureBackend", "QUEUES": []}}
            # There is one interface for each installed task package: Django's own, and its backport `django-tasks`.
            # Each may have cached backends for the previous value of `TASKS`.
            for interface in INTERFACES:
                interface.reload_backends()


def _has_chosen_backends() -> bool:
    """Return true if the settings have ``TASKS``, and have not merely imported it with Django's other defaults."""
    if not settings.is_overridden("TASKS"):
        return False
    # After `from django.conf.global_settings import *`, `TASKS` counts as overridden, but is Django's own object. The
    # project may have changed that object in place, so its content is compared with Django's default, too.
    unchanged = {"default": {"BACKEND": "django.tasks.backends.immediate.ImmediateBackend"}}
    return settings.TASKS is not getattr(global_settings, "TASKS", None) or unchanged != settings.TASKS
