"""Watches of every kind, the order of their events, and their return after a reconnect."""

from case import Case
from cluster import wait_until
from wire import (
    CHANGED,
    CHILDREN,
    CLOSE_SESSION,
    CREATED,
    DELETED,
    EPHEMERAL,
    OPEN,
    Error,
    add_watch,
    check_watches,
    create,
    delete,
    exists,
    get_children,
    get_data,
    multi,
    remove_watches,
    set_acl,
    set_data,
    set_watches,
)

CHILD_TABLE, DATA_TABLE, ANY_TABLE = 1, 2, 3


class OneShot(Case):
    def test_a_watch_fires_once(self) -> None:
        self.zk.do(get_data(self.root, True), exists(self.root, True), get_children(self.root, True))
        self.session(self.master).do(set_data(self.root), set_data(self.root), create(self.a), create(self.b))
        self.assertEqual(self.zk.take_events(), [(CHANGED, self.root), (CHILDREN, self.root)])

    def test_only_exists_watches_a_missing_node(self) -> None:
        self.zk.pipeline([exists(self.a, True), get_data(self.b, True), get_children(self.c, True)])
        self.zk.do(create(self.a), create(self.b), create(self.c), create(f"{self.c}/x"))
        self.assertEqual(self.zk.take_events(), [(CREATED, self.a)])

    def test_other_changes_do_not_fire(self) -> None:
        self.zk.do(create(self.a), get_children(self.root, True), get_data(self.a, True), create(f"{self.a}/x"))
        self.zk.do(set_acl(self.a, OPEN), set_data(self.root), set_data(f"{self.a}/x"))
        self.assertEqual(self.zk.take_events(), [])
        self.zk.do(set_data(self.a))
        self.assertEqual(self.zk.take_events(), [(CHANGED, self.a)])

    def test_a_deletion_fires_once_for_both_tables_and_then_for_the_parent(self) -> None:
        owner = self.session(self.master)
        owner.do(create(self.a, flags=EPHEMERAL), create(self.b, flags=EPHEMERAL))
        self.zk.take_events()
        self.zk.do(get_data(self.a, True), get_children(self.a, True), get_children(self.root, True))
        self.zk.do(get_children(self.b, True))
        owner.do(delete(self.a), CLOSE_SESSION)
        self.assertEqual(self.zk.take_events(), [(DELETED, self.a), (CHILDREN, self.root), (DELETED, self.b)])

    def test_a_node_that_exists_only_within_a_transaction_fires(self) -> None:
        self.zk.pipeline([exists(self.a, True), get_children(self.root, True)])
        self.zk.do(multi(create(self.a), delete(self.a)))
        self.assertEqual(self.zk.events, [(CREATED, self.a), (CHILDREN, self.root)])

    def test_an_event_precedes_the_reply_to_the_own_write(self) -> None:
        for count in range(1, 21):
            self.zk.do(get_data(self.root, True), set_data(self.root))
            self.assertEqual(self.zk.events, [(CHANGED, self.root)] * count)

    def test_an_event_precedes_the_first_read_that_shows_its_change(self) -> None:
        writer = self.session(self.other_follower)
        for version in range(1, 21):
            self.zk.do(exists(self.root, True))
            writer.do(set_data(self.root))
            wait_until(lambda version=version: self.zk.do(exists(self.root)).version == version, "the write")
            self.assertEqual(self.zk.events, [(CHANGED, self.root)] * version)


