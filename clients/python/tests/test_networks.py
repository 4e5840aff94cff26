"""Proxies that respond in place of a node, silent nodes and slow networks."""

from __future__ import annotations

import json
import random
import socket
import threading
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from unittest import mock

import tenure
from tenure._base import clock
from tenure._http import transport
from tenure._http.find import Place
from tenure._worker.link import Link


class Call(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Any

    def respond(self) -> None:
        self.unread = int(self.headers.get("content-length", 0))
        with suppress(ConnectionError):
            self.server.script(self)

    do_GET = do_POST = do_PUT = do_DELETE = respond

    def begin(self, status: int, length: int, **headers: str) -> None:
        self.rfile.read(self.unread)
        self.send_response(status)
        for name, value in {"content_length": str(length), **headers}.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()

    def answer(self, status: int, body: bytes, **headers: str) -> None:
        self.begin(status, len(body), **headers)
        self.wfile.write(body)

    def as_node(self, **fields: Any) -> None:
        self.answer(200, b"ok\n" if self.path == "/livez" else json.dumps({**DOCUMENT, **fields}).encode())

    def refuse(self, status: int = 401, code: str = "unauthorized") -> None:
        self.answer(status, json.dumps({"type": f"about:blank#{code}", "code": code, "detail": code}).encode())

    def log_message(self, format: str, *args: Any) -> None:
        pass


class Networks(unittest.TestCase):
    def serve(self, script: Callable[[Call], object]) -> str:
        server: Any = ThreadingHTTPServer(("127.0.0.1", 0), Call)
        server.script = script
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        return f"127.0.0.1:{server.server_port}"

    def frozen(self) -> str:
        listener = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(listener.close)
        return f"127.0.0.1:{listener.getsockname()[1]}"

    def client(self, *nodes: str, timeout: float = 10.0) -> tenure.Client:
        client = tenure.Client(nodes, timeout=timeout)
        self.addCleanup(client.close)
        return client

    def test_the_page_of_a_proxy_is_no_answer_with_any_status(self) -> None:
        proxy = self.serve(lambda call: call.answer(status, page, location="/login?state=secret"))
        node, alone = self.serve(Call.as_node), self.client(proxy)
        for status in (200, 301, 302, 307, 400, 401, 403, 404, 409, 451):
            for page in (b"<html>log in</html>", b"", b"{}", b'{"code": "not-found"}'):
                with self.subTest(status=status, page=page), mock.patch("random.uniform", return_value=0):
                    for call in (alone.kv.get, alone.kv.delete, alone.schedules.remove):
                        self.assertRaisesRegex(tenure.Unavailable, f"a proxy answered {status}(?!.*secret)", call, "a")
                    assert self.client(proxy, node).kv.put("a", "1") == 7

    def test_a_write_passes_a_proxy_that_allows_only_its_path(self) -> None:
        proxy = self.serve(lambda call: call.as_node() if call.path == "/v1/kv/a" else call.answer(403, b""))
        assert self.client(proxy).kv.put("a", "1") == 7

    def test_a_first_wait_for_a_result_outlasts_a_loss_of_contact(self) -> None:
        def answer(call: Call) -> None:
            if call.path.endswith("wait=0ms"):
                call.as_node(is_final=False, state="pending")
            elif next(redirects, None) is not None:
                call.answer(302, b"")
            else:
                call.as_node(id="t1", is_final=True, state="cancelled", attempts=0)

        redirects = iter(range(12))
        with mock.patch("random.uniform", return_value=0), self.assertRaises(tenure.TaskFailed):
            self.client(self.serve(answer)).task("t1").result()

    def test_a_new_client_outlasts_a_restart_and_finds_the_node_at_its_new_address(self) -> None:
        old, new = resolved("127.0.0.1:1"), resolved(self.serve(Call.as_node))
        lookups = mock.patch("socket.getaddrinfo", side_effect=[*[old] * 20, *[socket.gaierror()] * 20, new])
        with lookups, mock.patch("random.uniform", return_value=0):
            assert self.client("localhost:1").kv.put("a", "1") == 7

    def test_one_name_that_resolves_is_enough(self) -> None:
        with mock.patch("socket.getaddrinfo", side_effect=[socket.gaierror(), resolved(self.serve(Call.as_node))]):
            assert self.client("localhost:1", "localhost:2").kv.put("a", "1") == 7

    def test_a_name_keeps_its_address_while_the_name_server_fails_or_hangs(self) -> None:
        def close(call: Call) -> None:
            call.answer(200, json.dumps(DOCUMENT).encode(), connection="close")

        found, has_ended = resolved(self.serve(close)), threading.Event()
        self.addCleanup(has_ended.set)
        http = transport.Transport(Place(("n1.test:1",)))
        for lookup in ([found], socket.gaierror(), lambda *_, **__: has_ended.wait() and found):
            with mock.patch("socket.getaddrinfo", side_effect=lookup):
                assert http.send("GET", "/v1/status", once=True).status == 200

    def test_a_session_knows_the_addresses_of_all_nodes_before_it_needs_them(self) -> None:
        found, asked = resolved(self.serve(Call.as_node)), threading.Event()

        def look_up(host: str, *_: Any, **__: Any) -> list[Any]:
            if host == "n2.test":
                asked.set()
            return found

        with mock.patch("socket.getaddrinfo", look_up), self.client("n1.test:1", "n2.test:1").session(3600):
            assert asked.wait(60)

    def silent_nodes_and_a_last_one(self) -> tuple[str, ...]:
        """Return three nodes. Only the last one responds, and only while the others have a request in progress."""
        all_asked, has_ended = threading.Barrier(3), threading.Event()
        self.addCleanup(has_ended.set)
        self.addCleanup(all_asked.abort)

        def respond(call: Call, is_silent: bool) -> None:
            if call.command in ("PUT", "GET"):
                with suppress(threading.BrokenBarrierError):
                    all_asked.wait()
                if is_silent:
                    has_ended.wait()
            call.as_node(valid_for_ms=3_600_000, ttl_ms=20_000)

        return tuple(self.serve(partial(respond, is_silent=is_silent)) for is_silent in (True, True, False))

    def test_a_renewal_reaches_the_last_node_while_the_others_are_silent(self) -> None:
        nodes = self.silent_nodes_and_a_last_one()
        client = self.client(*nodes)
        with mock.patch.object(transport, "SHARE_MAX", 3600), client.session(3600) as session:
            assert session._http.renew(session.id, 3600).node == nodes[2]
            assert client._http.send("POST", "/v1/sessions", repeatable=True).node == nodes[2]

    def test_a_refusal_from_another_address_does_not_end_a_slow_renewal(self) -> None:
        def refuse(call: Call) -> None:
            call.answer(410, json.dumps({**DOCUMENT, "code": "no-session"}).encode())

        def slow(call: Call) -> None:
            last_was_asked.wait(60)
            call.as_node()

        last_was_asked = threading.Event()
        nodes = (self.serve(slow), self.serve(refuse), self.serve(lambda _: last_was_asked.set()))
        http = transport.Transport(Place(nodes))
        self.addCleanup(http.close)
        assert http.send_hedged("PUT", "/v1/sessions/s1", headers={}, timeout=60).node == nodes[0]

    def connect(self, *nodes: str) -> transport.Transport:
        http = transport.Transport(Place(nodes), timeout=3600)
        self.addCleanup(http.close)
        return http

    def test_a_refusal_of_the_token_ends_no_request_that_another_node_accepts(self) -> None:
        stray, well = self.serve(Call.refuse), self.serve(Call.as_node)
        for method, path, wait in (("GET", "/v1/watch", 2), ("POST", "/v1/tasks", 0), ("PUT", "/v1/kv/a", 0)):
            assert self.connect(stray, well).send(method, path, wait=wait).node == well
        assert self.connect(stray, well).send_hedged("PUT", "/v1/sessions/s1", headers={}, timeout=60).node == well

    def test_a_client_skips_another_cluster_until_most_of_its_addresses_lead_there(self) -> None:
        def respond(index: int, call: Call) -> None:
            if call.headers["x-only-cluster"] in ("any", clusters[index]):
                call.answer(200, json.dumps(DOCUMENT).encode(), x_only_cluster=clusters[index])
            else:
                call.refuse(500, "wrong-cluster")

        http = self.connect(*(self.serve(partial(respond, index)) for index in range(3)))
        for clusters, expected in (("aaa", "a"), ("baa", "a"), ("bbb", "b")):  # noqa: B007
            assert http.send("GET", "/v1/status", first=0).headers["x-only-cluster"] == expected

    def test_a_token_that_no_node_accepts_is_refused_before_the_timeout(self) -> None:
        one, two = self.serve(Call.refuse), self.serve(Call.refuse)
        cut_off = self.serve(lambda call: call.refuse(503, "no-quorum"))
        for nodes in ((one,), (one, two), (one, cut_off), (one, cut_off, two)):
            http = self.connect(*nodes)
            renew = partial(http.send_hedged, "PUT", "/v1/sessions/s1", headers={}, timeout=3600)
            for call in (renew, partial(http.send, "GET", "/v1/watch", wait=2), partial(http.send, "PUT", "/v1/kv/a")):
                with self.subTest(nodes=nodes), self.assertRaisesRegex(tenure.TenureError, "unauthorized") as raised:
                    call()
                assert not raised.exception.maybe_applied

    def test_a_moving_worker_passes_one_node_that_refuses_its_token_but_not_a_majority(self) -> None:
        def respond(call: Call) -> None:
            (call.refuse if is_revoked else call.as_node)()

        is_revoked, (present, other) = False, (self.serve(respond), self.serve(respond))
        stray = self.serve(Call.refuse)
        link = Link(self.connect(present, stray, other), {})
        link.node = present
        with mock.patch.object(link, "_nodes_with_master", return_value=[stray, other]):
            assert link.move(dict, clock.now() + 3600, clock.now() + 3600) and link.node == other
        is_revoked = True
        with mock.patch.object(link, "_nodes_with_master", return_value=[stray, present]):
            self.assertRaisesRegex(tenure.TenureError, "unauthorized", link.move, dict, 0, clock.now() + 3600)

    def test_a_worker_finds_the_last_node_while_the_others_are_silent(self) -> None:
        nodes = self.silent_nodes_and_a_last_one()
        http = transport.Transport(Place(nodes))
        self.addCleanup(http.close)
        link = Link(http, {})
        link.node = self.frozen()
        with mock.patch.object(random.SystemRandom, "shuffle"):
            assert link.move(dict, clock.now() + link.ttl / 5, clock.now() + 3600)
        assert link.node == nodes[2]

    def test_a_guessed_address_a_chosen_node_and_the_end_of_a_session_get_few_tries(self) -> None:
        node = self.serve(Call.as_node)
        guessed, client = transport.Transport(Place((node,), is_guess=True)), self.client(node)
        session, refusal = client.session(4), transport.Unreached("refused", sent=False)
        callers: list[threading.Thread] = []

        def ask(*_: Any, **__: Any) -> None:
            callers.append(threading.current_thread())
            raise refusal

        for call in (session.close, lambda: guessed.send("GET", "/"), lambda: client._http.send("GET", "/", node=node)):
            callers.clear()
            refusals = mock.patch.object(guessed, "_ask", ask), mock.patch.object(client._http, "_ask", ask)
            with refusals[0], refusals[1], mock.patch("random.uniform", return_value=0), suppress(tenure.Unavailable):
                call()
            # Another thread keeps trying to end the session, which delays no caller.
            assert 0 < callers.count(threading.current_thread()) < 10

    def test_a_proxy_may_pass_on_only_the_api(self) -> None:
        proxy = self.serve(lambda call: call.as_node() if call.path.startswith("/v1/") else call.answer(404, b""))
        assert self.client(proxy, self.frozen()).kv.put("a", "1") == 7

    def test_compression_is_declined_and_a_compressed_value_is_refused(self) -> None:
        def compress(call: Call) -> None:
            assert call.headers["accept-encoding"] == "identity"
            call.answer(200, b"packed", x_revision="7", content_encoding="gzip")

        with self.assertRaisesRegex(tenure.Unavailable, "compressed with gzip"):
            self.client(self.serve(compress)).kv.get("a")

    def test_a_connection_is_given_up_before_the_node_closes_it(self) -> None:
        client = self.client(self.serve(lambda call: call.as_node(revision=call.client_address[1])))
        port = client.kv.put("a", "1")
        assert client.kv.put("a", "1") == port
        with mock.patch.object(transport, "now", lambda: clock.now() + 31):
            assert client.kv.put("a", "1") != port

    def test_one_timeout_is_enough_to_give_up_all_connections_that_a_nat_has_forgotten(self) -> None:
        def answer(call: Call) -> None:
            if call.path == "/burst":
                known.add(call.connection)
                burst.wait(60)
            elif call.connection in known:
                swallowed.append(call.path)
                return
            call.as_node()

        known: set[socket.socket] = set()
        swallowed: list[str] = []
        burst, nodes = threading.Barrier(8), (self.serve(answer), self.serve(answer))
        http = self.client(*nodes, timeout=60)._http
        with ThreadPoolExecutor(8) as threads:
            list(threads.map(lambda node: http.send("GET", "/burst", node=node), nodes * 4))
        with mock.patch.object(transport, "SHARE_MAX", 0.5):
            http.send("GET", "/later")
        assert swallowed == ["/later"]

    def test_a_renewal_passes_by_a_silent_node(self) -> None:
        renewed = threading.Event()

        def renew(call: Call) -> None:
            call.as_node()
            renewed.set()

        first = self.serve(lambda call: call.as_node() if call.command == "POST" else None)
        session = self.client(first, self.serve(renew)).session(4)
        assert renewed.wait(20) and session.valid_for > 0

    def test_the_time_at_a_silent_node_shortens_no_lease(self) -> None:
        nodes, begin = (self.frozen(), self.serve(Call.as_node)), clock.now()
        assert self.client(*nodes, timeout=3).session(4)._until > begin + 5
        with mock.patch("random.SystemRandom.randrange", return_value=0):
            begin = clock.now()
            assert Link(self.client(*nodes, timeout=3)._http, {}).registered_at > begin + 1

    def test_a_claim_keeps_its_place_if_its_node_falls_silent(self) -> None:
        first = self.serve(lambda call: None if "/claims/" in call.path else call.as_node(state="waiting"))
        second = self.serve(lambda call: call.as_node(state="held", fence=9 if call.command == "GET" else 10))
        with mock.patch("tenure.coordination._claims.LONG_POLL", 0.1):
            assert self.client(first, second, timeout=3).lock("a", wait=60).fence == 9

    def test_a_first_wait_for_a_result_outlasts_a_login_page(self) -> None:
        pages = [b"log in"] * 20

        def portal(call: Call) -> None:
            if call.command == "GET" and pages:
                return call.answer(200, pages.pop())
            return call.as_node(fresh=True, is_final=True, state="done", output="5", output_encoding="utf-8")

        with mock.patch("random.uniform", return_value=0):
            assert self.client(self.serve(portal)).submit("job").result() == 5

    def test_a_slow_answer_outlasts_the_timeout_but_a_trickle_does_not(self) -> None:
        def drip(call: Call) -> None:
            size = int(call.path.rpartition("/")[2])
            call.begin(200, 30 * size, x_revision="7")
            for _ in range(30):
                time.sleep(0.1)
                call.wfile.write(bytes(size))

        node = self.serve(drip)
        assert self.client(node, timeout=2).kv.get("10000") == tenure.kv.Value("10000", bytes(300_000), 7)
        self.assertRaises(tenure.Unavailable, self.client(node, timeout=0.5).kv.get, "1")

    def test_a_slow_request_outlasts_the_timeout(self) -> None:
        def sip(call: Call) -> None:
            while call.unread and (part := call.rfile.read(1_000_000)):
                call.unread -= len(part)
                time.sleep(0.06)
            return call.as_node() if call.path.startswith(("/v1/kv", "/v1/idempotency")) else call.answer(502, b"")

        # The body is much larger than the buffers of loopback, and the server gives no other sign of life.
        assert self.client(self.serve(sip), timeout=2).kv.put("a", bytes(50_000_000)) == 7

    def test_a_large_request_leaves_a_frozen_node_but_waits_in_the_buffer_of_a_live_one(self) -> None:
        def buffer(call: Call) -> None:
            time.sleep(3 if call.unread else 0)
            call.as_node(fresh=True)

        assert self.client(self.frozen(), self.serve(buffer), timeout=5).submit("job", "a" * 700_000).id == "t1"


def resolved(node: str) -> list[Any]:
    host, port = node.split(":")
    return socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)


#: An answer that fits most requests.
DOCUMENT = {
    "schema": "tenure/v1",
    "revision": 7,
    "id": "t1",
    "session": "s1",
    "valid_for_ms": 4000,
    "worker": "w",
    "ttl_ms": 4000,
    "right": "lock a",
    "claim": "c1",
}
