"""The settings. PGHOST and PGUSER name the database server, and TENURE_NODES the cluster."""

from django.db.utils import InterfaceError, OperationalError

SECRET_KEY = "only for this example"
ALLOWED_HOSTS = ["localhost"]
ROOT_URLCONF = "orders.views"
INSTALLED_APPS = ["orders", "tenure.django"]
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "NAME": "orders", "CONN_MAX_AGE": 600}}

# The tasks outlast a restart of the database.
TENURE = {"OPTIONS": {"orders.*": {"retries": 10, "retry_on": (InterfaceError, OperationalError)}}}

# The backport would log the start and the end of each task.
LOGGING = {"version": 1, "disable_existing_loggers": False, "loggers": {"django_tasks": {"level": "WARNING"}}}
