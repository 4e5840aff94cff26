"""Nodes of every kind, their `Stat`, and the errors of single requests."""

import time

from case import Case
from cluster import wait_until
from kazoo.protocol.states import ZnodeStat
from wire import (
    CLOSE_SESSION,
    EPHEMERAL,
    OPEN,
    SEQUENTIAL,
    TTL,
    Error,
    count_descendants,
    create,
    create_container,
    create_ttl,
    delete,
    exists,
    get_acl,
    get_children,
    get_data,
    get_ephemerals,
    multi,
    set_acl,
    set_data,
    sync,
)


class Stats(Case):
    def test_a_new_node_has_one_zxid_and_one_time(self) -> None:
        reply = self.zk.call(create(self.a, b"abc", kind=15))
        path, stat = reply.body
        zxid, now = stat.czxid, stat.ctime
        self.assertEqual((path, stat), (self.a, ZnodeStat(zxid, zxid, now, now, 0, 0, 0, 0, 3, 0, zxid)))
        self.assertTrue(self.zk.do(exists(self.root)).czxid < zxid <= reply.zxid)
        self.assertAlmostEqual(now / 1000, time.time(), delta=120)
        self.assertEqual(self.zk.do(exists(self.a)), stat)
        self.assertEqual(self.zk.do(get_data(self.a)), (b"abc", stat))
        self.assertEqual(self.zk.do(get_children(self.a, kind=12)), ([], stat))
        self.assertEqual(self.zk.do(get_acl(self.a)), (OPEN, stat))
        self.assertEqual(self.session(self.master).do(exists(self.a)), stat)

    def test_equal_data_is_a_change_of_the_node_but_not_of_its_parent(self) -> None:
        _, old = self.zk.do(create(self.a, b"abc", EPHEMERAL, kind=15))
        parent = self.zk.do(exists(self.root))
        new = self.zk.do(set_data(self.a, b"abc", 0))
        self.assertEqual(new, old._replace(version=1, mzxid=new.mzxid, mtime=new.mtime))
        self.assertEqual(new.ephemeralOwner, self.zk.session.id)
        self.assertGreater(new.mzxid, old.mzxid)
        self.assertEqual(self.zk.do(exists(self.root)), parent)

    def test_a_later_write_has_a_later_time(self) -> None:
        wait_until(lambda: (stat := self.zk.do(set_data(self.root))).mtime > stat.ctime, "a later mtime")

    def test_a_new_access_list_changes_only_aversion(self) -> None:
        old = self.zk.do(exists(self.root))
        self.assertEqual(self.zk.do(set_acl(self.root, OPEN, 0)), old._replace(aversion=1))

    def test_children_change_cversion_and_pzxid(self) -> None:
        old, owner = self.zk.do(exists(self.root)), self.session()
        _, child = owner.do(create(self.a), create(self.b, flags=EPHEMERAL, kind=15))
        created = self.zk.do(create(f"{self.a}/grandchild"), exists(self.root))
        self.assertEqual(created, old._replace(cversion=2, numChildren=2, pzxid=child.czxid))
        deleted = self.zk.do(delete(f"{self.a}/grandchild"), delete(self.a), exists(self.root))
        self.assertEqual(deleted, old._replace(cversion=3, numChildren=1, pzxid=deleted.pzxid))
        owner.do(CLOSE_SESSION)
        ended = self.zk.do(sync("/"), exists(self.root))
        self.assertEqual(ended, old._replace(cversion=4, pzxid=ended.pzxid))
        self.assertTrue(created.pzxid < deleted.pzxid < ended.pzxid)

    def test_a_node_that_is_created_again_starts_again(self) -> None:
        child = f"{self.a}/child"
        self.zk.do(create(self.a), set_data(self.a), set_acl(self.a, OPEN), create(child), delete(child))
        _, stat = self.zk.do(delete(self.a), create(self.a, kind=15))
        self.assertEqual((stat.version, stat.cversion, stat.aversion, stat.pzxid), (0, 0, 0, stat.czxid))
        self.assertEqual(self.zk.do(create(child, flags=SEQUENTIAL)), f"{child}0000000000")


