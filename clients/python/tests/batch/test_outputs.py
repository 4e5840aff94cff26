"""Whole outputs of commands."""

from __future__ import annotations

import asyncio
import hashlib
import json
import subprocess
import unittest
from unittest import mock

from real_cluster import RealCluster, shell

import tenure
from tenure._http import Reply
from tenure.batch._outputs import PIECE, Absences, pieces, whole_result


class Outputs(RealCluster):
    def test_an_output_of_any_size_arrives_whole(self) -> None:
        long = self.client.submit(shell("seq 500000"))
        read = list(long.stdout(60))
        assert b"".join(read) == subprocess.check_output(["seq", "500000"])
        assert max(map(len, read)) <= PIECE and not list(long.stderr())
        with tenure.Executor(client=self.client) as executor:
            future = executor.submit("exec", {"command": ["seq", "500000"]})
            for result in (long.result(60), asyncio.run(long.result_async(60)), future.result(60)):
                assert result["stdout"].encode() == b"".join(read)
        failed = self.client.submit(shell(r"printf '\377'; echo no >&2; exit 1"), retries=0)

        async def main() -> None:
            async with tenure.AsyncClient(self.client) as client:
                assert [piece async for piece in client.stdout(failed, 60)] == [b"\xff"]
                assert [piece async for piece in client.stderr(failed.id)] == [b"no\n"]

        asyncio.run(main())
        self.assertRaises(TimeoutError, list, self.client.submit("nobody runs this").stdout(0))


class Faults(unittest.TestCase):
    def read(self, *answers: bytes | Exception, absences: Absences | None = None) -> bytes:
        """Read the file ``abcd`` from a node that gives these answers."""
        report = {"stdout_file": {"node": "n1", "bytes": 4, "sha256": hashlib.sha256(b"abcd").hexdigest()}}
        http = mock.Mock()
        http.send.side_effect = [
            Reply(200, {}, answer, "n1", 0) if isinstance(answer, bytes) else answer for answer in answers
        ]
        return b"".join(pieces(http, {"id": "t1", "kind": "exec", "output": json.dumps(report)}, "stdout", absences))

    def test_the_node_with_the_file_may_be_away_for_a_while(self) -> None:
        assert self.read(b"ab", tenure.NotFound("away"), b"cd") == b"abcd"
        self.assertRaises(TimeoutError, self.read, tenure.NotFound("away"), absences=Absences(end=0))
        with mock.patch("tenure.batch._outputs.ABSENCE_MAX", 0):
            self.assertRaises(tenure.NotFound, self.read, b"ab", tenure.NotFound("away"))

    def test_other_bytes_are_an_error(self) -> None:
        for rest in (b"", b"cx", b"cde"):
            self.assertRaisesRegex(tenure.TenureError, "stdout of t1 is damaged", self.read, b"ab", rest)

    def test_results_keep_the_end_of_a_missing_stderr_and_wait_once_for_its_node(self) -> None:
        report = {"stdout": "a", "stderr": "d", "stderr_file": {"node": "n1", "bytes": 4}, "cut": {"stderr_bytes": 3}}
        view, absences = {"id": "t1", "kind": "exec", "state": "done", "output": json.dumps(report)}, Absences()
        http = mock.Mock(**{"send.side_effect": tenure.NotFound("away")})
        with mock.patch("tenure.batch._outputs.time") as time, self.assertLogs("tenure") as logs:
            time.monotonic.side_effect = range(0, 1000, 20)
            assert [whole_result(http, view, absences) for _ in range(3)] == [report] * 3
        assert time.sleep.call_count == 1 and "only the end of its stderr: away" in logs.output[2]
