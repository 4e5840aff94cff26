//! A bank on real processes: tellers move money between accounts while nodes are killed, paused, cut off and restarted.
//!
//! Every call must get its answer, so the history has no unknown outcomes. The history of each account ends with a read
//! of its balance. It is therefore linearizable only if every acknowledged transfer happened once, and no refused one.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use rand::{random_bool, random_range};
use tenure::actor::DurableActor as _;
use tenure::{Client, ClientSettings, Error};
use tenure_harness::Settings;
use tenure_lab::actors::{Account, AccountMessage};
use tenure_protocol::Profile;
use tenure_protocol::linearizability::{Model, ObservedHistory, Timed};
use tokio::task::JoinHandle;

use crate::faults::netns::on_a_network_with;
use crate::support::{TIMEOUT, TestCluster, lan, sized};

#[test]
#[ignore = "slow"]
fn every_transfer_happens_once_under_kills_pauses_cuts_and_a_rolling_restart() {
    let hosts = |settings: &mut Settings| {
        lan(settings);
        settings.demo_actors = true;
    };
    on_a_network_with(3, hosts, |network, cluster| {
        let bank = Arc::new(Bank::connect(cluster));
        let sum = cluster.wait(bank.call_all(AccountMessage::Deposit(OPENING_BALANCE)));
        let tellers = Tellers::start(cluster, &bank);
        // An offset of 0 is the master. The second round swaps the victims of the pause and the cut.
        let node = |cluster: &TestCluster, offset: usize| (cluster.master_after(0).0 + offset) % 3;
        for round in 0..sized(1, 2) {
            for offset in [1, 0] {
                let killed = node(cluster, offset);
                cluster.processes.kill(killed);
                tellers.go_on(cluster, "after a kill");
                cluster.processes.restart(killed).expect("it starts again");
                tellers.go_on_with_all_hosts(cluster);
            }

            let paused = node(cluster, 1 - round);
            cluster.processes.pause(paused);
            tellers.go_on(cluster, "during a pause");
            cluster.processes.resume(paused);
            tellers.go_on_with_all_hosts(cluster);

            let cut = node(cluster, round);
            network.allow(|from, to| from != cut && to != cut).expect("the rules are set");
            tellers.go_on(cluster, "during a cut");
            network.heal().expect("the rules are set");
            tellers.go_on_with_all_hosts(cluster);

            for index in 0..3 {
                cluster.stop(index);
                cluster.processes.restart(index).expect("it starts again");
                tellers.go_on_with_all_hosts(cluster);
            }
        }
        tellers.stop(cluster);

        let final_sum = cluster.wait(bank.call_all(AccountMessage::Balance));
        let history = bank.history.lock();
        assert_eq!(history.check(|_| Balance), Ok(0), "every history is checked, and is linearizable");
        assert_eq!(final_sum, sum);
        eprintln!("bank: {} operations are linearizable", history.len());
    });
}

#[test]
fn the_check_finds_a_deposit_that_is_lost_or_repeated() {
    for (seen, is_valid) in [(0, false), (5, true), (10, false)] {
        let mut history = ObservedHistory::default();
        history.add("bob", Timed { begin: 0, end: Some(1), act: Act::Received(5) });
        history.add("bob", Timed { begin: 2, end: Some(3), act: Act::Called(AccountMessage::Balance, Some(seen)) });
        assert_eq!(history.check(|_| Balance).is_ok(), is_valid, "{seen}");
    }
}

/// A client of the accounts, which records all of its calls.
struct Bank {
    client: Client,
    history: Mutex<ObservedHistory<String, Act>>,
    /// A counter that puts the begins and ends of all calls in their real order.
    clock: AtomicU64,
}

impl Bank {
    fn connect(cluster: &TestCluster) -> Self {
        let nodes = cluster.processes.links().iter().map(ToString::to_string).collect();
        let settings = ClientSettings { cluster: "test".into(), nodes, profile: Profile::LAN, insecure: true };
        let client = cluster.wait(Client::connect_with(settings)).expect("the addresses are valid").timeout(TIMEOUT);
        Self { client, history: Mutex::default(), clock: AtomicU64::default() }
    }

    /// Calls every account, and returns the sum of the balances.
    async fn call_all(&self, message: AccountMessage) -> u64 {
        let calls = stream::iter(0..ACCOUNTS).map(|account| self.call(account.to_string(), message.clone()));
        calls.buffer_unordered(64).fold(0, async |sum, balance| sum + balance.expect("it needs no funds")).await
    }

    /// Calls an account, and returns its balance, or `None` if it lacks the funds.
    async fn call(&self, account: String, message: AccountMessage) -> Option<u64> {
        let begin = self.clock.fetch_add(1, Ordering::SeqCst);
        let reply = match self.deliver(&account, &message, begin).await {
            Ok(balance) => Some(balance),
            Err(Error::Actor(failure)) if failure.to_string().contains("insufficient funds") => None,
            Err(error) => panic!("{message:?} to {account}: {error:?}"),
        };
        let end = Some(self.clock.fetch_add(1, Ordering::SeqCst));
        let mut history = self.history.lock();
        if let (AccountMessage::Transfer { to, amount }, Some(_)) = (&message, reply) {
            // The deposit enters its mailbox when the reply is recorded. So it precedes all calls that begin later.
            history.add(to.clone(), Timed { begin, end, act: Act::Received(*amount) });
        }
        history.add(account, Timed { begin, end, act: Act::Called(message, reply) });
        reply
    }

