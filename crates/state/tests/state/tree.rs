//! Examples of the rules of the tree. `random_tree` compares it with a simple second implementation.

use std::assert_matches;

use super::*;
use tenure_state::types::UnixTime;

#[test]
fn k1_a_sequential_name_counts_all_children_that_were_ever_created() {
    let mut world = World::new();
    world.change([create("q", Life::Lasting), create("q/x", Life::Lasting)]);
    written(world.client(put("q/folder/deep", "", Expect::Any)));
    written(world.client(put("q/folder/deeper", "", Expect::Any)));
    world.change([remove("q/x")]);
    let step =
        TreeStep::Create { key: "q/n-".into(), value: None, access: OPEN, life: Life::Lasting, is_numbered: true };
    let TreeResult::Done(steps) = world.change([step]) else { panic!("the parent exists") };
    assert_matches!(&steps[0], Stepped::Created(key, _) if key == "q/n-0000000002", "{steps:?}");
    let stat = world.stat("q").unwrap();
    assert_eq!((stat.children, stat.children_created, stat.version), (2, 3, 0));
}

#[test]
fn k2_a_transaction_is_whole_under_one_revision_or_nothing() {
    let mut world = World::new();
    let refused = world.change([create("a", Life::Lasting), create("a/b", Life::Lasting), remove("a")]);
    assert_eq!(refused, TreeResult::Refused { step: 2, why: TreeFault::NotEmpty });
    assert_eq!((world.stat("a"), world.plain_changes()), (None, Vec::new()));
    let revision = world.state.revision().next();
    world.change([create("a", Life::Lasting), create("a/b", Life::Lasting), remove("a/b")]);
    let stat = world.stat("a").unwrap();
    assert_eq!((stat.created, stat.children_modified, world.state.revision()), (revision, revision, revision));
    assert_eq!(world.plain_changes(), [("a".to_owned(), true)], "a key that came and went is no change");
}

#[test]
fn a_refused_plain_transaction_leaves_the_paths_above_its_keys_as_they_were() {
    let mut world = World::new();
    world.change([create("box", Life::Container), create("box/x", Life::Lasting), create("q", Life::Lasting)]);
    let before = world.state.parts().keys.clone();
    let then = vec![
        KeyOperation::Delete(Delete { key: "box/x".into(), expect: Expect::Any }),
        KeyOperation::Put(Put::new("q/folder/deep", "")),
        KeyOperation::Put(Put { ttl: Some(Duration::from_secs(1)), ..Put::new("q/y", "") }),
        KeyOperation::Put(Put::new("top", "")),
        KeyOperation::Put(Put { expect: Expect::Absent, ..Put::new("q", "") }),
    ];
    let answer = world.client(Operation::Transact(Transaction { then, ..Transaction::default() }));
    assert_matches!(answer, Answer::Refused(Refused::Conflict { .. }));
    assert_eq!((world.plain_changes(), world.state.parts().keys), (Vec::new(), &before));
}

#[test]
fn k3_containers_and_idle_keys_expire_only_without_children() {
    let mut world = World::new();
    let idle = Life::Idle(Duration::from_secs(1));
    world.change([create("box", Life::Container), create("idle", idle), create("unused", Life::Container)]);
    world.change([create("box/x", Life::Lasting), create("idle/x", Life::Lasting)]);
    let left_after = |world: &mut World, span| {
        world.advance(span);
        world.expire();
        ["box", "idle", "unused"].map(|key| world.stat(key).is_some())
    };
    assert_eq!(left_after(&mut world, CONTAINER_GRACE * 2), [true, true, true]);
    world.change([remove("box/x"), remove("idle/x")]);
    assert_eq!(left_after(&mut world, CONTAINER_GRACE / 2), [true, false, true]);
    assert_eq!(left_after(&mut world, CONTAINER_GRACE / 2), [false, false, true]);
}

