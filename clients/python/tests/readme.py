"""Runs the first program of the README, and kills the master meanwhile.

Usage: ``python readme.py TENURE``, with the path of the binary. ``clients/python/test`` runs it.
"""

from __future__ import annotations

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from http.client import HTTPConnection
from pathlib import Path

from failover import running, started_nodes

README = Path(__file__).resolve().parent.parent / "README.md"


def until_recorded(node: str, results: int) -> int:
    """Wait until a node knows at least so many results, and return their number."""
    end = time.monotonic() + 45
    while time.monotonic() < end:
        connection = HTTPConnection(node, timeout=10)
        connection.request("GET", "/v1/status")
        recorded = int((json.load(connection.getresponse())["tasks"] or {}).get("results_recorded", 0))
        connection.close()
        if recorded >= results:
            return recorded
        time.sleep(0.005)
    raise SystemExit(f"{node} does not know {results} results")


def main(binary: str) -> None:
    program = re.search(r"`squares.py`:\n\n```python\n(.*?)```", README.read_text(), re.DOTALL)
    assert program, "the README has no program"
    with started_nodes(binary) as (master, other, *_), tempfile.TemporaryDirectory() as folder:
        script = Path(folder, "squares.py")
        script.write_text(program[1])
        work = [sys.executable, "-m", "tenure", "worker", str(script), "--processes", "2", "--quiet"]
        with running(work), running([sys.executable, str(script)], stdout=subprocess.PIPE) as caller:
            recorded = until_recorded(other["http"], 100)
            assert recorded < 1000, "the program was faster than this test"
            os.kill(master["pid"], signal.SIGKILL)
            printed, _ = caller.communicate()
            assert (caller.returncode, printed) == (0, "332833500\n"), f"it printed {printed!r}"
            assert until_recorded(other["http"], 1000) == 1000, "a result was recorded twice"
    print(f"the program of the README got its 1000 results, although the master died after {recorded}")


if __name__ == "__main__":
    main(sys.argv[1])
