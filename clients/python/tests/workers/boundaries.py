"""Workflows whose attempts a worker must end."""

from __future__ import annotations

import os
import time
from contextlib import suppress
from pathlib import Path
from typing import Any

import tenure
from tenure._attempt.state import state_of


@tenure.task(retries=0)
def catch_waits() -> Any:
    run = tenure.current()
    run.progress(None, "waits for a person")
    while True:
        with suppress(BaseException):
            time.sleep(0.01)
            return run.signal("go")


def until_drain() -> int:
    Path("begun").touch()
    while not state_of(tenure.current()).host.is_draining():
        time.sleep(0.01)
    return os.getppid()


@tenure.task(retries=0)
def relay() -> list[int]:
    run = tenure.current()
    return [run.step("first", until_drain), run.step("second", os.getppid)]


@tenure.task(retries=0)
def unsendable(part: str) -> Any:
    run = tenure.current()
    run.step("charge", int)
    run.put("key", {"effect": object(), "shape": []}.get(part, "text"))
    return object() if part == "result" else None


@tenure.task(retries=0)
def collect(items: list[str]) -> list[str]:
    run = tenure.current()
    assert run.restarts == len(items)
    run.add("rounds")
    item = run.signal("next", of="item")
    return items if item is None else run.restart([*items, item])
