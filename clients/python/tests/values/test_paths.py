"""Random annotated values on every path: each must come back equal and with the same types."""

import asyncio
import subprocess
import sys
import unittest
from contextlib import ExitStack
from pathlib import Path

import tenure
import tenure.testing
from tenure._calls.results import read_result
from tenure._forms.values import dumps
from values.drawn import AMBIGUOUS, PLAIN, TAGGED, described, draw, echo_of

ALL = [*PLAIN, *TAGGED, *AMBIGUOUS]

#: A value, and a task that returns it, for each seed.
CASES = [draw(seed, ALL) for seed in range(len(ALL) + 15)]
ECHOES = [tenure.task(name=f"echo-{seed}")(echo_of(wanted, "echo")) for seed, (_, wanted) in enumerate(CASES)]
CALLS = [echo.with_args(value) for echo, (value, _) in zip(ECHOES, CASES)]

#: A job can have at most 16 task types.
GROUPS = [CALLS[first : first + 16] for first in range(0, len(CALLS), 16)]

SIGNALS = [draw(seed, ALL) for seed in range(0, 60, 2)]


def expected(cases):
    return [described((value, described(value))) for value, _ in cases]


@tenure.task
def with_steps():
    run = tenure.current()
    outcomes = [run.step(f"s{n}", echo.function, value) for n, (echo, (value, _)) in enumerate(zip(ECHOES, CASES))]
    run.sleep("again", 0.001)  # The next attempt reads the stored values.
    return [*map(described, outcomes)]


@tenure.task
def with_children():
    run = tenure.current()
    return [described(result) for n, calls in enumerate(GROUPS) for result in run.map(f"s{n}", calls)]


@tenure.task(retries=1, backoff=0.001)
def with_checkpoint():
    if (values := tenure.current().resume(None)) is None:
        tenure.current().checkpoint([value for value, _ in CASES])
        raise ConnectionError
    return [*map(described, values)]


@tenure.task
def with_signals():
    return [described(tenure.current().signal(f"s{n}", type=wanted)) for n, (_, wanted) in enumerate(SIGNALS)]


class Paths(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.client = stack.enter_context(
            tenure.testing.cluster(*ECHOES, with_steps, with_children, with_checkpoint, with_signals)
        )

    def check(self, results):
        self.assertEqual([*map(described, results)], expected(CASES))

    def test_submit(self):
        tasks = [self.client.submit(echo, value=value) for echo, (value, _) in zip(ECHOES, CASES)]
        self.check(task.result(60) for task in tasks)
        self.check(self.client.task(task.id, of=echo).result(60) for task, echo in zip(tasks, ECHOES))

    def test_async_submit(self):
        async def results():
            async with tenure.AsyncClient(self.client) as client:
                return [await task for task in [await client.submit(call) for call in CALLS]]

        self.check(asyncio.run(results()))

    def test_map(self):
        results = [self.client.map(echo, [value]) for echo, (value, _) in zip(ECHOES, CASES)]
        self.check(result for each in results for result in each)

    def test_executor(self):
        with tenure.Executor() as pool:
            futures = [pool.submit(echo, value) for echo, (value, _) in zip(ECHOES, CASES)]
            self.check(future.result(60) for future in futures)

    def test_job(self):
        jobs = [self.client.job(f"values-{number}") for number in range(len(GROUPS))]
        for job, calls in zip(jobs, GROUPS):
            job.add(calls, close=True)
        self.check(result for job in jobs for result in job.results(60))
        last = [*self.client.job(jobs[-1].name).results(60, of=ECHOES[-1])][-1]
        assert described(last) == expected(CASES)[-1]

    def test_schedule(self):
        tasks = []
        for call in CALLS:
            self.client.schedule("values", call, every=3600, overlap="parallel")
            tasks.append(self.client.task(self.client.schedules.run("values").id, of=call.kind))
        self.check(task.result(60) for task in tasks)

    def test_step(self):
        self.assertEqual(self.client.submit(with_steps).result(60), expected(CASES))

    def test_child(self):
        self.assertEqual(self.client.submit(with_children).result(60), expected(CASES))

    def test_checkpoint(self):
        self.assertEqual(self.client.submit(with_checkpoint).result(60), [described(value) for value, _ in CASES])

    def test_signal(self):
        task = self.client.submit(with_signals)
        for number, (value, _) in enumerate(SIGNALS):
            task.signal(f"s{number}", value)
        self.assertEqual(task.result(60), [described(value) for value, _ in SIGNALS])

    def test_without_a_cluster(self):
        self.check(map(tenure.testing.run, CALLS))
        self.assertEqual(tenure.testing.run(with_children.with_args()), expected(CASES))
        self.assertEqual(with_children(), expected(CASES))

    def test_django(self):
        command = [sys.executable, "-m", "values.with_django"]
        ended = subprocess.run(command, cwd=Path(__file__).parents[1], capture_output=True, text=True, timeout=300)
        assert ended.returncode == 0, ended.stderr


class Forms(unittest.TestCase):
    def test_many_more_values_survive_their_encoding(self):
        for seed in range(600):
            value, wanted = case = draw(seed, ALL)
            echo = tenure.task(name="echo")(echo_of(wanted, "echo"))
            result = echo(*echo._arguments(echo._parameters.write([value], {}).encode())[0])
            copy = read_result(echo, {"id": "t1", "state": "done", "output": dumps(result)})
            assert [described(copy)] == expected([case]), (seed, wanted)
            assert described(read_result(None, {"state": "done", "output": dumps(value)})) == described(value), seed
