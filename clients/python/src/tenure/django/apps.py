"""The app that Django loads for the entry in ``INSTALLED_APPS``."""

from __future__ import annotations

from typing import Any

from django.apps import AppConfig
from django.conf import settings

from . import _connections  # noqa: F401 (Its hooks surround those that the project adds later.)
from ._interfaces import INTERFACES
from ._settings import configured


class TenureConfig(AppConfig):
    """Makes Tenure the backend for tasks, unless the settings have ``TASKS``."""

    name = "tenure.django"
    label = "tenure"

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        configured()
        # Models import tasks, so `ready` would be too late.
        if not settings.is_overridden("TASKS"):
            settings.TASKS = {"default": {"BACKEND": "tenure.django.backend.TenureBackend", "QUEUES": []}}
            for interface in INTERFACES:
                interface.reload_backends()
