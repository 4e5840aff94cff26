"""Runs the commands of the manual, and compares their output with the one that it shows.

Usage: python3 tests/manual BINARY [PAGE...]

Each page has its own network and processes, which needs `unshare`, `ip`, and root or user namespaces.
docs/internals/testing.md describes the blocks and comments that a page can have.
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

sys.dont_write_bytecode = True

from pages import begins_with_example

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
ISOLATED = ["unshare", "--net", "--pid", "--mount-proc", "--kill-child", *(["--map-root-user"] if os.getuid() else [])]


def is_right(binary: Path, page: Path) -> bool:
    """Return true if a page does what it shows. Prints the result."""
    text, name = page.read_text(), os.path.relpath(page)
    if page.is_relative_to(ROOT / "docs/guide") and not begins_with_example(text):
        print(f"{name}: a guide begins with something to run", flush=True)
        return False
    if "```console\n" not in text:
        return True
    begin = time.monotonic()
    with tempfile.TemporaryDirectory(dir="/tmp") as folder:
        reader = [sys.executable, "-B", str(HERE / "reader.py"), str(binary), name, folder]
        code = subprocess.run([*ISOLATED, *reader], check=False).returncode
    print(f"{'FAILED' if code else 'ok':6} {time.monotonic() - begin:4.1f} s  {name}", flush=True)
    return code == 0


if len(sys.argv) < 2 or sys.argv[1].startswith("-"):
    sys.exit(__doc__)
binary, *pages = (Path(argument).resolve() for argument in sys.argv[1:])
results = [is_right(binary, page) for page in pages or [ROOT / "README.md", *sorted(ROOT.glob("docs/**/*.md"))]]
sys.exit(0 if all(results) else f"{results.count(False)} pages are wrong")
