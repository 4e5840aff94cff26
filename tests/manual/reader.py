"""Follows one page as its reader would: reader.py BINARY PACKAGE PAGE FOLDER

PACKAGE is the directory that contains the Python package.
This is the first process of its namespace, so all nodes and workers of the page end with it.
"""

import os
import shutil
import subprocess
import sys
import time
from pathlib import Path

from outputs import fits
from pages import Command, File, Wrong, cluster_flags, steps
from shell import TIMEOUT, Shell


def follow(binary: Path, package: Path, page: str, folder: Path) -> None:
    """Save the files of a page and run its commands. Raises `Wrong` at the first difference."""
    home = folder / "home"
    home.mkdir()
    (folder / "tenure").symlink_to(binary)
    if npm_package := os.environ.get("TENURE_NPM_PACKAGE"):
        shutil.copy(npm_package, home)
    environment = {
        "HOME": str(home),
        "LANG": "C.UTF-8",
        "PATH": f"{folder}:{os.environ['PATH']}:/usr/share/zookeeper/bin",
        "PYTHONDONTWRITEBYTECODE": "1",
        "PYTHONPATH": str(package),
        "PYTHONUNBUFFERED": "1",
        "TZ": "UTC",
    }
    shell = Shell(home, folder, environment)
    if (flags := cluster_flags(page)) is not None:
        dev = f"TMPDIR={folder} tenure dev --http {flags}"
        start(shell, Command(1, dev, "...\nready in", frozenset(["keeps running"]), ("^ready in.*",)))
    for step in steps(page):
        if isinstance(step, File):
            (home / step.name).parent.mkdir(parents=True, exist_ok=True)
            (home / step.name).write_text(step.text)
        elif "keeps running" in step.flags:
            start(shell, step)
        else:
            run(shell, step)


def start(shell: Shell, command: Command) -> None:
    """Start a command, and wait until it has printed the lines that the page shows."""
    file, deadline = shell.start(command.text), time.monotonic() + TIMEOUT
    while not fits(command, output := file.read_text(errors="replace")):
        if time.monotonic() > deadline:
            raise difference(command, "it printed", output)
        time.sleep(0.05)


def run(shell: Shell, command: Command) -> None:
    """Run a command, and compare its exit code and its output."""
    deadline = time.monotonic() + (TIMEOUT if "eventually" in command.flags else 0)
    while True:
        code, file = shell.run(command.text)
        output = "" if command.text.endswith("&") else file.read_text(errors="replace")
        if code is None:
            raise difference(command, "it did not end, and printed", output)
        if (code == 0 or "fails" in command.flags or "error:" in command.output) and fits(command, output):
            return
        if time.monotonic() > deadline:
            raise difference(command, f"it exited with {code}, and printed", output)
        time.sleep(0.1)


def difference(command: Command, result: str, output: str) -> Wrong:
    return Wrong(command.line, f"$ {command.text}\n--- the page shows\n{command.output}--- {result}\n{output}")


if __name__ == "__main__":
    binary, package, page, folder = map(Path, sys.argv[1:])
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    try:
        follow(binary, package, page.read_text(), folder)
    except Wrong as wrong:
        sys.exit(f"{page}:{wrong}")
