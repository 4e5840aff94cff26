"""Inputs from the command line that a Python function cannot read."""

from __future__ import annotations

import os
import subprocess

from real_cluster import RealCluster

import tenure


@tenure.task
def greet(name: str) -> str:
    return f"Hello, {name}!"


class NotJson(RealCluster):
    functions = (greet,)

    def submit(self, text: str) -> subprocess.CompletedProcess[str]:
        command = [os.environ["TENURE_BINARY"], "submit", "greet", text, "--wait"]
        return subprocess.run(command, capture_output=True, text=True, timeout=60)

    def test_an_input_that_is_not_json_gets_a_short_message_with_an_example(self) -> None:
        failed = self.submit("world")
        said = failed.stdout + failed.stderr
        assert failed.returncode != 0 and "must be JSON" in said and """'"world"'""" in said, said
        assert "Traceback" not in said and len(said.splitlines()) <= 5, said
        assert "Hello, world!" in self.submit('"world"').stdout
