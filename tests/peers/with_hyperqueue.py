"""HyperQueue with three workers, without a journal and without outputs. Needs the Python package `hyperqueue`."""

import os
from pathlib import Path

import hyperqueue
import hyperqueue.cluster
import measure
from checks import expect
from cluster import NODES


def commands() -> measure.Figures:
    server = hyperqueue.cluster.LocalCluster()
    for _ in range(NODES):
        server.start_worker(hyperqueue.cluster.WorkerConfig(cores=measure.COMMAND_SLOTS // NODES))
    submitter = server.client()
    # The package polls for the end of a job too rarely for a measurement. A dependent task reports it through a pipe.
    pipe = Path.cwd() / "finished"
    os.mkfifo(pipe)
    no_output = {"stdout": None, "stderr": None}

    def run(count: int) -> None:
        job = hyperqueue.Job()
        members = [job.program(["true", "line"], **no_output) for _ in range(count)]
        job.program(["sh", "-c", 'printf done > "$0"', str(pipe)], deps=members, **no_output)
        submitter.submit(job)
        expect("the report of the last task", pipe.read_text(), "done")

    return measure.rate(run)
