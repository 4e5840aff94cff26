"""Checks the Python blocks of the manual with mypy: python3 tests/manual/typed.py

Each page becomes a package, and each block a module whose lines have the numbers that they have on the page. A block
that the reader saves as a file must be complete. Any other one is a fragment: it gets `tenure`, a `client` and the
earlier definitions of its page, and it may use unknown names.
"""

import os
import re
import subprocess
import symtable
import sys
import tempfile
import textwrap
from collections.abc import Iterator
from pathlib import Path

from pages import BLOCK, COMMENT

ROOT = Path(__file__).resolve().parents[2]
MYPY = ["mypy", "--check-untyped-defs", "--follow-imports=silent", "--no-site-packages", "--ignore-missing-imports"]
FRAGMENT = '# mypy: disable-error-code="name-defined, top-level-await"'


def modules(page: Path, package: str) -> Iterator[tuple[str, str]]:
    """Yield the name and the source of a module for each Python block of a page."""
    text = page.read_text()
    definitions = {"tenure": "import tenure", "client": "from tenure import Client as _Client; client = _Client()"}
    files: dict[str, str] = {}
    for block in BLOCK.finditer(text):
        if block["language"] != "python":
            continue
        above = text.count("\n", 0, block.start("text"))
        name, code = f"line{above}", textwrap.dedent(block["text"])
        code = re.sub(r"(?<=from )\S+(?= import)", lambda found: files.get(found[0], found[0]), code)
        own = defined_by("\n" * above + code, page)
        if file := dict(COMMENT.findall(block["comments"])).get("file"):
            files[file.removesuffix(".py").replace("/", ".")] = f"{package}.{name}"
            head = ""
        else:
            head = FRAGMENT + "\n" + "; ".join(line for known, line in definitions.items() if known not in own)
        yield name, head + "\n" * (above - head.count("\n")) + code
        definitions |= {known: f"from {package}.{name} import {known}" for known in own}


def defined_by(code: str, page: Path) -> list[str]:
    """Return the global names that a block defines."""
    blocking = re.sub(r"\b(async|await) ", "", code)  # A fragment may await outside of a function.
    symbols = symtable.symtable(blocking, str(page), "exec").get_symbols()
    return [symbol.get_name() for symbol in symbols if symbol.is_assigned() or symbol.is_imported()]


def check(pages: list[Path], folder: Path) -> int:
    """Print the faults of these pages, and return the exit code of mypy."""
    for number, page in enumerate(pages):
        package = folder / f"page{number}"
        for name, source in modules(page, package.name):
            package.mkdir(exist_ok=True)
            (package / "__init__.py").touch()
            (package / f"{name}.py").write_text(source)
    environment = {**os.environ, "MYPYPATH": str(ROOT / "clients/python/src")}
    ended = subprocess.run([*MYPY, "."], cwd=folder, env=environment, stdout=subprocess.PIPE, text=True, check=False)
    print(re.sub(r"page(\d+)/\w+\.py", lambda found: os.path.relpath(pages[int(found[1])]), ended.stdout), end="")
    return ended.returncode


if __name__ == "__main__":
    manual = [ROOT / "README.md", ROOT / "clients/python/README.md", *sorted(ROOT.glob("docs/**/*.md"))]
    with tempfile.TemporaryDirectory() as scratch:
        sys.exit(check(manual, Path(scratch)))
