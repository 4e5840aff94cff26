"""Resources with a real cluster."""

import asyncio
import threading

from real_cluster import TESTS, RealCluster

import tenure
from tenure.testing import _running

ONE_GPU = {"cpus": 2, "gpus": 1}


@tenure.task(resources={"memory": "1GiB", "licence": 1})
def gibibytes(_: int) -> int:
    return tenure.current().resources["memory"] >> 30


class Resources(RealCluster):
    def test_attempts_get_their_own_gpus_before_the_import(self) -> None:
        offer = ["--cpus=4", "--memory=8G", "--gpu-ids=a,b", "--resource=licence=1"]
        self.python("-m", "tenure", "worker", str(TESTS / "resources/devices.py"), "--slots=4", *offer)
        tasks = [self.client.submit("hold", name, resources=ONE_GPU) for name in "xy"]
        self.until(lambda: all((self.folder / name).exists() for name in "xy"))
        whole = {"cpus": 4, "memory": 8 << 30, "gpus": 2, "licence": 1}
        large = self.client.submit("look", resources=whole, timeout=10)
        self.open_gate()
        assert sorted(task.result(60)["env"] for task in tasks) == [["a", "2"], ["b", "2"]]
        seen = large.result(60)
        assert (seen["env"], seen["ids"], seen["resources"]) == (["a,b", "4"], ["a", "b"], whole)

    def test_maps_jobs_and_retries_ask(self) -> None:
        self.stack.enter_context(_running(tenure.Worker([gibibytes], resources={"memory": "8GiB", "licence": 1})))
        assert list(self.client.map(gibibytes, [0], resources={"memory": "2GiB"})) == [2]
        job = self.client.job("sizes")
        job.add(gibibytes, [0], resources={"memory": "3GiB"}, close=True)
        assert list(job.results(60)) == [3]

        async def retry() -> None:
            async with tenure.AsyncClient() as client:
                await client.job("sizes").retry([1], resources={"memory": "4GiB"})

        asyncio.run(retry())
        assert list(job.results(60)) == [4]

    def test_the_worker_for_tests_offers_what_decorators_ask_for(self) -> None:
        with tenure.testing.cluster(gibibytes) as client:
            assert client.submit(gibibytes, 0).result(60) == 1

    def test_an_undo_task_asks_for_what_its_decorator_names(self) -> None:
        held = []

        @tenure.task(resources=ONE_GPU)
        def reset() -> None:
            held.extend(tenure.current().gpu_ids)

        @tenure.task(resources=ONE_GPU)
        def spoil() -> None:
            tenure.current().undo(reset)
            raise tenure.Fatal("half done")

        self.stack.enter_context(_running(tenure.Worker([reset, spoil], resources={"cpus": 2}, gpu_ids=["a"])))
        self.client.submit(spoil)
        self.until(lambda: held == ["a"])

    def test_an_attempt_keeps_its_gpu_in_a_move(self) -> None:
        held, may_end = [], threading.Event()

        @tenure.task(resources=ONE_GPU)
        def occupy() -> None:
            held.extend(tenure.current().gpu_ids)
            may_end.wait()

        worker = tenure.Worker([occupy], resources={"cpus": 4}, gpu_ids=["a", "b"])
        self.stack.enter_context(_running(worker))
        self.stack.callback(may_end.set)
        self.client.submit(occupy)
        self.until(lambda: held)
        link = worker._supervisor._registration.link
        link.is_settled.clear()
        assert link.is_settled.wait(60) and link.moves
        self.client.submit(occupy)
        self.until(lambda: held == ["a", "b"])
