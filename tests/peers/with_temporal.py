"""Temporal's development server, with an activity for each step. Needs `temporal` and the package `temporalio`.

As a program, this file is the worker.
"""

import asyncio
import subprocess
import sys
import threading
import uuid
from datetime import timedelta

import measure
from client import HOST, TIMEOUT_S
from temporalio import activity, workflow
from temporalio.client import Client
from temporalio.worker import UnsandboxedWorkflowRunner, Worker
from trial import serve, wait_for_success

PORT = 7233
SERVER = f"{HOST}:{PORT}"
QUEUE = "peers"
ACTIVITY_TIMEOUT = timedelta(seconds=TIMEOUT_S)
WITH_FSYNC = ("--db-filename=database", "--sqlite-pragma=journal_mode=WAL", "--sqlite-pragma=synchronous=FULL")


@activity.defn
async def increment(number: int) -> int:
    return number + 1


@workflow.defn
class CountUp:
    @workflow.run
    async def run(self, number: int) -> int:
        for _ in range(measure.STEPS):
            number = await workflow.execute_activity(increment, number, start_to_close_timeout=ACTIVITY_TIMEOUT)
        return number


async def work() -> None:
    server, runner = await Client.connect(SERVER), UnsandboxedWorkflowRunner()
    await Worker(server, task_queue=QUEUE, workflows=[CountUp], activities=[increment], workflow_runner=runner).run()


def workflows() -> measure.Figures:
    serve(PORT, "temporal", "server", "start-dev", "--headless", f"--ip={HOST}", *WITH_FSYNC)
    wait_for_success("temporal", "workflow", "list", f"--address={SERVER}")
    subprocess.Popen([sys.executable, __file__])
    loop = asyncio.new_event_loop()
    server = loop.run_until_complete(Client.connect(SERVER))
    threading.Thread(target=loop.run_forever, daemon=True).start()

    def count_up(start: int) -> int:
        result = server.execute_workflow(CountUp.run, start, id=str(uuid.uuid4()), task_queue=QUEUE)
        return int(asyncio.run_coroutine_threadsafe(result, loop).result())

    return measure.workflows(count_up)


if __name__ == "__main__":
    asyncio.run(work())
