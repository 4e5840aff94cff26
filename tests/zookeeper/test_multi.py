"""Transactions, and several reads in one request."""

from case import Case
from kazoo.exceptions import BadVersionError, RolledBackError, RuntimeInconsistency
from wire import (
    EPHEMERAL,
    SEQUENTIAL,
    Error,
    check,
    create,
    create_container,
    create_ttl,
    delete,
    exists,
    get_children,
    get_data,
    multi,
    set_data,
)


class Multi(Case):
    def test_each_part_sees_the_earlier_ones(self) -> None:
        child = f"{self.a}/x"
        writes = [create(self.a), set_data(self.a, b"1", 0), create(child), set_data(self.a, b"22", 1)]
        parts = self.zk.do(multi(*writes, check(self.a, 2), delete(child, 0)))
        self.assertEqual([kind for kind, _ in parts], [1, 5, 1, 5, 13, 2])
        data, stat = self.zk.do(get_data(self.a))
        self.assertEqual((data, stat.version, stat.cversion, stat.numChildren), (b"22", 2, 2, 0))
        self.assertEqual({stat.mzxid, stat.pzxid}, {stat.czxid})
        self.assertEqual(parts[1][1], stat._replace(version=1, cversion=0, dataLength=1))
        self.assertEqual(parts[3][1], stat._replace(cversion=1, numChildren=1))

    def test_a_node_can_be_deleted_and_created_again(self) -> None:
        old = self.zk.do(create(self.a, flags=EPHEMERAL), set_data(self.a))
        data, new = self.zk.do(multi(delete(self.a, 1), create(self.a, b"new")), get_data(self.a))
        self.assertEqual((data, new.version, new.ephemeralOwner), (b"new", 0, 0))
        self.assertGreater(new.czxid, old.mzxid)

    def test_sequence_numbers_advance_within_a_transaction(self) -> None:
        parts = self.zk.do(multi(create(self.a, flags=SEQUENTIAL), create(self.b), create(self.a, flags=SEQUENTIAL)))
        self.assertEqual(parts, [(1, f"{self.a}0000000000"), (1, self.b), (1, f"{self.a}0000000002")])

    def test_containers_and_ttl_nodes_answer_as_create2(self) -> None:
        parts = self.zk.do(multi(create_container(self.a), create_ttl(self.b, 600_000)))
        self.assertEqual(parts, [(15, (path, self.zk.do(exists(path)))) for path in (self.a, self.b)])

    def test_an_empty_transaction_succeeds(self) -> None:
        self.assertEqual(self.zk.do(multi()), [])

    def test_a_failure_names_its_part_and_changes_nothing(self) -> None:
        before = self.zk.do(get_children(self.root, watch=True, kind=12))
        for part, error in [
            (check(self.a, 1), Error.BAD_VERSION),
            (check(self.b, -1), Error.NO_NODE),
            (create(self.a), Error.NODE_EXISTS),
            (create(f"{self.a}/x"), Error.EPHEMERAL_PARENT),
            (create(f"{self.root}/."), Error.BAD_ARGUMENTS),
            (create(self.b, acl=[]), Error.INVALID_ACL),
            (delete(self.root), Error.NOT_EMPTY),
        ]:
            with self.subTest(error):
                parts = self.zk.do(multi(create(self.a, flags=EPHEMERAL), part, delete(self.c)))
                self.assertEqual(parts, [(-1, Error.OK), (-1, error), (-1, Error.OTHER_PART_FAILED)])
        self.assertEqual(self.zk.do(get_children(self.root, kind=12)), before)
        self.assertEqual(self.zk.take_events(), [])

    def test_the_first_failure_wins_over_a_later_invalid_part(self) -> None:
        parts = self.zk.do(multi(delete(self.a), create(f"{self.root}/.")))
        self.assertEqual(parts, [(-1, Error.NO_NODE), (-1, Error.OTHER_PART_FAILED)])

    def test_kazoo_understands_a_failure(self) -> None:
        transaction = self.kazoo().transaction()
        transaction.create(self.a)
        transaction.check(self.root, 7)
        transaction.delete(self.a)
        self.assertEqual(
            list(map(type, transaction.commit())), [RolledBackError, BadVersionError, RuntimeInconsistency]
        )

    def test_each_read_of_multi_read_has_its_own_result(self) -> None:
        _, stat = self.zk.do(create(self.a, b"1", kind=15))
        parts = self.zk.do(multi(get_data(self.a), get_data(self.b), get_children(self.root), kind=22))
        self.assertEqual(parts, [(4, (b"1", stat)), (-1, Error.NO_NODE), (8, ["a"])])

    def test_reads_and_writes_cannot_be_mixed(self) -> None:
        self.assertEqual(self.zk.error(multi(get_data(self.root))), Error.MARSHALLING)
        self.assertEqual(self.zk.error(multi(create(self.a), kind=22)), Error.MARSHALLING)