    /// Either waits for one call, or gives up early and repeats it with `id` as its idempotency key.
    async fn deliver(&self, account: &str, message: &AccountMessage, id: u64) -> Result<u64, Error> {
        let call = || self.client.actor::<Account>(account).call(message.clone());
        if random_bool(0.5) {
            return call().await;
        }
        let begin = Instant::now();
        loop {
            match call().once(id.to_string()).timeout(FIRST_TRY + begin.elapsed()).await {
                Err(error) if !matches!(error, Error::Actor(_)) && begin.elapsed() < TIMEOUT => {
                    tokio::time::sleep(PAUSE).await
                }
                result => return result,
            }
        }
    }
}

/// The callers in the background.
struct Tellers {
    bank: Arc<Bank>,
    /// Each teller, with the number of its answered calls.
    tasks: Vec<(JoinHandle<()>, Arc<AtomicU64>)>,
    is_done: Arc<AtomicBool>,
}

impl Tellers {
    fn start(cluster: &TestCluster, bank: &Arc<Bank>) -> Self {
        let is_done = Arc::<AtomicBool>::default();
        let start = |_| {
            let calls = Arc::<AtomicU64>::default();
            (cluster.spawn(Self::work(bank.clone(), calls.clone(), is_done.clone())), calls)
        };
        let tellers = Self { bank: bank.clone(), tasks: (0..TELLERS).map(start).collect(), is_done };
        tellers.go_on_with_all_hosts(cluster);
        tellers
    }

    async fn work(bank: Arc<Bank>, calls: Arc<AtomicU64>, is_done: Arc<AtomicBool>) {
        let account = || random_range(0..if random_bool(0.5) { BUSY_ACCOUNTS } else { ACCOUNTS }).to_string();
        while !is_done.load(Ordering::Relaxed) {
            let transfer = AccountMessage::Transfer { to: account(), amount: random_range(1..OPENING_BALANCE) };
            bank.call(account(), if random_bool(0.8) { transfer } else { AccountMessage::Balance }).await;
            calls.fetch_add(1, Ordering::Relaxed);
            tokio::time::sleep(PAUSE).await;
        }
    }

    /// Waits until every teller has more answers. Some of them need the accounts of each node, so a fault lasts until
    /// those have a new host.
    #[track_caller]
    fn go_on(&self, cluster: &TestCluster, when: &str) {
        let counts = || self.tasks.iter().map(|(_, calls)| calls.load(Ordering::Relaxed));
        let goals: Vec<u64> = counts().map(|count| count + CALLS_PER_STEP).collect();
        cluster.until(&format!("the tellers get answers {when}"), || {
            assert!(!self.tasks.iter().any(|(task, _)| task.is_finished()), "a call failed {when}");
            counts().zip(&goals).all(|(count, goal)| count >= *goal)
        });
    }

    #[track_caller]
    fn go_on_with_all_hosts(&self, cluster: &TestCluster) {
        cluster.until("all nodes are ready", || (0..3).all(|index| cluster.is_ready(index)));
        cluster.until("all nodes host accounts", || {
            let kinds = cluster.wait(self.bank.client.actor_kinds("", 10)).unwrap_or_default();
            kinds.iter().any(|kind| *kind.name == *Account::KIND && kind.hosts == 3)
        });
        self.go_on(cluster, "from all nodes");
    }

    fn stop(self, cluster: &TestCluster) {
        self.is_done.store(true, Ordering::Relaxed);
        for (task, _) in self.tasks {
            cluster.wait(task).expect("the last call is answered");
        }
    }
}

/// An operation in the history of one account.
#[derive(Debug, PartialEq)]
enum Act {
    /// A call, with the balance in its reply. `None` stands for insufficient funds.
    Called(AccountMessage, Option<u64>),
    /// The deposit of an acknowledged transfer.
    Received(u64),
}

/// The sequential model of an account.
struct Balance;

impl Model for Balance {
    type State = u64;
    type Act = Act;

    fn initial(&self) -> u64 {
        0
    }

    fn after(&self, &balance: &u64, act: &Act) -> Option<u64> {
        let (message, reply) = match act {
            Act::Called(message, reply) => (message, *reply),
            Act::Received(amount) => return Some(balance + amount),
        };
        let expected = match *message {
            AccountMessage::Balance => Some(balance),
            AccountMessage::Deposit(amount) => Some(balance + amount),
            AccountMessage::Withdraw(amount) | AccountMessage::Transfer { amount, .. } => balance.checked_sub(amount),
        };
        (reply == expected).then_some(expected.unwrap_or(balance))
    }
}

const ACCOUNTS: u32 = 1_000;

/// Half of all calls go to this many accounts, so that calls of one account overlap.
const BUSY_ACCOUNTS: u32 = 6;

/// Amounts are drawn below this. It is large, so that two errors do not cancel each other out.
const OPENING_BALANCE: u64 = 1_000_000;

const TELLERS: usize = 8;

const CALLS_PER_STEP: u64 = 8;

/// The first time limit of a call with an idempotency key. It is shorter than a failover.
const FIRST_TRY: Duration = Duration::from_millis(100);

/// The pause of a teller between two calls, which leaves CPU time to other tests.
const PAUSE: Duration = Duration::from_millis(10);
