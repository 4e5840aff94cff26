"""Runs all patterns in this directory. Each is a program that starts a cluster of its own, and checks itself.

Run it as `python3 examples/workflows`. Needs `tenure` in PATH or in TENURE_BINARY, and the Python package:
`pip install ./clients/python`, or PYTHONPATH=clients/python/src.
"""

import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path


def passes(program: Path) -> bool:
    code = subprocess.call([sys.executable, program])
    print(f"{'FAILED' if code else 'ok':6} {program.stem}", flush=True)
    return code == 0


with ThreadPoolExecutor(3) as pool:
    results = list(pool.map(passes, sorted(Path(__file__).parent.glob("[a-z]*.py"))))
sys.exit(0 if all(results) else 1)
