"""Start times, deadlines, dependencies and schedules, also from ``async`` code."""

from __future__ import annotations

import asyncio
from datetime import datetime, timedelta, timezone
from typing import Any
from unittest import mock

from test_cluster import Cluster, add, double

import tenure
from tenure._forms.fields import millis

CET = timezone(timedelta(hours=1))
NIGHT = datetime(2026, 12, 24, 2, tzinfo=CET)


class Plans(Cluster):
    def test_a_task_has_a_start_a_deadline_and_tasks_before_it(self) -> None:
        cluster, client = self.start()
        first = client.submit(double, 1, start=NIGHT, deadline=timedelta(hours=2), timeout=timedelta(minutes=1))
        client.submit(double, 2, after=first)
        client.submit(double, 3, after_any=[first, "t2"], start=timedelta(seconds=-1))
        names = ("start_at", "start_in_ms", "deadline_in_ms", "timeout_ms", "after", "any_end")
        sent = [{name: task[name] for name in names if name in task} for task in cluster.tasks.values()]
        assert sent == [
            {"start_at": "2026-12-24T01:00:00+00:00", "deadline_in_ms": 7_200_000, "timeout_ms": 60_000},
            {"after": ["t1"]},
            {"after": ["t1", "t2"], "any_end": True, "start_in_ms": 0},
        ]

    def test_a_record_is_kept_as_long_as_the_caller_says(self) -> None:
        cluster, client = self.start()
        client.submit(double, 1, keep=timedelta(days=3))
        client.schedule("nightly", double, 1, cron="@daily", keep=60)
        assert cluster.tasks["t1"]["keep_ms"] == 259_200_000
        assert cluster.schedules["nightly"]["task"]["keep_ms"] == 60_000

    def test_a_number_counts_seconds_from_now(self) -> None:
        cluster, client = self.start()
        client.submit(double, 1, start=1, deadline=2.5)
        assert (cluster.tasks["t1"]["start_in_ms"], cluster.tasks["t1"]["deadline_in_ms"]) == (1000, 2500)

    def test_a_date_without_a_zone_is_a_local_one(self) -> None:
        cluster, client = self.start()
        client.submit(double, 1, deadline=datetime(2026, 12, 24, 2))
        local = datetime.fromisoformat(cluster.tasks["t1"]["deadline_at"]).astimezone()
        assert (local.day, local.hour) == (24, 2)

    def test_wrong_times_are_refused_before_they_are_sent(self) -> None:
        cluster, client = self.start()
        for start in ("5s", True):
            self.assertRaisesRegex(TypeError, "`start` must be a datetime", client.submit, double, 1, start=start)
        self.assertRaisesRegex(ValueError, "fromtimestamp", client.submit, double, 1, start=datetime.now().timestamp())
        with self.assertRaisesRegex(ValueError, "only one of"):
            client.submit(double, 1, after="t1", after_any="t2")
        with self.assertRaisesRegex(ValueError, "negative"):
            client.submit(double, 1, timeout=-1)
        for wrong in ({}, {"cron": "@daily", "every": 5}, {"every": 5, "tz": "UTC"}, {"cron": "@daily", "tz": CET}):
            with self.assertRaises(ValueError):
                client.schedule("a", double, 1, **wrong)  # type: ignore[arg-type]
        assert cluster.requests == []
        assert [millis(span) for span in (0, 0.0001, 2.3)] == [0, 1, 2300], "zero would mean no limit"


class Schedules(Cluster):
    def test_a_schedule_is_set_listed_run_paused_and_removed(self) -> None:
        cluster, client = self.start()
        self.work(cluster, add)
        nightly = client.schedule("nightly", add, 1, 2, cron="0 2 * * *", tz="Europe/Berlin", retries=1)
        assert (nightly.kind, nightly.cron, nightly.tz, nightly.next) == (
            "math.add",
            "0 2 * * *",
            "Europe/Berlin",
            NIGHT,
        )
        assert cluster.schedules["nightly"]["task"] == {
            "kind": "math.add",
            "payload_text": '{"$tenure": "call", "kwargs": {"left": 1, "right": 2}}',
            "queue": True,
            "retries": 1,
        }
        often = client.schedule("a/b", "report", every=timedelta(minutes=15), overlap="queue", missed="all")
        assert (often.every, often.overlap, often.missed) == (timedelta(minutes=15), "queue", "all")
        assert [schedule.name for schedule in client.schedules.list()] == ["a%2Fb", "nightly"]
        assert client.schedules.next("nightly", 3)[-1] == NIGHT + timedelta(days=2)
        assert client.schedules.run("nightly").result(20) == 3
        assert client.schedules.pause("nightly").next is None
        assert not client.schedules.resume("nightly").is_paused
        assert [client.schedules.remove("nightly") for _ in range(2)] == [True, False]
        assert client.schedules.get("nightly") is None
        with self.assertRaisesRegex(tenure.NotFound, "there is no schedule `nightly`"):
            client.schedules.run("nightly")

    def test_what_the_cluster_refuses_is_a_value_error(self) -> None:
        cluster, client = self.start()
        cluster.fault = lambda method, path: (400, {"code": "invalid", "detail": "`61` is not a minute"})
        with self.assertRaisesRegex(ValueError, "not a minute") as caught:
            client.schedule("a", "report", cron="61 * * * *")
        assert isinstance(caught.exception, tenure.Invalid)


class Coroutines(Cluster):
    def test_tasks_and_schedules_work_in_async_code(self) -> None:
        cluster, own = self.start()
        self.work(cluster, double)

        async def main() -> None:
            async with tenure.AsyncClient(own) as client:
                tasks = await asyncio.gather(*(client.submit(double, number) for number in range(50)))
                assert await asyncio.gather(*tasks) == [2 * number for number in range(50)]
                assert (await client.status(tasks[0]))["state"] == "done"
                await client.schedule("often", double, 4, every=60)
                assert [schedule.name for schedule in await client.schedules.list()] == ["often"]
                assert await client.schedules.next("often", 1) == (NIGHT,)
                assert await (await client.schedules.run("often")) == 8
                assert (await client.schedules.pause("often")).is_paused
                assert not (await client.schedules.resume("often")).is_paused
                assert await client.schedules.remove("often")
                assert await client.schedules.get("often") is None

        asyncio.run(main())

    def test_a_program_ends_although_a_task_that_it_awaited_does_not(self) -> None:
        _, client = self.start()
        task = client.submit(double, 1)  # no worker runs it

        async def main() -> None:
            with self.assertRaises(asyncio.TimeoutError):
                await asyncio.wait_for(task, 0.01)

        asyncio.run(main())

    def test_one_unknown_task_does_not_disturb_the_others(self) -> None:
        cluster, client = self.start()
        self.work(cluster, double)

        def fault(method: str, path: str) -> tuple[int, dict[str, Any]] | None:
            return (400, {"code": "usage", "detail": "`x` is not a task"}) if "ended=" in path and "x" in path else None

        cluster.fault = fault

        async def main() -> list[Any]:
            return await asyncio.gather(client.task("x"), client.submit(double, 1), return_exceptions=True)

        unknown, result = asyncio.run(main())
        assert isinstance(unknown, tenure.Invalid)
        assert result == 2

    def test_a_checkpoint_does_not_block_other_functions(self) -> None:
        saved = mock.Mock()
        attempt = tenure.Attempt(task="t1", attempt="t1#1", fence=1, once_key="t1", save=saved)
        asyncio.run(attempt.checkpoint_async([1]))
        saved.assert_called_once_with(b"[1]")
