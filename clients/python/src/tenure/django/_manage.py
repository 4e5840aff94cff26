"""The module that each process of ``manage.py tenure_worker`` imports."""

from ._script import repeat_script

repeat_script()

from . import _project  # noqa: E402, F401 (It needs the settings.)
