"""Runs the tests of a Django project. They have their own process, because Django's settings and hooks are global."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import unittest
from importlib.util import find_spec
from pathlib import Path


class Project(unittest.TestCase):
    def test_with_the_interface_of_django(self) -> None:
        if find_spec("django.tasks") is None:
            self.skipTest("needs Django 6")
        self.check("django.tasks")

    def test_with_the_backport(self) -> None:
        self.check("django_tasks")

    def test_with_pytest(self) -> None:
        self.check("django_tasks", "pytest -p no:cacheprovider --ds settings pytest_cases.py")

    def check(self, interface: str, command: str = "django test --settings settings cases") -> None:
        with tempfile.TemporaryDirectory() as folder:
            ended = subprocess.run(
                [sys.executable, "-m", *command.split()],
                cwd=Path(__file__).parent / "project",
                env={**os.environ, "INTERFACE": interface, "FOLDER": folder},
                capture_output=True,
                text=True,
                timeout=600,
            )
        self.assertEqual(ended.returncode, 0, ended.stdout + ended.stderr)