#[test]
fn k4_only_the_newest_connection_of_a_session_changes_anything() {
    let mut world = World::new();
    let Answer::Connected(old) = world.client(connect(None, 1)) else { panic!("no session") };
    let ended = Answer::Refused(Refused::NoSession(old.session));
    assert_eq!(world.client(connect(Some(old.session), 2)), ended, "the password is wrong");
    let Answer::Connected(new) = world.client(connect(Some(old.session), 1)) else { panic!("not resumed") };
    let write = |from| batch(Caller::ANYONE, Some(from), vec![vec![create("mine", Life::Session(old.session))]]);
    assert_eq!(world.client(write(old)), ended);
    assert_eq!(world.client(Operation::Tree(TreeOperation::Close(old))), ended);
    world.client(write(new));
    assert!(world.stat("mine").is_some());
    written(world.client(Operation::Tree(TreeOperation::Close(new))));
    assert_eq!((world.stat("mine"), world.client(connect(Some(old.session), 1))), (None, ended));
}

#[test]
fn k5_plain_reads_writes_and_watches_obey_access_lists() {
    let mut world = World::new();
    world.change([create("a", Life::Lasting), create("a/b", Life::Lasting)]);
    let private = AccessList(vec![AccessRule { principal: ada(), permissions: Permissions::ALL }]);
    world.change([TreeStep::SetAccess { key: "a".into(), access: private, version: None }]);
    assert_eq!(world.plain_changes(), [("a".to_owned(), false)]);
    for operation in [put("a", "", Expect::Any), put("a/new/deep", "", Expect::Any), delete("a/b", Expect::Any)] {
        assert_matches!(world.client(operation), Answer::Refused(Refused::Invalid(_)));
    }
    assert_matches!(world.state.query(&Query::Get("a".into())), Answer::Refused(Refused::Invalid(_)));
    world.change([TreeStep::Set { key: "a".into(), value: Some("secret".into()), version: None }]);
    assert_eq!(world.plain_changes(), []);
    written(world.client(put("a/b", "children do not inherit the list", Expect::Any)));
}

#[test]
fn k5_a_plain_write_cannot_remove_a_key_in_a_roundabout_way() {
    let mut world = World::new();
    let guard = |key: &str| {
        let permissions = Permissions::READ | Permissions::CREATE;
        let access = AccessList(vec![AccessRule { principal: Principal::Anyone, permissions }]);
        TreeStep::SetAccess { key: key.into(), access, version: None }
    };
    world.change([create("a", Life::Lasting), create("a/b", Life::Lasting), guard("a")]);
    let short = Put { ttl: Some(Duration::from_secs(1)), ..Put::new("a/b", "") };
    for operation in [delete("a", Expect::Any), Operation::Put(short)] {
        assert_matches!(
            world.client(operation), Answer::Refused(Refused::Invalid(why)) if why.contains("list of \"a\"")
        );
    }
}

#[test]
fn k5_the_access_list_of_the_root_does_not_stop_the_checkpoints_of_tasks() {
    let mut world = World::new();
    let private = AccessList(vec![AccessRule { principal: ada(), permissions: Permissions::ALL }]);
    world.change([TreeStep::SetAccess { key: String::new(), access: private, version: None }]);
    assert_matches!(world.client(put("tenured", "", Expect::Any)), Answer::Refused(_));
    written(world.client(put("tenure.checkpoints/t1", "", Expect::Any)));
    written(world.client(put("tenure/output/t1", "", Expect::Any)));
}

#[test]
fn k1_a_folder_continues_after_the_numbers_of_its_children() {
    let mut world = World::new();
    world.change([
        create("q", Life::Lasting),
        create("q/n-0000000001", Life::Lasting),
        create("q/1700000000", Life::Lasting),
    ]);
    world.change([create("q/n-0000000007", Life::Lasting)]);
    written(world.client(delete("q", Expect::Any)));
    assert_eq!(world.state.tree().stat("q").map(|stat| stat.children_created), Some(8));
}

