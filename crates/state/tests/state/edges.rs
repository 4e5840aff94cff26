//! Tests with sizes and numbers at and around the limits. After every command, the state must fit into a snapshot, and
//! the answers into messages.

use std::assert_matches;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;

use super::world::World;
use tenure_state::access::{Access, ClientRole};
use tenure_state::bounds::*;
use tenure_state::inspection::{Tag, fingerprint};
use tenure_state::types::{ClaimId, Fence, Incarnation, NodeId, Revision, SessionId, TaskId, UnixTime};
use tenure_state::version::{Build, Version};
use tenure_state::wire::{self, MAX_COMMAND, MAX_MESSAGE, MAX_VALUE};
use tenure_state::*;

#[test]
fn all_that_the_state_accepts_fits_into_a_snapshot() {
    let mut accepted = BTreeSet::new();
    for seed in 0..SEEDS {
        let (edges, mut world) = (Edges::new(seed), prepared());
        for step in 0..STEPS {
            let family = edges.below(FAMILIES);
            let answer = edges.perform(family, &mut world);
            if answer.as_ref().is_some_and(|answer| !matches!(answer, Answer::Refused(_))) {
                accepted.insert(family);
            }
            let answers = queries().map(|query| world.state.query(&query));
            let is_sound = answer.iter().chain(&answers).all(fits) && restored(&world.state) == world.state;
            assert!(is_sound, "seed {seed}, step {step}, family {family}");
        }
    }
    assert_eq!(accepted, (0..FAMILIES).collect(), "some commands were always refused");
}

#[test]
fn a_refusal_is_cut_only_if_release_0_3_0_cannot_save_it() {
    let mut world = prepared();
    let whole = |key: &str| Refused::Invalid(format!("cannot import {key:?}: {}", TreeFault::Invalid));
    let key = "\u{1}".repeat(400_000);
    assert!(world.client(import([key.clone()])) == Answer::Refused(whole(&key)), "replicas would differ");
    assert!(restored(&world.state) == world.state);

    let Answer::Refused(Refused::Invalid(cut)) = world.client(import([key.repeat(2)])) else { panic!("imported") };
    assert!(cut.len() <= tenure_state::text::MAX_REFUSAL && cut.ends_with(&TreeFault::Invalid.to_string()));
    assert!(restored(&world.state) == world.state);
}

#[test]
fn an_import_cannot_multiply_its_size_by_deep_paths() {
    let deep = |top: usize| format!("{top}{}", "/a".repeat(2_000));
    assert_eq!(check_operation(&import((0..100).map(|leaf| format!("{}/{leaf}", deep(0))))), Ok(()));
    let refused = check_operation(&import((0..100).map(deep))).unwrap_err();
    assert_matches!(refused, Refused::TooLarge { limit, .. } if bounds::unit_of(limit).contains("paths above"));
}

#[test]
fn the_limits_on_counts_refuse_nothing_that_fits() {
    let step = TreeStep::Check { key: String::new(), version: None };
    assert!(MAX_TREE_STEPS * step.size() > MAX_COMMAND, "earlier releases have accepted so many");
    let rule = AccessRule { principal: Principal::Anyone, permissions: Permissions::READ };
    assert!(AccessList(vec![rule; MAX_ACCESS_RULES + 1]).size() > MAX_ACCESS_BYTES);
}

#[test]
fn the_most_drained_workers_are_restored() {
    let mut pauses = Pauses::default();
    for node in 0..=MAX_NODES as u64 {
        pauses.execute(&PauseOperation::DrainWorker(NodeId(node)), |_| true).unwrap();
    }
    let mut restored = Pauses::default();
    assert!(pauses.view().workers.into_iter().all(|node| restored.restore_worker(node)));
}

/// Returns a state of the newest version with a worker, a join token, a task and a schedule.
fn prepared() -> World {
    let mut world = World::with_worker();
    world.client(Operation::CreateJoinToken(NewJoinToken { hash: TokenHash([3; 32]), ttl: TOKEN_TTL_MAX }));
    let task = TaskSpec::new("a", "");
    world.submit(task.clone());
    let (timing, limits) = (Timing::Every(Duration::from_secs(1)), TaskLimits::default());
    let schedule = Box::new(Schedule { timing, task, overlap: Overlap::Queue, missed: Missed::All, limits });
    world.client(Operation::Schedule(ScheduleOperation::Set { name: "a".into(), schedule, next: UnixTime(0) }));
    // A task can name only the limits that are set. These are the valid names that `Edges::limits` draws.
    for width in [1, MAX_KIND - 1, MAX_KIND] {
        for place in 0..MAX_TASK_LIMITS {
            let (name, limit) = (format!("{place:width$}"), Limit { at_once: Some(1_000), rate: None });
            assert_eq!(world.client(Operation::Limit(LimitOperation::Set { name, limit })), Answer::Ok);
        }
    }
    world
}

