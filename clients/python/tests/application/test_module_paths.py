"""The name under which a worker imports a file."""

from __future__ import annotations

import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from waiting import LONG

LOAD = "import sys; from tenure._worker import modules; print(*(one.__name__ for one in modules.load(sys.argv[1:])))"


class ModulePaths(unittest.TestCase):
    def names(self, files, *paths, cwd="."):
        with tempfile.TemporaryDirectory() as folder:
            for name, code in files.items():
                Path(folder, name).parent.mkdir(parents=True, exist_ok=True)
                Path(folder, name).write_text(code)
            command = [sys.executable, "-c", LOAD, *paths]
            ended = subprocess.run(command, cwd=Path(folder, cwd), capture_output=True, text=True, timeout=LONG)
        assert ended.returncode == 0, ended.stderr
        return ended.stdout.split()

    def test_a_file_in_a_package_has_its_dotted_name(self):
        files = dict.fromkeys(("src/app/__init__.py", "src/app/mail/__init__.py", "src/app/tasks.py"), "")
        files["src/app/mail/tasks.py"] = files["src/app/mail/more.py"] = "from .. import tasks"
        paths = ("src/app/mail/tasks.py", "src/app/mail/more.py", "src/app/tasks.py", "src/app/__init__.py")
        assert self.names(files, *paths) == ["app.mail.tasks", "app.mail.more", "app.tasks", "app"]

    def test_neighbours_still_import_each_other_by_their_own_names(self):
        files = {"app/__init__.py": "", "app/helpers.py": "", "app/tasks.py": "import helpers"}
        files["app/more.py"] = "import tasks; assert tasks.__name__ == 'app.tasks'"
        assert self.names(files, "app/tasks.py", "app/more.py") == ["app.tasks", "app.more"]

    def test_a_file_keeps_its_own_name_where_callers_use_that(self):
        files = {"app/__init__.py": "", "app/tasks.py": "", "scripts/jobs.py": ""}
        assert self.names(files, "tasks.py", "../scripts/jobs.py", cwd="app") == ["tasks", "jobs"]

    def test_a_package_whose_name_is_taken_is_not_used(self):
        files = dict.fromkeys(("app/__init__.py", "app/app.py", "a/json/__init__.py", "a/json/jobs.py"), "")
        assert self.names(files, "app/app.py", "a/json/jobs.py") == ["app", "jobs"]
