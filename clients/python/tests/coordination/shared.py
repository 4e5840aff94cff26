"""A cluster that the tests of one class share."""

from __future__ import annotations

import unittest
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from unittest import mock

from waiting import until

import tenure.testing
from tenure._http import Transport
from tenure._http.proxies import Unreached


class SharedCluster(unittest.TestCase):
    functions = ()

    @classmethod
    def setUpClass(cls):
        stack = ExitStack()
        cls.addClassCleanup(stack.close)
        cls.cluster = stack.enter_context(tenure.testing.cluster(*cls.functions))

    def setUp(self):
        self.name = self._testMethodName
        self.threads = ThreadPoolExecutor(8)
        self.addCleanup(self.threads.shutdown)
        self.client = tenure.Client()
        self.addCleanup(self.client.close)

    def send(self, method, path):
        return self.cluster._http.send(method, path).json()

    def kill(self, session):
        self.send("DELETE", f"/v1/sessions/{session.id}")

    def until_waiting(self, kinds, count):
        until(lambda: self.send("GET", f"/v1/{kinds}/{self.name}")["waiting"] == count)


@contextmanager
def losing_response(method, part):
    """Let the node execute the first request with this part in its path, and drop the response."""
    ask, lost = Transport._ask, []

    def lossy(self, node, asked_method, path, *rest):
        reply = ask(self, node, asked_method, path, *rest)
        if asked_method == method and part in path and not lost:
            lost.append(path)
            raise Unreached("the connection was reset", sent=True)
        return reply

    with mock.patch.object(Transport, "_ask", lossy):
        yield
    assert lost
