"""DBOS, which runs a workflow in its caller. Needs the package `dbos`, and PostgreSQL's server programs on the PATH."""

import subprocess

import measure
from client import HOST
from dbos import DBOS

# PostgreSQL refuses to run as root, which each trial is in its namespace.
UNPRIVILEGED = ("unshare", "--map-user=nobody")


@DBOS.step()
def increment(number: int) -> int:
    return number + 1


@DBOS.workflow()
def count_up(number: int) -> int:
    for _ in range(measure.STEPS):
        number = increment(number)
    return number


def workflows() -> measure.Figures:
    subprocess.check_call([*UNPRIVILEGED, "initdb", "--username=peers", "--auth=trust", "--encoding=UTF8", "database"])
    subprocess.check_call([*UNPRIVILEGED, "pg_ctl", "start", "--wait", "--pgdata=database", "-o", f"-h {HOST} -k ''"])
    DBOS(config={"name": "peers", "system_database_url": f"postgresql://peers@{HOST}/postgres"})
    DBOS.launch()
    return measure.workflows(count_up)
