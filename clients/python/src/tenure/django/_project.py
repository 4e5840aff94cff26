"""The module that each process of ``manage.py tenure_worker`` imports."""

import django

from ._tasks import make_functions

django.setup()
make_functions()