fn import(keys: impl IntoIterator<Item = String>) -> Operation {
    let key = |key| ImportedKey { key, value: None, access: AccessList::OPEN, stat: Stat::default() };
    let keys = keys.into_iter().map(key).collect();
    Operation::Tree(TreeOperation::Import(TreeImport { above: Revision(0), date: UnixTime(0), keys }))
}

fn restored(state: &State) -> State {
    let mut restore = ImageRestorer::default();
    for chunk in state.image() {
        assert!(chunk.len() <= MAX_MESSAGE - 64, "a chunk of {} bytes fits into no message", chunk.len());
        restore.take(&chunk).unwrap();
    }
    restore.finish().unwrap()
}

fn fits(answer: &Answer) -> bool {
    wire::encode(answer, MAX_MESSAGE - 64).is_ok()
}

/// Returns the queries with the largest answers.
fn queries() -> [Query; 9] {
    let limit = u32::MAX;
    [
        Query::FindTasks { filter: TaskFilter::default(), range: TaskRange::Before(Some(TaskId(u64::MAX))), limit },
        Query::Tasks { after: TaskId(0), limit },
        Query::Details((0..20).map(TaskId).collect(), TaskPart::Input),
        Query::List(List { limit, ..List::default() }),
        Query::Path(ReadPath { key: String::new(), caller: Caller::ANYONE, after: String::new() }),
        Query::Right { right: RightId::new(RightKind::Group, "a"), after: Fence(0) },
        Query::ScheduleDetails(ScheduleRange::page(None, limit)),
        Query::Tokens { with: None },
        Query::Nodes,
    ]
}

/// A source of commands whose sizes and numbers are mostly small, and otherwise at or around their limits.
struct Edges {
    seed: u64,
    draws: Cell<u64>,
}

impl Edges {
    fn new(seed: u64) -> Self {
        Self { seed, draws: Cell::new(0) }
    }

    /// Applies a command of this family. Returns `None` if there is none that a leader of any release would propose.
    fn perform(&self, family: usize, world: &mut World) -> Option<Answer> {
        let operation = match family {
            0 => return self.run_task(world),
            1 => return Some(world.master(self.node())),
            2 => {
                world.advance(self.pick(&[MIN_KEEP, Duration::from_secs(1), Duration::from_millis(1)]));
                world.apply(Command::Renew { sessions: vec![world.worker] });
                return Some(world.expire());
            }
            _ => self.operation(family, world.client)?,
        };
        if operation.size() + COMMAND_BYTES > MAX_COMMAND {
            return None;
        }
        // The size of an operation decides how many share an entry of the log.
        if check_operation(&operation).is_ok() {
            wire::encode(&operation, operation.size() + COMMAND_BYTES).expect("the size is an upper bound");
        }
        Some(world.client(operation))
    }

    /// Submits a task, and runs its attempts until one ends it.
    fn run_task(&self, world: &mut World) -> Option<Answer> {
        let spec = TaskSpec { backoff: Duration::ZERO, ..self.spec() };
        let Answer::Submitted(submitted) = world.client(Operation::Submit(vec![spec])) else { return None };
        let (task, mut answer) = (submitted[0].task, None);
        for number in 1..=self.pick(&[1, 2, MAX_HISTORY as u32]) {
            if world.assign_raw(task, number, world.worker) != Answer::Ok {
                break;
            }
            let Some(TaskState::Assigned { fence, .. }) = world.state.task_state(task) else { break };
            if self.below(8) == 0 {
                world.client(Operation::Undo { task, fence, by: Box::new(self.spec()) });
            }
            answer = Some(world.finish(task, fence, self.outcome()));
        }
        answer
    }

