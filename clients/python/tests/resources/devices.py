"""An application that takes its GPUs at its import, as CUDA does. A second holder fails to lock their files."""

import atexit
import fcntl
import os
import time
from contextlib import suppress
from pathlib import Path

import tenure

VISIBLE, THREADS = os.environ.get("CUDA_VISIBLE_DEVICES", ""), os.environ.get("OMP_NUM_THREADS")

for device in filter(None, VISIBLE.split(",") if "TENURE_TASK_CPUS" in os.environ else []):
    fcntl.flock(os.open(f"gpu-{device}", os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)
    atexit.register(time.sleep, 0.5)


@tenure.task(retries=0)
def look():
    attempt = tenure.current()
    return {"pid": os.getpid(), "env": [VISIBLE, THREADS], "ids": attempt.gpu_ids, "resources": attempt.resources}


@tenure.task(retries=0)
def hold(name):
    Path(name).touch()
    while not Path("open").exists():
        with suppress(tenure.Stopped):
            time.sleep(0.05)
    return look()
