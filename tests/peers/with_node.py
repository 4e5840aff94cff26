"""Empty tasks in Node.js, on three nodes of Tenure and on BullMQ with Redis and fsync.

Needs Node.js 26, `redis-server`, and NODE_PATH with the packages `bullmq` and `ioredis`.
"""

import json
import subprocess
from pathlib import Path

import measure
from client import HOST
from trial import serve
from with_tenure import ready_nodes

REDIS_PORT = 6379
# Both tools run this many tasks concurrently in each worker process.
SLOTS = 50


def measured(tool: str, address: str) -> measure.Figures:
    program = ["node", str(Path(__file__).with_suffix(".mjs")), tool, address]
    for _ in range(measure.WORKER_PROCESSES):
        subprocess.Popen([*program, "work", str(SLOTS)])
    # The first run includes the start of the workers, and lets the compilers of all processes warm up.
    sizes = map(str, (measure.TASKS, measure.NODE_TASKS, measure.ROUND_TRIPS))
    return dict(json.loads(subprocess.check_output([*program, "measure", *sizes])))


def tenure() -> measure.Figures:
    with ready_nodes() as nodes:
        return measured("tenure", ",".join(f"{HOST}:{port}" for port in nodes.http_ports))


def bullmq() -> measure.Figures:
    serve(REDIS_PORT, "redis-server", "--bind", HOST, "--save", "", "--appendonly", "yes", "--appendfsync", "always")
    return measured("bullmq", f"{HOST}:{REDIS_PORT}")
