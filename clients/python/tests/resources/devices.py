"""An application that takes its GPUs at its import, as CUDA does. A second holder fails to lock their files."""

import atexit
import fcntl
import multiprocessing
import os
import subprocess
import time
from contextlib import suppress
from multiprocessing import forkserver, shared_memory
from pathlib import Path

import tenure

VISIBLE, THREADS = os.environ.get("CUDA_VISIBLE_DEVICES", ""), os.environ.get("OMP_NUM_THREADS")

for device in filter(None, VISIBLE.split(",") if "TENURE_TASK_CPUS" in os.environ else []):
    fcntl.flock(os.open(f"gpu-{device}", os.O_CREAT | os.O_RDWR), fcntl.LOCK_EX | fcntl.LOCK_NB)
    atexit.register(time.sleep, 0.5)


def daemon(**options):
    """Start a program without a parent and variables, in a session of its own, and return its id."""
    script = "sleep 90 >&- 2>&- & echo $!"
    return int(subprocess.check_output(script, shell=True, env={}, start_new_session=True, **options))


SHARED = daemon() if VISIBLE == "shared" else None
KEPT = []

if VISIBLE == "served":
    forkserver.ensure_running()


@tenure.task(retries=0)
def look():
    attempt = tenure.current()
    return {"pid": os.getpid(), "env": [VISIBLE, THREADS], "ids": attempt.gpu_ids, "resources": attempt.resources}


@tenure.task(retries=0)
def echo(words):
    return subprocess.check_output(f"echo {words}", shell=True, text=True).strip()


@tenure.task(retries=0)
def hold(name):
    Path(name).touch()
    while not Path("open").exists():
        with suppress(tenure.Stopped):
            time.sleep(0.05)
    return look()


@tenure.task(retries=0)
def leave(user=None):
    Path("daemon").write_text(f"{os.getpid()} {daemon(user=user)}")
    Path("begun").touch()
    while not Path("open").exists() and not tenure.current().stopped.wait(0.05):
        pass


@tenure.task(retries=0)
def share():
    with multiprocessing.get_context("forkserver").Pool(1) as pool:
        pool.apply(os.getpid)
    return os.getpid(), SHARED


@tenure.task(retries=0)
def keep_pool(method):
    KEPT.append(multiprocessing.get_context(method).Pool(1))
    atexit.register(Path(method).touch)
    return os.getpid(), KEPT[-1].apply(os.getpid)


@tenure.task(retries=0)
def keep_process():
    KEPT.append(shared_memory.SharedMemory(create=True, size=1))
    process = multiprocessing.get_context("forkserver").Process(target=time.sleep, args=(90,))
    process.start()
    return process.pid, KEPT[-1].name
