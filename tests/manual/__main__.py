"""Runs the commands of the manual, and compares their output with the one that it shows.

Usage: python3 tests/manual BINARY [PAGE...]

Each page has its own network and processes, which needs `unshare`, `ip`, and root or user namespaces.
TENURE_TEST_JOBS pages run concurrently, by default two for each CPU.
A page that installs the npm package runs only if TENURE_NPM_PACKAGE names its file, as in clients/typescript/check.
docs/internals/testing.md describes the blocks and comments that a page can have.
"""

import compileall
import os
import shutil
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

sys.dont_write_bytecode = True

from pages import begins_with_example

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
ISOLATED = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", *(["--map-root-user"] if os.getuid() else [])]


def is_right(binary: Path, package: str, page: Path) -> bool:
    """Return true if a page does what it shows. Prints the result with one write, because pages run concurrently."""
    text, name = page.read_text(), os.path.relpath(page)
    if page.is_relative_to(ROOT / "docs/guide") and not begins_with_example(text):
        print(f"FAIL: {name}: a guide begins with something to run\n", end="", flush=True)
        return False
    if "```console\n" not in text:
        return True
    if "$ npm install" in text and "TENURE_NPM_PACKAGE" not in os.environ:
        return True
    begin = time.monotonic()
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        reader = [*ISOLATED, sys.executable, "-B", str(HERE / "reader.py"), str(binary), package, name, folder]
        ended = subprocess.run(reader, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    verdict = "FAIL:" if ended.returncode else "ok"
    print(f"{verdict:5} {time.monotonic() - begin:5.1f} s  {name}\n{ended.stdout}", end="", flush=True)
    return ended.returncode == 0


def main(binary: Path, *pages: Path) -> None:
    jobs = int(os.environ.get("TENURE_TEST_JOBS") or 2 * len(os.sched_getaffinity(0)))
    with tempfile.TemporaryDirectory() as package, ThreadPoolExecutor(jobs) as threads:
        # Pages write no bytecode, so without this copy, each of their programs would compile the package.
        shutil.copytree(ROOT / "clients/python/src", package, dirs_exist_ok=True)
        compileall.compile_dir(package, quiet=1)
        chosen = pages or [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]
        results = list(threads.map(lambda page: is_right(binary, package, page), chosen))
    if wrong := [os.path.relpath(page) for page, result in zip(chosen, results, strict=True) if not result]:
        sys.exit(f"these pages are wrong: {' '.join(wrong)}")


if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
    sys.exit(__doc__)
main(*(Path(argument).resolve() for argument in sys.argv[1:]))