    fn operation(&self, family: usize, session: SessionId) -> Option<Operation> {
        let (task, date) = (TaskId(self.number(2)), UnixTime(self.number(1 << 41)));
        Some(match family {
            3 => Operation::Submit(self.list(MAX_BATCH, |_| TaskSpec::new("a", ""))),
            4 => Operation::SubmitPlanned { tasks: vec![self.spec()], plans: [(0, self.plan())].into() },
            5 => Operation::Cancel { task, reason: self.text(MAX_TEXT) },
            6 => Operation::Put(self.put(session)),
            7 => Operation::Transact(self.transaction(session)),
            8 => Operation::OpenSession(OpenSession {
                ttl: self.span(MAX_TTL),
                about: About { label: self.text(MAX_KIND), ..About::default() },
            }),
            9 | 10 => Operation::Right(self.right(session)),
            11 => Operation::Counter(CounterOperation::Add(Add {
                counter: self.text(MAX_KEY).into(),
                by: self.pick(&[1, i64::MAX, i64::MIN]),
                once: self.maybe(|| self.text(MAX_KEY).into()),
            })),
            12 => Operation::Purge(Purge {
                filter: TaskFilter {
                    stages: self.list(TaskStage::ALL.len(), |_| TaskStage::Pending),
                    kind: self.maybe(|| self.text(MAX_KIND)),
                    since: None,
                },
                after: task,
                before: self.maybe(|| TaskId(self.number(9))),
                reason: self.text(MAX_LINE),
            }),
            13 => Operation::SetQuota(Quota(self.pick(&[0, *QUOTAS.start(), *QUOTAS.end(), u64::MAX]))),
            14 => Operation::CreateJoinToken(NewJoinToken { hash: TokenHash([1; 32]), ttl: self.span(TOKEN_TTL_MAX) }),
            15 => Operation::Join(Join {
                node: NodeId(u64::MAX),
                key: WorkerKey([1; 32]),
                name: self.text(MAX_KIND),
                token: Some(TokenHash([3; 32])),
                at: date.0,
            }),
            16 => Operation::Token(TokenOperation::Create(NewToken {
                name: self.text(MAX_KIND),
                hash: TokenHash([self.below(4) as u8; 32]),
                access: Access { role: ClientRole::Submitter, prefix: self.text(MAX_KEY) },
                ttl: self.maybe(|| self.span(MAX_KEEP)),
            })),
            17 => Operation::ForgetTasks(self.list(MAX_FORGOTTEN, |place| TaskId(place as u64))),
            18 => Operation::SetDate(date),
            19 | 20 => Operation::Schedule(self.schedule(date)),
            21 => {
                let rate = Rate { starts: self.count(), per: self.span(MAX_TTL) };
                let limit = Limit { at_once: Some(self.count()), rate: self.maybe(|| rate) };
                Operation::Limit(LimitOperation::Set { name: self.text(MAX_KIND), limit })
            }
            22 => Operation::Pause(PauseOperation::DrainKind(self.text(MAX_KIND))),
            23 => Operation::Tree(TreeOperation::Connect(Connect {
                resumes: None,
                password: TokenHash([2; 32]),
                ttl: self.span(MAX_TTL),
                label: self.text(MAX_KIND),
                date,
            })),
            24 | 25 => {
                let transactions = vec![self.tree_steps(session)];
                let batch = TreeBatch { caller: Caller::ADMIN, connection: None, date, transactions };
                Operation::Tree(TreeOperation::Change(batch))
            }
            26 | 27 => {
                let (above, keys) = (Revision(self.number(MAX_IMPORTED_REVISION.0)), vec![self.imported(session)]);
                Operation::Tree(TreeOperation::Import(TreeImport { above, date, keys }))
            }
            _ => return None,
        })
    }

    fn spec(&self) -> TaskSpec {
        TaskSpec {
            retries: self.pick(&[0, 1, u32::MAX, u32::MAX]),
            backoff: self.span(MAX_KEEP),
            timeout: self.span(MAX_KEEP),
            keep: self.span(MAX_KEEP),
            priority: self.pick(&[0, i32::MIN, i32::MAX]),
            once_key: self.maybe(|| self.text(MAX_KEY)),
            needs: self.labels(),
            ..TaskSpec::new(self.text(MAX_KIND), self.bytes(MAX_VALUE))
        }
    }

