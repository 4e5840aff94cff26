"""Prepares Django in a way that no child process inherits."""

import settings
from django import conf
from django.core.management import execute_from_command_line

if __name__ == "__main__":
    conf.settings.configure(**{name: value for name, value in vars(settings).items() if name.isupper()})
    execute_from_command_line()
