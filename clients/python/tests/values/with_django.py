"""Random annotated values through Django's tasks. This is a program, because Django's settings are global."""

import json
import os
import subprocess
import sys
import time
from datetime import timedelta
from importlib import import_module
from importlib.util import find_spec
from unittest import mock

import django
from django.conf import settings
from django.utils import timezone

import tenure.django
from tenure._submission.describe import describe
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


def check_versions(client):
    """A call pauses if its caller has other code."""
    from tenure.django._inputs import with_arguments
    from tenure.django._results import envelope_of

    # Any value fits, as it does for a caller whose version has no annotations.
    with mock.patch("tenure._forms.expected.Expected.fitted", lambda self, value, is_strict: value):
        envelope = json.dumps(with_arguments(double, envelope_of(double, "id"), ["3"], {}))
        bare = describe(tenure.Call(double, ["3"]))["payload_text"]
    for input in (envelope, bare):
        new = {"kind": double.module_path, "payload_text": input}
        task = client.task(client._http.send("POST", "/v1/tasks", new).json()["id"])
        deadline = time.monotonic() + 60
        while not (status := task.status()).pause:
            assert not status.is_final and time.monotonic() < deadline, status
            time.sleep(0.02)
        edited = input.replace('"3"', "3")
        subprocess.run([os.environ["TENURE_BINARY"], "task", "resume", task.id, "--input", edited], check=True)
        assert client.task(task.id, of=double).result(60) == 6
    assert is_refused(double.enqueue, "3") and is_refused(double.enqueue) and is_refused(client.submit, double, "3")

    # The arguments travel by name, but the result shows them as they were passed.
    result = double.using(run_after=timezone.now() + timedelta(hours=1)).enqueue(3)
    for copy in (result, double.get_result(result.id)):
        assert (copy.args, copy.kwargs) == ([3], {})
    assert json.loads(envelope)["kwargs"] == {"count": "3"}


def is_refused(send, *args):
    try:
        send(*args)
    except TypeError:
        return True
    return False


def main():
    import tenure.django.testing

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
            assert "does not fit" in str(error), error
        else:
            raise AssertionError("an object was taken for a boolean")


if __name__ == "__main__":
    main()
