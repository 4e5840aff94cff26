"""Handshakes, the order of replies, invalid requests and four-letter words."""

import contextlib
import re

from case import Case
from cluster import wait_until
from wire import (
    CLOSE_SESSION,
    EPHEMERAL,
    PING,
    SEQUENTIAL,
    Error,
    Request,
    Session,
    create,
    exists,
    get_data,
    int32,
    set_data,
    sync,
)

EXPIRED = Session(0, 0, bytes(16))


class Handshakes(Case):
    def test_the_response_has_the_read_only_byte_if_the_request_has(self) -> None:
        for byte, expected in [(b"", b""), (b"\0", b"\0"), (b"\1", b"\0")]:
            connection = self.connection()
            self.assertEqual(connection.handshake(read_only=byte), expected)
            connection.do(exists(self.root), CLOSE_SESSION)

    def test_the_timeout_is_between_4_and_40_seconds(self) -> None:
        for asked, granted in [(1, 4_000), (12_345, 12_345), (600_000, 40_000)]:
            connection = self.connection()
            connection.handshake(Session(asked))
            self.assertEqual(connection.session.timeout_ms, granted)

    def test_a_resumed_session_closes_its_older_connection(self) -> None:
        resumed = self.connection()
        resumed.handshake(self.zk.session)
        self.assertEqual(resumed.session, self.zk.session)
        self.assertTrue(self.zk.is_closed())

    def test_a_session_moves_with_its_nodes_and_refuses_writes_of_its_older_connection(self) -> None:
        self.zk.do(create(self.a, b"old", EPHEMERAL))
        moved = self.connection(self.master)
        moved.handshake(self.zk.session)
        self.assertEqual(moved.session, self.zk.session)
        with contextlib.suppress(ConnectionError):
            self.assertEqual(self.zk.error(set_data(self.a, b"late")), Error.SESSION_MOVED)
        data, stat = moved.do(sync("/"), get_data(self.a))
        self.assertEqual((data, stat.ephemeralOwner), (b"old", moved.session.id))

    def test_a_wrong_password_looks_like_an_expired_session(self) -> None:
        wrong = self.zk.session._replace(password=bytes(byte ^ 1 for byte in self.zk.session.password))
        connection = self.connection(self.master)
        connection.handshake(wrong)
        self.assertEqual(connection.session, EXPIRED)
        self.assertTrue(connection.is_closed())
        self.zk.do(set_data(self.root))

    def test_a_closed_session_has_no_nodes_and_cannot_be_resumed(self) -> None:
        self.zk.do(create(self.a, flags=EPHEMERAL), CLOSE_SESSION)
        self.assertTrue(self.zk.is_closed())
        connection = self.connection()
        connection.handshake(self.zk.session)
        self.assertEqual(connection.session, EXPIRED)
        self.assertEqual(self.session().error(exists(self.a)), Error.NO_NODE)

    def test_a_client_that_has_seen_a_newer_state_gets_no_response(self) -> None:
        zxid = self.zk.call(exists(self.root)).zxid
        self.connection().handshake(zxid=zxid)
        self.assertRaises(ConnectionError, self.connection().handshake, zxid=zxid + 2**40)


class Requests(Case):
    def test_pipelined_requests_are_executed_and_answered_in_order(self) -> None:
        requests = []
        for version in range(100):
            requests += [set_data(self.root, b"%d" % version, version), get_data(self.root)]
            requests += [create(self.root), create(self.a, flags=SEQUENTIAL)]
        replies = self.zk.pipeline(requests)
        self.assertEqual([reply.error for reply in replies], [0, 0, Error.NODE_EXISTS, 0] * 100)
        self.assertEqual([reply.body[0] for reply in replies[1::4]], [b"%d" % number for number in range(100)])
        self.assertEqual([reply.body for reply in replies[3::4]], [f"{self.a}{number:010}" for number in range(100)])
        zxids = [reply.zxid for reply in replies]
        self.assertEqual(zxids, sorted(zxids))

    def test_each_pipelined_write_has_its_own_zxid(self) -> None:
        zxids = [reply.body.mzxid for reply in self.zk.pipeline([set_data(self.root)] * 50)]
        self.assertEqual(zxids, sorted(set(zxids)))

    def test_a_ping_is_answered(self) -> None:
        self.zk.do(PING)

    def test_an_unknown_operation_closes_the_connection(self) -> None:
        self.assertEqual(self.zk.error(Request(999)), Error.UNIMPLEMENTED)
        self.assertTrue(self.zk.is_closed())

    def test_a_frame_above_the_limit_closes_the_connection(self) -> None:
        self.zk.socket.sendall(int32(1_048_576))
        self.assertTrue(self.zk.is_closed())


class Words(Case):
    def test_short_words(self) -> None:
        self.assertEqual((self.follower.ask("ruok"), self.follower.ask("isro")), ("imok", "rw"))

    def test_srvr_and_stat_have_the_lines_that_tools_parse(self) -> None:
        lines = [r"Zookeeper version: 3\.\d+\.\d+-.*", r"Latency min/avg/max: \d+/[\d.]+/\d+", "Zxid: 0x[0-9a-f]+"]
        lines += [rf"{name}: \d+" for name in ("Received", "Sent", "Connections", "Outstanding", "Node count")]
        lines += ["Mode: (leader|follower)"]
        self.assert_lines("srvr", *lines)
        port = self.zk.socket.getsockname()[1]
        self.assert_lines("stat", *lines, "Clients:", rf" /127\.0\.0\.1:{port}\[\d\]\(queued=\d+,recved=\d+,sent=\d+\)")

    def test_mntr_has_the_values_that_agents_read(self) -> None:
        names = ["avg_latency", "max_latency", "packets_received", "packets_sent", "num_alive_connections"]
        names += ["outstanding_requests", "znode_count", "watch_count", "ephemerals_count", "approximate_data_size"]
        names += ["open_file_descriptor_count"]
        self.assert_lines("mntr", "zk_version\t3.*", *(rf"zk_{name}\t[\d.]+" for name in names))
        leader = ["zk_server_state\tleader", "zk_synced_followers\t2"]
        wait_until(lambda: set(leader) <= set(self.cluster.master().ask("mntr").splitlines()), "the leader's values")

    def test_words_for_administrators(self) -> None:
        self.zk.do(get_data(self.root, watch=True))
        self.assert_lines("conf", f"clientPort={self.follower.port}", "minSessionTimeout=4000")
        self.assert_lines("cons", rf" /127\.0\.0\.1:\d+.*sid={self.zk.session.id:#x}\b.*")
        self.assert_lines("wchs", r"\d+ connections watching \d+ paths", r"Total watches:[1-9]\d*")

    def test_kazoo_reads_the_version(self) -> None:
        self.assertGreaterEqual(self.kazoo().server_version(), (3, 8))

    def assert_lines(self, word: str, *patterns: str) -> None:
        text = self.follower.ask(word)
        for pattern in patterns:
            self.assertRegex(text, re.compile(f"^{pattern}$", re.MULTILINE))