    fn plan(&self) -> TaskPlan {
        let when = || self.pick(&[When::In(self.span(MAX_KEEP)), When::At(UnixTime(self.number(1 << 41)))]);
        let after = self.list(MAX_AFTER, |place| TaskId(1 + place as u64)).into_iter().collect();
        TaskPlan { start: self.maybe(when), deadline: self.maybe(when), after, any_end: true, limits: self.limits() }
    }

    fn limits(&self) -> TaskLimits {
        TaskLimits { names: self.names(MAX_TASK_LIMITS).collect(), one_per: self.maybe(|| self.text(MAX_KEY)) }
    }

    fn outcome(&self) -> Outcome {
        if self.below(8) > 0 {
            return Outcome::Failed {
                message: "\u{1}".repeat(MAX_TEXT + 1),
                retry: true,
                output: self.bytes(MAX_VALUE),
            };
        }
        let key = self.text(MAX_KEY);
        let effects = self.list(MAX_EFFECTS, |place| match place % 2 {
            0 => TaskEffect::Put { key: format!("{}{place}", &key[key.len().min(3)..]), value: Bytes::new() },
            _ => TaskEffect::Add { counter: "a".into(), by: self.pick(&[1, 1, i64::MAX]) },
        });
        Outcome::Done { output: self.bytes(MAX_VALUE), effects }
    }

    fn node(&self) -> MasterCommand {
        let (label, kinds) = (self.text(MAX_KIND), self.names(MAX_KINDS).collect());
        let mut offer = Offer { label, slots: self.count(), kinds, labels: self.labels() };
        offer.labels.pop_first();
        offer.labels.insert(Build::LABEL.into(), Build { speaks: Version::NEWEST, release: "1".into() }.to_label());
        let (node, incarnation) = (NodeId(u64::MAX), Incarnation(self.number(2)));
        MasterCommand::OpenNode { node, incarnation, offer: offer.into(), ttl: self.span(MAX_TTL) }
    }

    fn put(&self, session: SessionId) -> Put {
        Put {
            owner: self.maybe(|| session),
            ttl: self.maybe(|| self.span(MAX_KEEP)),
            sequence: self.below(4) == 0,
            ..Put::new(self.text(MAX_KEY), self.bytes(MAX_VALUE))
        }
    }

    fn transaction(&self, session: SessionId) -> Transaction {
        let key = self.text(MAX_KEY);
        let when = self.list(MAX_STEPS, |_| Condition::Key { key: key.clone(), expect: Expect::Any });
        let put = Put { key: key.clone(), value: self.bytes(MAX_TRANSACTION_READ), ..self.put(session) };
        let step = |place| if place == 0 { KeyOperation::Put(put.clone()) } else { KeyOperation::Get(key.clone()) };
        Transaction { when, then: self.list(MAX_STEPS, step), or_else: Vec::new() }
    }

    fn right(&self, session: SessionId) -> RightOperation {
        let (name, limit) = (self.text(MAX_KEY), self.count());
        let (kind, mode) = self.pick(&[
            (RightKind::Once, Mode::Exclusive),
            (RightKind::Queue, Mode::Exclusive),
            (RightKind::Group, Mode::Member),
            (RightKind::Semaphore, Mode::Permits { count: limit, limit }),
            (RightKind::Barrier, Mode::Party { parties: self.len(MAX_PARTIES as usize) as u32 }),
        ]);
        let (right, claim) = (RightId::new(kind, name.as_str()), ClaimId(self.number(9)));
        match self.below(5) {
            0 => RightOperation::Push { queue: name.into(), value: self.bytes(MAX_VALUE), priority: i32::MIN },
            1 => RightOperation::Settle { right, session, claim, outcome: self.bytes(MAX_OUTCOME) },
            _ => RightOperation::Claim(Claim { right, session, mode, value: self.bytes(MAX_CLAIM_VALUE), wait: true }),
        }
    }

    fn schedule(&self, next: UnixTime) -> ScheduleOperation {
        let name = self.text(MAX_KIND);
        match self.below(3) {
            0 => ScheduleOperation::Run(name),
            1 => {
                let first = self.pick(&[0, u64::MAX / 2]);
                let ticks = self.list(MAX_TICKS, |place| UnixTime(first + place as u64));
                ScheduleOperation::Tick { name, expected: UnixTime(0), ticks, next }
            }
            _ => {
                let cron = Timing::Cron { expression: self.text(MAX_KIND), zone: self.text(MAX_KIND) };
                let timing = self.pick(&[cron, Timing::Every(self.span(366 * MAX_TTL))]);
                let (task, limits) = (self.spec(), self.limits());
                let schedule = Schedule { timing, task, overlap: Overlap::Queue, missed: Missed::All, limits };
                ScheduleOperation::Set { name, schedule: Box::new(schedule), next }
            }
        }
    }

