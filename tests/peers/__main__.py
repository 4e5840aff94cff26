"""Measures Tenure and other tools in turns, for docs/reference/performance.md. Prints lines of JSON.

Each trial has its own processes and a network with only loopback. That needs `unshare`, `ip`, and root or user
namespaces. The file `with_TOOL.py` names the further needs of a tool. Data goes to TMPDIR, which should be on a disk.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
MODULE_FOLDERS = (HERE, HERE.parent / "loads", HERE.parents[1] / "clients/python/src")
UNSHARE = ("unshare", "--map-root-user", "--net", "--uts", "--pid", "--mount-proc", "--kill-child")
TRIAL_TIMEOUT_S = 300

# The trial `etcd.keys` is the function `keys` in `with_etcd.py`.
TRIALS = {
    "keys": ["tenure.keys", "etcd.keys"],
    "commands": ["tenure.commands", "shell.xargs", "shell.parallel", "hyperqueue.commands"],
    "tasks": ["tenure.tasks", "tenure.tasks_in_threads", "celery.in_memory", "celery.with_fsync", "dask.tasks"],
    "node": ["node.tenure", "node.bullmq"],
    "workflows": ["tenure.workflows", "dbos.workflows", "temporal.workflows"],
}


def run_trial(name: str, binary: Path) -> dict[str, float] | None:
    """Return the figures of one trial. If it fails, print the end of its output instead."""
    with tempfile.TemporaryDirectory(prefix="tenure-peers-") as folder:
        variables = {
            "PATH": os.environ["PATH"],
            "PYTHONPATH": os.pathsep.join(map(str, MODULE_FOLDERS)),
            "PYTHONDONTWRITEBYTECODE": "1",
            "HOME": folder,
            "TMPDIR": folder,
            "TENURE_BINARY": str(binary),
            "NODE_PATH": os.environ.get("NODE_PATH", ""),
        }
        command = ["timeout", "--foreground", "--signal=KILL", str(TRIAL_TIMEOUT_S), *UNSHARE]
        command += [sys.executable, "-m", "trial", name]
        ended = subprocess.run(command, cwd=folder, env=variables, capture_output=True, text=True, check=False)
        if ended.returncode:
            print(f"{name} has exited with {ended.returncode}:\n{ended.stderr[-4000:]}", file=sys.stderr)
            return None
        return dict(json.loads(Path(folder, "figures.json").read_text()))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python3 tests/peers", description=__doc__)
    parser.add_argument("binary", type=Path, help="path of the binary `tenure`")
    parser.add_argument("load", choices=TRIALS)
    parser.add_argument("--rounds", type=int, default=3, help="number of trials of each tool")
    options = parser.parse_args()
    if options.rounds < 1:
        parser.error("--rounds must be at least 1")

    results: dict[str, list[dict[str, float]]] = {name: [] for name in TRIALS[options.load]}
    for number in range(1, options.rounds + 1):
        for name in list(results):
            if figures := run_trial(name, options.binary.resolve()):
                results[name].append(figures)
                print(json.dumps({"trial": name, "round": number, **figures}), flush=True)
            else:
                del results[name]
    for name, rounds in results.items():
        medians = {figure: statistics.median(one[figure] for one in rounds) for figure in rounds[0]}
        print(json.dumps({"trial": name, "round": "median", **medians}))
    if failed := [name for name in TRIALS[options.load] if name not in results]:
        raise SystemExit(f"not measured: {', '.join(failed)}")


if __name__ == "__main__":
    main()
