"""A deployment with a misspelt name. The order pauses without a refund, and resumes after the rollback."""

import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from _checks import TIMEOUT, asleep_at, status_when
from tenure import testing

SHOP = """
import tenure

@tenure.task(name="order", retries=1)
def order():
    run = tenure.current()
    run.step("charge", run.add, "cents", 1900, undo=refund.with_args(1900))
    address = run.signal("address")
    return f"shipped to {address}"

@tenure.task
def refund(cents):
    tenure.current().add("cents", -cents)
"""


@contextmanager
def deployed(source: str) -> Iterator[None]:
    """Run a worker with this code."""
    with tempfile.TemporaryDirectory() as folder:
        module = Path(folder, "shop.py")
        module.write_text(source)
        with subprocess.Popen([sys.executable, "-m", "tenure", "worker", "--quiet", module]) as worker:
            try:
                yield
            finally:
                worker.terminate()


if __name__ == "__main__":
    with testing.cluster() as client:
        with deployed(SHOP):
            task = client.submit("order")
            asleep_at(task, "address")
        with deployed(SHOP.replace("{address}", "{adress}")):
            task.signal("address", "Rome")
            assert "adress" in status_when(task, lambda it: it.get("pause"))["pause"]["why"]
        with deployed(SHOP):
            task.resume()  # Without this, it resumes within a minute.
            assert task.result(TIMEOUT) == "shipped to Rome"
        assert client.counter("cents").value == 1900
