"""The time limit of a step whose code is blocked, in a process with other tasks."""

from __future__ import annotations

import os

from real_cluster import RealCluster, is_alive

MODULE = """
import itertools, os, time, tenure

def note(name, text=""):
    with open(name, "a") as file:
        print(text, file=file)

def block(name):
    while True:
        try:
            # Unlike a sleep in a loop, this returns to Python code only when the test opens the pipe.
            os.close(os.open(name, os.O_RDONLY))
        except Exception:
            pass
        except BaseException:
            note(f"{name} is unwound")
            if name != "stubborn":
                raise
        note("went on", name)

@tenure.task
def notify(name):
    try:
        tenure.current().with_options(retries=0, timeout=0.1).step("push", block, name)
    except tenure.StepFailed:
        return os.getpid()

@tenure.task
async def notify_async(name):
    try:
        await tenure.current().with_options(retries=0, timeout=0.1).step_async("push", block, name)
    except tenure.StepFailed:
        return os.getpid()

@tenure.task(at_most_once=True)
def plain():
    while not os.path.exists("open"):
        time.sleep(0.01)
    return os.getpid()

def page(number):
    note("pages", number)
    time.sleep(0.05)
    return os.getpid()

@tenure.task
def export():
    for number in itertools.count():
        pid = tenure.current().step(f"page-{number}", page, number)
        if number == 0:
            first = pid
        elif pid != first:
            return first
"""


class StepLimits(RealCluster):
    def setUp(self) -> None:
        super().setUp()
        (self.folder / "limits.py").write_text(MODULE)
        for name in ("polite", "stubborn"):
            os.mkfifo(self.folder / name)

    def test_a_neighbour_with_steps_goes_on_in_another_process(self) -> None:
        export = self.client.submit("export")
        self.python("-m", "tenure", "worker", "limits", "--slots=4")
        self.until((self.folder / "pages").exists)
        assert self.client.submit("notify", "polite").result(60) != export.result(60)
        self.until(lambda: not is_alive(export.result()))
        pages = (self.folder / "pages").read_text().split()
        assert len(pages) == len(set(pages))

    def test_a_neighbour_without_steps_is_neither_awaited_nor_ended_and_the_blocked_code_never_goes_on(self) -> None:
        plain = self.client.submit("plain")
        tasks = self.client.submit("notify", "polite"), self.client.submit("notify_async", "stubborn")
        self.python("-m", "tenure", "worker", "limits", "--slots=4")
        pids = [task.result(60) for task in tasks]
        for name in ("polite", "stubborn"):
            os.close(os.open(self.folder / name, os.O_WRONLY | os.O_NONBLOCK))
            self.until((self.folder / f"{name} is unwound").exists)
        self.open_gate()
        assert plain.result(60) not in pids and plain.status()["attempts"] == 1
        self.until(lambda: not is_alive(plain.result()))
        assert not (self.folder / "went on").exists()
