"""Starts a cluster and two workers, and kills the master during a ``map`` over 1,000 items.

Usage: ``python failover.py TENURE``, with the path of the binary. ``clients/python/test`` runs it.
"""

from __future__ import annotations

import contextlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import tenure

EXAMPLES = Path(__file__).resolve().parent.parent / "examples"


@contextlib.contextmanager
def running(command: list[str], **options: Any) -> Iterator[subprocess.Popen[str]]:
    """Run a command until the end of the block, and then ask it to end."""
    process = subprocess.Popen(command, text=True, **options)
    try:
        yield process
    finally:
        process.terminate()
        try:
            process.wait(15)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
        if process.stdout:
            process.stdout.close()


def first_document(process: subprocess.Popen[str]) -> Any:
    """Return the first JSON document that a process prints."""
    assert process.stdout is not None
    text = ""
    for line in process.stdout:
        text += line
        if line.startswith("}"):
            return json.loads(text)
    raise SystemExit(f"the cluster did not start: {text}")


@contextlib.contextmanager
def started_nodes(binary: str, *flags: str) -> Iterator[list[Any]]:
    """Start a cluster, and return its nodes, the master first. Programs in the block find it automatically."""
    for name in ("TENURE_NODES", "TENURE_TOKEN", "TENURE_CA"):
        os.environ.pop(name, None)
    with tempfile.TemporaryDirectory() as context:
        os.environ["TENURE_CONTEXT"] = context
        with running([binary, "dev", "-o", "json", *flags], stdout=subprocess.PIPE) as dev:
            cluster = first_document(dev)
            # False comes before True.
            yield sorted(cluster["nodes"], key=lambda node: node["label"] != cluster["master_label"])


def main(binary: str) -> None:
    with contextlib.ExitStack() as stack:
        master, *_ = stack.enter_context(started_nodes(binary))
        subprocess.run([sys.executable, str(EXAMPLES / "stock.py")], check=True, timeout=30)
        work = [sys.executable, "-m", "tenure", "worker", str(EXAMPLES / "squares.py"), "--slots", "8", "--quiet"]
        for _ in range(2):
            stack.enter_context(running(work))
        sys.path.insert(0, str(EXAMPLES))
        from squares import square

        begin = time.monotonic()
        with tenure.Executor() as executor:
            results = executor.map(square, range(1000))
            squares = [next(results) for _ in range(100)]
            os.kill(master["pid"], signal.SIGKILL)
            print(f"killed {master['label']}, the master, after {len(squares)} results")
            squares.extend(results)
        assert squares == [number * number for number in range(1000)], "a result is missing or wrong"
        with tenure.Client() as client:
            assert client.counter("squares").value == 1000, "a result was recorded twice"
        print(f"1000 results, each once, in {time.monotonic() - begin:.1f} s")


if __name__ == "__main__":
    main(sys.argv[1])
