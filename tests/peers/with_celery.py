"""Celery with Redis as its broker and its store of results. Needs `redis-server` and the package `celery[redis]`."""

import subprocess
import sys

import measure
from celery import Celery
from client import HOST, TIMEOUT_S
from trial import serve

PORT = 6379
REDIS = f"redis://{HOST}:{PORT}"

app = Celery()
app.conf.update(
    broker_url=REDIS, result_backend=REDIS, task_acks_late=True, worker_concurrency=measure.WORKER_PROCESSES
)


@app.task
def echo(number: int) -> int:
    return number


def echo_all(numbers: list[int]) -> list[int]:
    pending = list(map(echo.delay, numbers))
    return [result.get(timeout=TIMEOUT_S) for result in pending]


def with_redis(*settings: str) -> measure.Figures:
    serve(PORT, "redis-server", "--bind", HOST, "--save", "", *settings)
    subprocess.Popen([sys.executable, "-m", "celery", f"--app={__name__}", "worker", "--without-gossip"])
    return measure.tasks(echo_all)


def in_memory() -> measure.Figures:
    return with_redis()


def with_fsync() -> measure.Figures:
    return with_redis("--appendonly", "yes", "--appendfsync", "always")