    fn tree_steps(&self, session: SessionId) -> Vec<TreeStep> {
        let ImportedKey { key, value, access, stat } = self.imported(session);
        let first = match self.below(4) {
            0 => TreeStep::Set { key: String::new(), value, version: None },
            1 => TreeStep::SetAccess { key: String::new(), access, version: None },
            _ => TreeStep::Create { key, value, access, life: stat.life, is_numbered: self.below(2) == 0 },
        };
        let more = self.list(MAX_TREE_STEPS - 10, |_| TreeStep::Set { key: String::new(), value: None, version: None });
        more.into_iter().chain([first]).collect()
    }

    fn imported(&self, session: SessionId) -> ImportedKey {
        let lives = [Life::Lasting, Life::Container, Life::Session(session), Life::Idle(self.span(MAX_IDLE))];
        let stat = Stat {
            version: self.count(),
            access_version: self.count(),
            children_created: self.number(9_999_999_999),
            created_at: UnixTime(self.number(1 << 63)),
            life: self.pick(&lives),
            ..Stat::default()
        };
        let rule = AccessRule { principal: Principal::Anyone, permissions: Permissions(u32::MAX) };
        let access = AccessList(self.list(MAX_ACCESS_RULES, |_| rule.clone()));
        let key = self.pick(&[String::new(), self.text(MAX_PATH), self.text(MAX_PATH), "\u{7f}".repeat(400_000)]);
        ImportedKey { key, value: Some(self.bytes(MAX_VALUE)), access, stat }
    }

    fn labels(&self) -> BTreeMap<String, String> {
        self.names(MAX_LABELS).map(|name| (name.clone(), name)).collect()
    }

    /// Returns different names, around `limit` of them.
    fn names(&self, limit: usize) -> impl Iterator<Item = String> {
        let width = self.len(MAX_KIND).min(MAX_KIND + 1);
        self.list(limit, |place| format!("{place:width$}")).into_iter()
    }

    /// Returns a string of around `limit` bytes. Some strings grow when they are quoted.
    fn text(&self, limit: usize) -> String {
        self.pick(&["a", "a", "a", "\"", "\u{7f}"]).repeat(self.len(limit))
    }

    fn bytes(&self, limit: usize) -> Bytes {
        vec![7; self.len(limit).min(limit + 1)].into()
    }

    fn list<T>(&self, limit: usize, entry: impl Fn(usize) -> T) -> Vec<T> {
        (0..self.len(limit).min(20_000)).map(entry).collect()
    }

    fn len(&self, limit: usize) -> usize {
        if self.below(4) > 0 { 1 } else { self.pick(&[0, limit - 1, limit, limit, limit, limit + 1, 700_000]) }
    }

    fn span(&self, limit: Duration) -> Duration {
        let tick = Duration::from_nanos(1);
        let edges = [Duration::ZERO, tick, limit, limit, limit + tick, Duration::from_millis(u64::MAX), Duration::MAX];
        if self.below(4) > 0 { Duration::from_secs(1) } else { self.pick(&edges) }
    }

    fn number(&self, limit: u64) -> u64 {
        self.pick(&[0, 1, 1, limit - 1, limit, limit + 1, u64::MAX - 1, u64::MAX])
    }

    fn count(&self) -> u32 {
        self.pick(&[0, 1, u32::MAX - 1, u32::MAX])
    }

    fn maybe<T>(&self, value: impl FnOnce() -> T) -> Option<T> {
        (self.below(2) == 0).then(value)
    }

    fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[self.below(choices.len())].clone()
    }

    fn below(&self, end: usize) -> usize {
        self.draws.update(|draws| draws + 1);
        (fingerprint(Tag::Jitter, &(self.seed, self.draws.get())) % end as u64) as usize
    }
}

const SEEDS: u64 = 64;
const STEPS: usize = 8;

/// The number of families of commands that [`Edges::perform`] knows.
const FAMILIES: usize = 28;
