"""Functions that use threads, programs and decorators. They leave their traces in the worker's directory."""

import asyncio
import contextvars
import functools
import multiprocessing
import os
import queue
import subprocess
import sys
import threading
from concurrent.futures import Future, ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing.pool import ThreadPool

import jobs

import tenure

POOL, OLD_POOL = ThreadPoolExecutor(2), ThreadPool(1)
KIND = contextvars.ContextVar("kind")


@tenure.on_process_start
async def start():
    pay(0)
    jobs.KEPT["loop"] = asyncio.get_running_loop()


@tenure.around_attempt
def note_kind(attempt):
    KIND.set(attempt.kind)
    yield


def pay(amount):
    tenure.current().add(f"paid-{tenure.current().task}", amount)


@tenure.task
def pay_in_threads():
    thread = threading.Thread(target=pay, args=(1,))
    thread.start()
    thread.join()
    POOL.submit(pay, amount=2).result()
    OLD_POOL.map(pay, [4])


def serve(orders):
    while future := orders.get():
        tenure.current().progress(None, tenure.current().task)
        try:
            future.set_result(tenure.current().once_key)
        except tenure.TenureError as error:
            future.set_exception(error)


@tenure.task
def use_queue(name: str, daemon=None):
    jobs.KEPT["attempt"] = tenure.current()
    if name not in jobs.KEPT:
        jobs.KEPT[name] = queue.SimpleQueue()
        threading.Thread(target=serve, args=(jobs.KEPT[name],), name=name, daemon=daemon).start()
    jobs.KEPT[name].put(future := Future())
    return future.result()


@tenure.task
def with_services(name):
    threading.Thread(target=threading.Event().wait, daemon=True).start()
    jobs.KEPT[name] = ProcessPoolExecutor(1, multiprocessing.get_context("spawn"))
    jobs.KEPT[name].submit(int).result()
    jobs.begin(name)
    tenure.current().stopped.wait()


@tenure.task
def pay_late():
    jobs.KEPT["attempt"].add("paid")


@tenure.task
def pay_in_fork():
    with multiprocessing.get_context("fork").Pool(1) as pool:
        pool.map(pay, [1])


def plain(function):
    return functools.wraps(function)(lambda *args: function(*args))


class Reports:
    @staticmethod
    @tenure.task
    @plain
    async def wrapped():
        return [asyncio.get_running_loop() is jobs.KEPT["loop"], KIND.get()]


@tenure.task
async def leave():
    async def step():
        sys.exit(2)

    await asyncio.gather(step())


@tenure.task
def orphans():
    for start in (False, True):
        subprocess.run("true &", shell=True, capture_output=True, start_new_session=start)


@tenure.task
def in_program(name):
    script = f"trap '' TERM; sleep 600 & echo $! >{name}.new; mv {name}.new {name}"
    subprocess.run(script, shell=True, capture_output=True)


@tenure.task
def in_bare_program(name):
    os.putenv("FROM_C", "1")
    assert b"FROM_C=1" in subprocess.check_output("env")
    assert subprocess.check_output("env", env={"A": "1"}) == b"A=1\n"
    subprocess.run(f"sleep 600 & echo $! >{name}.new; mv {name}.new {name}; wait", shell=True, env={})


@tenure.task
@plain
async def in_pool(name):
    await asyncio.to_thread(jobs.spin, name)


@tenure.task
async def in_coroutine(name):
    async def step():
        try:
            jobs.begin(name)
            await asyncio.sleep(600)
        finally:
            jobs.begin(f"{name} has cleaned up")

    await asyncio.wait([asyncio.ensure_future(step())])


@tenure.task
def in_thread(name):
    threading.Thread(target=jobs.stubborn, args=(name,)).start()
    tenure.current().stopped.wait()


@tenure.task
def crash_once():
    if tenure.current().number == 1:
        os._exit(3)


@tenure.task(at_most_once=True, priority=1, timeout=600)
def charge():
    pass
