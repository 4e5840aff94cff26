"""Attempts in the threads of one process, after the module has pushed an application context of Flask."""

from __future__ import annotations

import importlib.util
import unittest

from real_cluster import RealCluster

APP = """
import asyncio, threading
import flask, tenure

app = flask.Flask("shop")
app.app_context().push()
flask.g.model = "loaded"
together, torn_down = threading.Barrier(3), []

@app.teardown_appcontext
def close(error):
    torn_down.append([flask.g.pop("order", None), flask.g.pop("model", None), error and str(error)])

@tenure.task
def in_thread(order):
    flask.g.order = order
    together.wait(60)
    return [flask.g.order, flask.g.model]

@tenure.task
async def in_loop(order):
    flask.g.order = order
    await asyncio.to_thread(together.wait, 60)
    return [flask.g.order, flask.g.model]

@tenure.task(retries=0)
def fail():
    raise ValueError("declined")

@tenure.task
def teardowns():
    return torn_down
"""


@unittest.skipUnless(importlib.util.find_spec("flask"), "needs Flask")
class Flask(RealCluster):
    def test_each_attempt_has_its_own_context_and_teardown(self) -> None:
        (self.folder / "shop.py").write_text(APP)
        self.python("-m", "tenure", "worker", "shop", "--slots=4")
        for kind, orders in (("in_thread", [0, 1, 2]), ("in_loop", [3, 4, 5])):
            assert list(self.client.map(kind, orders)) == [[order, "loaded"] for order in orders]
        failing = self.client.submit("fail")
        self.until(lambda: failing.status()["is_final"])
        *done, failed = self.client.submit("teardowns").result(60)
        assert sorted(done) == [[order, None, None] for order in range(6)]
        assert failed == [None, None, "declined"]
