"""Random annotated values through Django's tasks. This is a program, because Django's settings are global."""

import enum
import json
import os
import subprocess
import sys
import time
import warnings
from importlib import import_module
from importlib.util import find_spec
from unittest import mock

import django
from django.conf import settings

import tenure.django
from values.drawn import AMBIGUOUS, PLAIN, TAGGED, described, draw, echo_of

settings.configure(
    INSTALLED_APPS=["tenure.django"], TASKS={"default": {"BACKEND": "tenure.django.backend.TenureBackend"}}
)
django.setup()
interface = import_module("django.tasks" if find_spec("django.tasks") else "django_tasks")

# Early versions of the backport turn the arguments into JSON before a backend sees them, and refuse bytes.
IS_EARLY = hasattr(sys.modules.get("django_tasks.utils"), "json_normalize")
LEAVES = [leaf for leaf in PLAIN if leaf[1] is not bytes] if IS_EARLY else [*PLAIN, *AMBIGUOUS]

CASES = [draw(seed, LEAVES) for seed in range(40)]
ECHOES = [interface.task(echo_of(wanted, f"echo_{seed}")) for seed, (_, wanted) in enumerate(CASES)]


@interface.task(takes_context=True)
def purge(context, force: bool = False):
    return force


@interface.task
def double(count: int):
    return count * 2


class Level(enum.IntEnum):
    HIGH = 2


def check_versions(client):
    """A call pauses only if its caller has other code."""
    # Any value matches, as it does for a caller whose version has no annotations.
    with mock.patch("tenure.django._inputs._sent", lambda task, expected, value, remarks: (value, True)):
        tasks = [tenure.django.task_of(double.enqueue("3")), client.submit(double, "3")]
    # In the caller's version, this member has another number.
    with mock.patch("tenure._forms.positions._numbered", lambda member: {"HIGH": 1}):
        tasks += [client.submit(double, Level.HIGH)]
        tasks += [] if IS_EARLY else [tenure.django.task_of(double.enqueue(Level.HIGH))]
    for task in tasks:
        deadline = time.monotonic() + 60
        while not (status := task.status()).pause:
            assert not status.is_final and time.monotonic() < deadline, status
            time.sleep(0.02)
        if task is tasks[-1] and not IS_EARLY:
            # The claims do not apply to arguments that an operator has corrected.
            envelope = json.loads(client._http.send("GET", f"/v1/tasks/{task.id}/input").json()["input"])
            edited = json.dumps({**envelope, "args": [3]})
            subprocess.run([os.environ["TENURE_BINARY"], "task", "resume", task.id, "--input", edited], check=True)
            assert task.result(60)["value"] == 6
        else:
            task.cancel()
    with warnings.catch_warnings():
        warnings.simplefilter("ignore")
        assert tenure.django.task_of(double.enqueue("3")).result(60)["value"] == "33"
        assert client.submit(double, "3").result(60) == "33"


def is_refused(send, *args):
    try:
        send(*args)
    except TypeError:
        return True
    return False


def main():
    import tenure.django.testing

    warnings.filterwarnings("error", "the argument")
    with tenure.django.testing.cluster() as client:
        sent = [(echo.enqueue(value), client.submit(echo, value)) for echo, (value, _) in zip(ECHOES, CASES)]
        for (result, task), (value, wanted) in zip(sent, CASES):
            tenure.django.task_of(result).result(60)
            result.refresh()
            for copy in (result.return_value, task.result(60)):
                assert described(copy) == described((value, described(value))), (wanted, copy)
        check_versions(client)
        assert all(is_refused(ECHOES[0].enqueue, value) for value, _ in TAGGED)
        assert client.submit(purge.module_path, {"force": False}).result(60) is False
        try:
            client.submit(purge.module_path, {"froce": False}).result(60)
        except tenure.TaskFailed as error:
            assert "cannot be a JSON object" in str(error), error
        else:
            raise AssertionError("an object was taken for a boolean")


if __name__ == "__main__":
    main()
