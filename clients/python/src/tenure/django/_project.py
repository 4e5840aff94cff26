"""Sets up the project in a process of ``tenure_worker``."""

import django
from django.apps import apps

from ._tasks import make_functions

if not apps.ready:
    django.setup()
make_functions()
