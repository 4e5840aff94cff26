"""The functions for the tests of workers with processes. They leave their traces in the worker's directory."""

import asyncio
import contextlib
import ctypes
import io
import logging
import os
import signal
import sqlite3
import subprocess
import sys
import time
from pathlib import Path

import tenure

KEPT = {}

sys.stdout = io.TextIOWrapper(sys.stdout.buffer, encoding="utf-8", line_buffering=True)
logging.getLogger("own").addHandler(logging.StreamHandler())
logging.getLogger("file").addHandler(logging.NullHandler())
logging.getLogger("file").propagate = False


@tenure.on_process_start
def connect():
    if Path("broken").exists():
        raise OSError("no database")
    KEPT["database"] = sqlite3.connect(":memory:")


def begin(name):
    Path(f"{name}.new").write_text(str(os.getpid()))
    os.rename(f"{name}.new", name)


def wait_for(name):
    while not Path(name).exists():
        time.sleep(0.01)


@tenure.task
def same(value):
    return value


@tenure.task
def nested(depth):
    """Return the processes of a chain of tasks, each of which waits for the next one."""
    signal.signal(signal.SIGUSR2, signal.SIG_IGN)  # This fails outside the main thread.
    return [os.getpid(), *(nested.delay(depth - 1).result() if depth else [])]


@tenure.task
def query():
    return KEPT["database"].execute("select 7").fetchone()[0]


@tenure.task
def pid(megabytes=0):
    KEPT["ballast"] = b"x" * (megabytes << 20)
    return os.getpid()


@tenure.task(retries=0)
def gate(name):
    begin(name)
    wait_for("open")
    return os.getpid()


@tenure.task(retries=0)
def loud_gate(name):
    begin(name)
    wait_for("open")
    print("passed the gate")
    return os.getpid()


@tenure.task
async def meet(count):
    KEPT["met"] = KEPT.get("met", 0) + 1
    while KEPT["met"] < count:
        await asyncio.sleep(0.01)


@tenure.task(retries=1)
def crash():
    print("about to crash")
    ctypes.string_at(0)


@tenure.task(retries=0)
def keep_the_lock(name, seconds):
    begin(name)
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
    ctypes.PyDLL(None).sleep(seconds)


@tenure.task(retries=0)
def stubborn(name):
    begin(name)
    while True:
        try:
            time.sleep(0.01)
        except tenure.Stopped:
            continue


@tenure.task(retries=0)
def spin(name):
    try:
        begin(name)
        while True:
            time.sleep(0.01)
    finally:
        begin(f"{name} has cleaned up")


@tenure.task
def start_program():
    subprocess.run(["sh", "-c", "echo $$ > program.new; mv program.new program; exec sleep 600"], check=True)


@tenure.task(retries=0)
def talk():
    print("printed")
    logging.getLogger("shop").info("logged")
    logging.getLogger("own").warning("with a handler")
    logging.getLogger("file").warning("to a file")
    tenure.current().log("noted")
    subprocess.run(["echo", "from a program"], check=True)
    return {}["price"]


@tenure.task
def unsendable():
    return object()


@tenure.task
def count(end):
    attempt = tenure.current()
    if attempt.previous is None:
        attempt.checkpoint({end})
        attempt.progress(1.5, "all")
        wait_for("open")
        os._exit(3)
    return attempt.resume(None), attempt.previous["message"]


@tenure.task
def parent(number):
    return tenure.Client().submit(same, number).result()


@tenure.task
def limited_parent(limit):
    return tenure.Client().submit(same, 7, limits=limit).result()


@tenure.task
def limited_job(limit):
    job = tenure.Client().job(limit)
    job.add(same, [7], limits=limit, close=True)
    for _ in range(100):
        with contextlib.suppress(TimeoutError):
            return len(list(job.results(2))) if limit == "results" else job.wait(2).done
    return None


@tenure.task
def decorated():
    """Return a coroutine, as a plain decorator around an ``async`` function does."""
    return asyncio.sleep(0, "awaited")


@tenure.task
def print_until_alarms():
    def ring(*_):
        raise TimeoutError

    signal.signal(signal.SIGALRM, ring)
    for _ in range(20):
        try:
            signal.setitimer(signal.ITIMER_REAL, 0.002)
            while True:
                print("x" * 200_000, file=sys.stderr)
        except TimeoutError:
            continue