class Nodes(Case):
    def test_sequence_numbers_count_the_children_ever_created(self) -> None:
        self.assertEqual(self.zk.do(create(self.a, flags=SEQUENTIAL)), f"{self.a}0000000000")
        self.zk.do(create(self.b), delete(self.b))
        self.assertEqual(self.zk.error(create(f"{self.a}0000000000")), Error.NODE_EXISTS)
        self.assertEqual(self.zk.do(create(self.c, flags=SEQUENTIAL | EPHEMERAL)), f"{self.c}0000000002")
        self.assertEqual(self.zk.do(create(f"{self.root}/", flags=SEQUENTIAL)), f"{self.root}/0000000003")
        self.assertEqual(self.zk.do(create_ttl(self.a, 600_000, TTL + 1))[0], f"{self.a}0000000004")

    def test_null_data_differs_from_empty_data(self) -> None:
        data, stat = self.zk.do(create(self.a, None), get_data(self.a))
        self.assertEqual((data, stat.dataLength), (None, 0))
        for value in (b"", None, bytes(range(256)), bytes(1_000_000)):
            self.assertEqual(self.zk.do(set_data(self.a, value), get_data(self.a))[0], value)

    def test_listings_have_only_direct_children(self) -> None:
        names = ["a", "a b", "a-", "a.b", "a0", "é"]
        self.zk.do(*(create(f"{self.root}/{name}") for name in names), create(f"{self.a}/x"), create(f"{self.root}-x"))
        self.assertEqual(self.zk.do(get_children(self.root)), names)
        self.assertEqual(self.zk.do(count_descendants(self.root)), len(names) + 1)

    def test_get_ephemerals_lists_own_nodes_by_prefix(self) -> None:
        self.session().do(create(f"{self.a}-foreign", flags=EPHEMERAL))
        self.zk.do(create(self.a), *(create(path, flags=EPHEMERAL) for path in (f"{self.a}/x", f"{self.a}x", self.b)))
        self.assertEqual(self.zk.do(get_ephemerals(self.a)), [f"{self.a}/x", f"{self.a}x"])
        self.assertEqual(self.zk.do(get_ephemerals("/")), [f"{self.a}/x", f"{self.a}x", self.b])

    def test_containers_and_ttl_nodes_end_when_they_have_no_children(self) -> None:
        used, unused, full, ttl, parent = (
            f"{self.root}/{name}" for name in ("used", "unused", "full", "ttl", "parent")
        )
        for request in (*map(create_container, (used, unused, full)), create_ttl(ttl, 500)):
            self.assertEqual(self.zk.do(request)[1].ephemeralOwner, 0)
        self.zk.do(multi(create_ttl(parent, 500), create(f"{parent}/x")), create(f"{full}/x"))
        self.zk.do(create(f"{used}/x"), delete(f"{used}/x"))
        wait_until(lambda: not {"used", "ttl"} & set(self.zk.do(get_children(self.root))), "two nodes to end")
        self.assertEqual(self.zk.do(get_children(self.root)), ["full", "parent", "unused"])
        self.zk.do(delete(f"{parent}/x"))
        wait_until(lambda: self.zk.error(exists(parent)) == Error.NO_NODE, "the TTL node to end after its child")

    def test_the_system_nodes_exist(self) -> None:
        self.assertIn("zookeeper", self.zk.do(get_children("/")))
        self.assertEqual(self.zk.do(get_children("/zookeeper")), ["config", "quota"])
        config, stat = self.zk.do(get_data("/zookeeper/config", watch=True))
        self.assertRegex(config.decode(), r"\A(server\.\d+=[^:\s]+:\d+:\d+:participant(;\S+)?\n){3}version=[0-9a-f]+\Z")
        self.assertEqual(stat.dataLength, len(config))
        self.assert_errors(
            self.zk,
            *((create(path), Error.NODE_EXISTS) for path in ("/", "/zookeeper", "/zookeeper/config")),
            *((delete(path), Error.BAD_ARGUMENTS) for path in ("/", "/zookeeper", "/zookeeper/config")),
            (set_data("/zookeeper/config"), Error.NO_AUTH),
        )


class Errors(Case):
    def test_every_request_reports_a_missing_node(self) -> None:
        requests = [request(self.a) for request in (exists, get_data, get_children, get_acl, count_descendants)]
        requests += [create(f"{self.a}/x"), delete(self.a, 7), set_data(self.a, b"", 7), set_acl(self.a, OPEN, 7)]
        self.assert_errors(self.zk, *((request, Error.NO_NODE) for request in requests))
        self.assertEqual(self.zk.do(sync(self.a)), self.a)

    def test_versions_are_checked_before_children(self) -> None:
        self.zk.do(create(self.a, flags=EPHEMERAL))
        self.assert_errors(
            self.zk,
            (delete(self.root, 7), Error.BAD_VERSION),
            (delete(self.root, 0), Error.NOT_EMPTY),
            (set_data(self.a, b"", 7), Error.BAD_VERSION),
            (set_acl(self.a, OPEN, 7), Error.BAD_VERSION),
            (create(self.a), Error.NODE_EXISTS),
            (create(f"{self.a}/x"), Error.EPHEMERAL_PARENT),
            (delete(self.a, 0), Error.OK),
        )

    def test_invalid_paths_flags_and_ttls_are_refused(self) -> None:
        paths = ["", "a", *(f"{self.root}/{name}" for name in ("", ".", "..", "a\0", "a\x01", "\x7f", "\ue000"))]
        requests = [*map(create, paths), *map(set_data, paths), create(self.a, flags=7), create(self.a, flags=TTL)]
        requests += [create_ttl(self.a, 0), create_ttl(self.a, 2**40), create_ttl(self.a, 1000, flags=0)]
        self.assert_errors(self.zk, *((request, Error.BAD_ARGUMENTS) for request in requests))
        self.assertEqual(self.zk.do(get_children(self.root)), [])
