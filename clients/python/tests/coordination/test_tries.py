"""Writes that need a long try, and claims that need more than one session."""

from __future__ import annotations

import json
import threading
import time
import unittest
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from unittest import mock

from waiting import LONG

import tenure
from tenure._http.transport import SHARE_MAX

from .shared import SharedCluster


class Commits(unittest.TestCase):
    def node(self, commit, *, reads=10**6):
        """Start a node whose commits take so many seconds, and that freezes after so many reads."""
        left, ended = iter(range(reads)), threading.Event()

        class Node(BaseHTTPRequestHandler):
            def do_GET(self):
                if next(left, None) is None:
                    ended.wait()
                else:
                    self.respond(200, since=1)

            def do_POST(self):
                limit = int(self.headers["X-Timeout-Ms"]) / 1000
                if ended.wait(min(commit, limit)):
                    return
                if commit < limit:
                    self.respond(200)
                else:
                    message = f"no master answered within {limit * 1000:.1f}ms"
                    self.respond(504, code="no-quorum", detail=message, maybe_applied=True)

            def respond(self, status, **fields):
                body = json.dumps({"schema": "tenure/v1", "type": "about:blank#no-quorum", **fields}).encode()
                self.send_response(status)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_):
                pass

        server = ThreadingHTTPServer(("127.0.0.1", 0), Node)
        threading.Thread(target=server.serve_forever, daemon=True).start()
        for cleanup in (server.server_close, server.shutdown, ended.set):
            self.addCleanup(cleanup)
        return f"127.0.0.1:{server.server_port}"

    def test_a_write_waits_for_a_slow_commit(self):
        with tenure.Client([self.node(SHARE_MAX + 1)], timeout=LONG) as client:
            client._http.send("POST", "/v1/txn")
            client._http.send("POST", "/v1/tasks", repeatable=True)

    def test_a_write_leaves_a_node_that_freezes(self):
        nodes = [self.node(10 * LONG, reads=1), self.node(0)]
        with tenure.Client(nodes, timeout=LONG) as client:
            begin = time.monotonic()
            assert client._http.send("POST", "/v1/txn").node == nodes[1]
            assert time.monotonic() - begin < LONG / 2

    def test_a_write_leaves_a_connection_that_delivers_nothing(self):
        # The first node responds to reads on new connections, while the write stays in the send queue.
        nodes = [self.node(10 * LONG), self.node(0)]
        with tenure.Client(nodes, timeout=LONG) as client:
            with mock.patch("tenure._http.line._unacknowledged", return_value=200):
                begin = time.monotonic()
                assert client._http.send("POST", "/v1/txn").node == nodes[1]
            assert time.monotonic() - begin < LONG / 2

    def test_the_error_names_the_time_of_all_tries(self):
        with tenure.Client([self.node(LONG)], timeout=6) as client, self.assertRaises(tenure.Unavailable) as raised:
            client._http.send("POST", "/v1/txn")
        self.assertRegex(str(raised.exception), r"gave up after ([5-9]|\d\d)\.\ds")


class Standby(SharedCluster):
    def waiter(self):
        self.until_waiting("locks", 1)
        return self.send("GET", f"/v1/locks/{self.name}?waiters=true")["waiters"][0]["session"]

    def test_a_wait_outlasts_its_own_session(self):
        holder = self.client.lock(self.name, ttl=LONG)
        standby = self.threads.submit(self.client.lock, self.name, wait=LONG, ttl=LONG)
        self.send("DELETE", f"/v1/sessions/{self.waiter()}")
        second = self.waiter()
        # As after a restore, the cluster rejects every request of the session.
        next(it for it in self.client._sessions if it.id == second)._http._cluster["x-cluster-id"] = "replaced"
        self.until_waiting("locks", 2)
        self.send("DELETE", f"/v1/sessions/{second}")
        holder.release()
        assert standby.result().valid_for > 0

    def test_closing_the_client_ends_a_wait(self):
        with self.client.lock(self.name, ttl=LONG), tenure.Client() as other:
            standby = self.threads.submit(other.lock, self.name, wait=LONG, ttl=LONG)
            self.waiter()
            other.close()
            self.assertRaises(tenure.Lost, standby.result)