class Persistent(Case):
    def changes(self) -> list[tuple[int, str]]:
        """Create, change and delete `a` and its child, and return the events."""
        child = f"{self.a}/x"
        self.zk.do(create(self.a), set_data(self.a), create(child), set_data(child), delete(child), delete(self.a))
        self.zk.do(create(f"{self.a}-sibling"))
        return self.zk.take_events()

    def test_a_persistent_watch_reports_both_tables(self) -> None:
        self.assertEqual(self.zk.do(add_watch(self.a)), 0)
        self.assertEqual(self.changes(), [(event, self.a) for event in (CREATED, CHANGED, CHILDREN, CHILDREN, DELETED)])

    def test_a_recursive_watch_reports_the_changed_path(self) -> None:
        self.zk.do(add_watch(self.a, recursive=True))
        child = [(event, f"{self.a}/x") for event in (CREATED, CHANGED, DELETED)]
        self.assertEqual(self.changes(), [(CREATED, self.a), (CHANGED, self.a), *child, (DELETED, self.a)])

    def test_each_part_of_a_transaction_is_reported_in_order(self) -> None:
        self.zk.do(add_watch(self.root, recursive=True))
        self.zk.do(multi(create(self.b), create(self.a), set_data(self.b), delete(self.b)))
        self.assertEqual(self.zk.events, [(CREATED, self.b), (CREATED, self.a), (CHANGED, self.b), (DELETED, self.b)])


class Removal(Case):
    def test_watches_are_checked_and_removed_by_table(self) -> None:
        self.zk.do(get_data(self.root, True))
        self.assert_errors(
            self.zk,
            (check_watches(self.root, CHILD_TABLE), Error.NO_WATCHER),
            (remove_watches(self.root, CHILD_TABLE), Error.NO_WATCHER),
            (check_watches(self.root, DATA_TABLE), Error.OK),
            (get_children(self.root, True), Error.OK),
            (remove_watches(self.root, DATA_TABLE), Error.OK),
            (check_watches(self.root, DATA_TABLE), Error.NO_WATCHER),
            (check_watches(self.root, ANY_TABLE), Error.OK),
        )
        self.zk.do(set_data(self.root), create(self.a))
        self.assertEqual(self.zk.take_events(), [(CHILDREN, self.root)])

    def test_persistent_watches_are_removed_with_any_table(self) -> None:
        self.zk.do(add_watch(self.a), add_watch(self.b, recursive=True))
        self.zk.do(remove_watches(self.a, ANY_TABLE), remove_watches(self.b, ANY_TABLE), create(self.a), create(self.b))
        self.assertEqual(self.zk.take_events(), [])
        self.assertEqual(self.zk.error(remove_watches(self.a, ANY_TABLE)), Error.NO_WATCHER)


class Reconnect(Case):
    def test_watches_end_with_their_connection(self) -> None:
        self.zk.do(get_data(self.root, True), add_watch(self.a))
        resumed = self.connection()
        resumed.handshake(self.zk.session)
        resumed.do(set_data(self.root), create(self.a))
        self.assertEqual(resumed.take_events(), [])

    def test_set_watches_reports_missed_changes_and_sets_the_other_watches(self) -> None:
        same, gone, childless, born, unborn = (f"{self.root}/{name}" for name in "vwxyz")
        self.zk.do(*map(create, (self.a, gone, childless)))
        zxid = self.zk.do(create(same, kind=15))[1].czxid
        self.zk.do(set_data(self.a), delete(gone), delete(childless), create(born))
        self.zk.do(set_watches(zxid, [self.a, gone, same], [born, unborn], [self.root, childless, same]))
        missed = [(CHANGED, self.a), (DELETED, gone), (CREATED, born), (CHILDREN, self.root), (DELETED, childless)]
        self.assertEqual(self.zk.take_events(), missed)
        self.zk.do(set_data(self.a), set_data(born), set_data(same), create(unborn), create(f"{same}/x"))
        self.assertEqual(self.zk.take_events(), [(CHANGED, same), (CREATED, unborn), (CHILDREN, same)])

    def test_set_watches2_sets_persistent_watches_without_missed_changes(self) -> None:
        zxid = self.zk.do(exists(self.root)).czxid
        self.zk.do(create(self.a), create(self.b), set_watches(zxid, [], [], [], [self.a], [self.b]))
        self.assertEqual(self.zk.take_events(), [])
        self.zk.do(set_data(self.a), create(f"{self.a}/x"), create(f"{self.b}/x"))
        self.assertEqual(self.zk.take_events(), [(CHANGED, self.a), (CHILDREN, self.a), (CREATED, f"{self.b}/x")])
