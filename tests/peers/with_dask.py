"""Dask with a process for its scheduler. Needs the Python package `distributed`."""

import subprocess
import sys

import distributed
import measure
from client import HOST, TIMEOUT_S
from trial import serve

PORT = 8786
SCHEDULER = f"{HOST}:{PORT}"


def dask(*words: str) -> list[str]:
    return [sys.executable, "-m", "dask", *words, f"--host={HOST}", "--no-dashboard"]


def tasks() -> measure.Figures:
    serve(PORT, *dask("scheduler", f"--port={PORT}"))
    subprocess.Popen(dask("worker", SCHEDULER, f"--nworkers={measure.WORKER_PROCESSES}", "--nthreads=1"))
    with distributed.Client(SCHEDULER) as scheduler:
        scheduler.wait_for_workers(measure.WORKER_PROCESSES, TIMEOUT_S)
        # Dask would reuse the results of a pure function.
        return measure.tasks(lambda numbers: scheduler.gather(scheduler.map(int, numbers, pure=False)))
