"""A Django project that writes an invoice for each order. ``check.py`` runs it, and disturbs it meanwhile.

python manage.py migrate --run-syncdb
tenure worker manage.py
python manage.py runserver
curl -X PUT localhost:8000/orders/7
"""

import os

from django.core.management import execute_from_command_line

if __name__ == "__main__":
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "settings")
    execute_from_command_line()