#[test]
fn pages_have_each_child_once_wherever_they_end() {
    // A directory is listed where its keys are: `n-x` comes before the directory `n`, and after the key `n`.
    for padding in 0..4 {
        let (mut world, mut names) = (World::new(), Vec::new());
        world.change([create("a", Life::Lasting)]);
        for number in 0..200 + padding {
            let name = format!("{number:0400}");
            let keys = [Some(format!("{name}/x")), (number >= padding).then(|| format!("{name}-x"))];
            let keys = keys.into_iter().chain([(number % 2 == 0).then(|| name.clone()), Some(format!("{name}.x/x"))]);
            let keys: Vec<String> = keys.flatten().chain([format!("{name}y")]).collect();
            names.extend(keys.iter().map(|key| key.trim_end_matches("/x").to_owned()));
            let then = keys.iter().map(|key| KeyOperation::Put(Put::new(format!("a/{key}"), ""))).collect();
            let operation = Operation::Transact(Transaction { then, ..Transaction::default() });
            let seq = Seq(number + 2);
            let command = Command::Client { session: world.client, seq, first_incomplete: seq, operation };
            world.state.apply(world.now, &command, &mut Vec::new());
        }
        let (mut listed, mut pages, mut next) = (Vec::new(), 0, Some(String::new()));
        while let Some(after) = next {
            let read = Query::Path(ReadPath { key: "a".into(), caller: Caller::ANYONE, after });
            let Answer::Path(view) = world.state.query(&read) else { panic!("the path exists") };
            listed.extend(view.children);
            (pages, next) = (pages + 1, view.next);
        }
        listed.sort();
        names.sort();
        names.dedup();
        assert!(pages == 2 && listed == names, "{pages} pages have {} of {} names", listed.len(), names.len());
    }
}

#[test]
fn a_state_without_a_tree_has_no_trace_of_it() {
    // The test of release 0.1.0 in `image` has the numbers for the digest and the image of such a state.
    let mut world = World::new();
    written(world.client(put("a/b", "1", Expect::Any)));
    assert!(!world.changes.iter().any(|change| matches!(change, ClusterChange::Tree(_))));
    assert_eq!(world.stat("a").map(|stat| stat.children), Some(1));
    assert_matches!(world.client(connect(Some(SessionId(77)), 1)), Answer::Refused(_));
    let items: Vec<_> = world.state.parts().keys.clone().into_items().collect();
    assert_matches!(items[..], [tenure_state::inspection::Item::Key(..)]);
    assert_eq!(world.state.parts().passwords.digest(), 0);
}

impl World {
    /// Executes one transaction that passes every access list.
    fn change(&mut self, steps: impl Into<Vec<TreeStep>>) -> TreeResult {
        match self.client(batch(Caller::ADMIN, None, vec![steps.into()])) {
            Answer::TreeChanged(mut done) => done.results.remove(0),
            other => panic!("not executed: {other:?}"),
        }
    }

    fn stat(&self, key: &str) -> Option<Stat> {
        self.state.tree().stat(key)
    }

    /// Returns the keys that plain watches learn of from the last command, each with true if it was set.
    fn plain_changes(&self) -> Vec<(String, bool)> {
        let plain = self.changes.iter().filter_map(|change| match change {
            ClusterChange::Key(change) => Some((change.key.to_string(), matches!(change.what, KeyEvent::Put(_)))),
            _ => None,
        });
        plain.collect()
    }
}

/// Returns the request for a session with a time to live of 20 seconds.
pub(super) fn connect(resumes: Option<SessionId>, password: u8) -> Operation {
    let (password, ttl) = (TokenHash([password; 32]), Duration::from_secs(20));
    Operation::Tree(TreeOperation::Connect(Connect { resumes, password, ttl, label: "tree".into(), date: DATE }))
}

pub(super) fn batch(caller: Caller, connection: Option<Connection>, transactions: Vec<Vec<TreeStep>>) -> Operation {
    Operation::Tree(TreeOperation::Change(TreeBatch { caller, connection, date: DATE, transactions }))
}

pub(super) fn ada() -> Principal {
    Principal::Digest("ada:x".into())
}

fn create(key: &str, life: Life) -> TreeStep {
    TreeStep::Create { key: key.into(), value: None, access: OPEN, life, is_numbered: false }
}

fn remove(key: &str) -> TreeStep {
    TreeStep::Delete { key: key.into(), version: None }
}

const OPEN: AccessList = AccessList::OPEN;
const DATE: UnixTime = UnixTime(1_700_000_000_000);
