"""An application follows its tasks: by their ids, through a deployment, and to their final failures."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from pathlib import Path
from unittest import mock

from real_cluster import RealCluster

import tenure
from tenure._forms.arguments import Parameters

from .test_hooks import source_of


@tenure.task(retries=tenure.FOREVER)
def thumb(folder: str, name: str, *, timeout: int = 0) -> Path:
    return Path(folder, f"{name}{timeout}")


@tenure.task
def album() -> list[Path | tenure.ChildFailed]:
    return tenure.current().map("all", partial(thumb, "a", timeout=5), ["b"])


FAILING = """
import os, time

def record(event, hint):
    with open("events", "a") as events:
        print(event["tags"]["attempt"], file=events)

sentry_sdk.init("", before_send=record, default_integrations=False)

@tenure.task(retries=1, backoff=0.01)
def fail(way):
    if way == "error" or (way == "once" and tenure.current().number == 1):
        raise KeyError
    if way == "retry":
        raise tenure.Retry from KeyError()
    if way == "fatal":
        raise tenure.Fatal("no")
    if way == "crash":
        os._exit(1)
    if way == "late":
        time.sleep(60)
"""


class Following(RealCluster):
    functions = (thumb, album)

    def test_a_partial_stands_for_its_task_in_every_way(self) -> None:
        client, bound = self.client, partial(thumb, "a", timeout=5)
        client.job("all").add(bound, ["b"], close=True)
        results = [*client.map(bound, ["b"]), *client.job("all").results(60), *client.submit(album).result(60)]
        assert [*results, client.submit(bound, "b", timeout=60).result(60)] == [Path("a/b5")] * 4
        self.assertRaisesRegex(TypeError, "is not a task", client.submit, partial(print, 1))

    def test_a_result_by_id_must_be_of_its_function(self) -> None:
        id = self.client.submit(thumb, "a", "b").id
        assert self.client.result(id, 60, of=thumb) == Path("a/b0")
        self.assertRaisesRegex(tenure.Conflict, "`thumb`, not `album`", self.client.result, id, of=album)

        async def fetch() -> None:
            async with tenure.AsyncClient(self.client) as client:
                for timeout in (None, 0):
                    assert await client.result(id, timeout, of=thumb) == Path("a/b0")
                    with self.assertRaises(tenure.Conflict):
                        await client.result(id, timeout, of=album)
                with self.assertRaises(TimeoutError):
                    await client.result((await client.submit("unknown")).id, 0)

        asyncio.run(fetch())

    def test_a_new_argument_waits_for_code_that_takes_it(self) -> None:
        call = tenure.Call("thumb", ["a", "b"], {"timeout": 5})
        with mock.patch.object(thumb, "_parameters", Parameters(lambda folder, name: None)):
            task = self.client.submit(call)
            for other in (self.client.submit(call, at_most_once=True), self.client.submit("thumb", 1, 2, 3)):
                self.assertRaisesRegex(tenure.TaskFailed, "does not fit", other.result, 60)
            self.until(lambda: task.status().get("pause"))
        with suppress(tenure.Conflict):  # The pause also ends automatically.
            task.resume()
        assert task.result(60) == Path("a/b5")

    def test_a_single_plain_value_waits_with_and_without_its_name(self) -> None:
        with mock.patch.object(thumb._parameters, "write", Parameters(lambda folder: None).write):
            plain, named = self.client.submit(thumb, "a"), self.client.submit(thumb, folder="a")
        for task in (plain, named):
            self.until(lambda task=task: task.status().get("pause"))

    def test_sentry_gets_each_final_failure_once(self) -> None:
        (self.folder / "failing.py").write_text(source_of("reporting") + FAILING)
        (events := self.folder / "events").touch()
        worker, expected = self.python("-m", "tenure", "worker", "failing", "--processes", "1"), []
        self.client.submit("fail", "once").result(60)
        ways = {"error": {}, "retry": {}, "fatal": {}, "late": {"timeout": 1, "retries": 0}, "crash": {"retries": 0}}
        for way, options in ways.items():
            task = self.client.submit("fail", way, **options)
            self.assertRaises(tenure.TaskFailed, task.result, 60)
            expected.append(f"{task.id}#{task.status()['attempts']}")
            self.until(lambda: expected[-1] in events.read_text())
        worker.terminate()
        worker.wait(60)
        assert events.read_text().split() == expected
