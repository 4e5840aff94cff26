//! Tests of skipping time.

use parking_lot::Mutex;

use super::*;
use crate::actor::Turn;

const HOUR: Duration = Duration::from_hours(1);
const DAY: Duration = Duration::from_hours(24);

/// Sleeps for so many days, one day at a time.
struct Trial;

impl TaskHandler for Trial {
    const NAME: &'static str = "trial";
    type Input = u32;
    type Output = ();

    async fn run(&self, cx: &TaskCx, days: u32) -> Result<(), TaskError> {
        for day in 0..days {
            cx.sleep(format!("day {day}"), DAY).await?;
        }
        Ok(())
    }
}

#[tokio::test]
async fn a_workflow_sleeps_for_thirty_days_and_no_lock_is_lost() {
    let mut cluster = TestCluster::builder().profile(Profile::LAN).register(Trial).start().await.unwrap();
    let client = cluster.connect().await.unwrap();
    let (guard, task) = (client.lock("a").await.unwrap(), client.submit::<Trial>(30).await.unwrap());
    let (began, date) = (std::time::Instant::now(), cluster.now());
    cluster.advance(29 * DAY).await;
    assert!(!task.view().await.unwrap().state.is_final());
    println!("29 sleeps of a day took {:?}", began.elapsed());
    // The next master continues with the same time.
    cluster.kill(cluster.master().await);
    cluster.advance(DAY).await;
    assert!(task.view().await.unwrap().state.is_final(), "the work of the last timer is done");
    assert!((30 * DAY..30 * DAY + HOUR).contains(&cluster.now().duration_since(date).unwrap()));
    assert!(client.kv().txn().when(held(&guard)).then(put("k", "v")).await.unwrap().held);
}

/// Counts its attempts, and fails if its input says so.
struct Tick(Arc<AtomicU32>);

impl TaskHandler for Tick {
    const NAME: &'static str = "tick";
    type Input = bool;
    type Output = ();

    async fn run(&self, _: &TaskCx, fails: bool) -> Result<(), TaskError> {
        self.0.fetch_add(1, Ordering::SeqCst);
        if fails { Err(TaskError::retry("not yet")) } else { Ok(()) }
    }
}

#[tokio::test]
async fn a_day_has_all_runs_of_a_schedule_all_retries_and_the_end_of_a_key() {
    let attempts = Arc::new(AtomicU32::new(0));
    let cluster = TestCluster::builder().nodes(1).register(Tick(attempts.clone())).start().await.unwrap();
    let client = cluster.client(0);
    client.kv().put("k", "v").ttl(HOUR).await.unwrap();
    client.submit::<Tick>(true).retries(3).backoff(Duration::from_mins(10)).await.unwrap();
    cluster.advance(DAY).await;
    assert_eq!((attempts.swap(0, Ordering::SeqCst), client.kv().get("k").await), (4, Ok(None)));

    // This schedule is made when the date of the cluster is ahead of the real one.
    let (timing, task) = (crate::Timing::Every(HOUR), crate::TaskSpec::new("tick", "false"));
    let (overlap, missed, limits) = Default::default();
    let hourly = crate::Schedule { timing, task, overlap, missed, limits };
    client.set_schedule("hourly", hourly).await.unwrap();
    cluster.advance(DAY).await;
    // The real time of the test is added, which may cross one more scheduled time.
    assert!((24..=25).contains(&attempts.load(Ordering::SeqCst)), "{attempts:?}");
}

/// Notes each message, and sets a timer for the next one.
struct Reminder(Arc<Mutex<Vec<u32>>>);

impl crate::actor::DurableActor for Reminder {
    const KIND: &'static str = "reminder";
    type State = ();
    type Message = u32;
    type Reply = ();

    async fn handle(&self, turn: &mut Turn<Self>, count: u32, (): &mut ()) -> Result<(), crate::actor::ActorError> {
        self.0.lock().push(count);
        turn.set_timer("next", DAY, count + 1);
        Ok(())
    }
}

#[tokio::test]
async fn the_timers_of_an_actor_expire_in_their_order() {
    let seen = Arc::new(Mutex::new(Vec::new()));
    let cluster = TestCluster::builder().nodes(1).actor(Reminder(seen.clone())).start().await.unwrap();
    cluster.client(0).actor::<Reminder>("a").call(0).await.unwrap();
    cluster.advance(3 * DAY).await;
    assert_eq!(*seen.lock(), [0, 1, 2, 3]);
}

#[tokio::test]
async fn a_result_and_the_history_outlast_any_skipped_time() {
    let cluster = TestCluster::builder().register(Trial).start().await.unwrap();
    let client = cluster.client(0);
    let (task, brief) = (client.submit::<Trial>(1).await.unwrap(), client.submit::<Trial>(1).keep(DAY).await.unwrap());
    cluster.advance(400 * DAY).await;
    assert_eq!((task.result().await, brief.result().await), (Ok(()), Err(Error::NotFound)));
    cluster.history().await.unwrap().assert_no_task_lost().assert_commits_at_most_once().assert_linearizable();
}

#[tokio::test]
async fn time_is_skipped_right_after_the_start_and_after_a_partition_of_the_master() {
    let cluster = TestCluster::builder().register(Trial).start().await.unwrap();
    let (client, master) = (cluster.connect().await.unwrap(), cluster.master().await);
    let task = client.submit::<Trial>(2).await.unwrap();
    cluster.advance(HOUR).await;
    cluster.partition([&[master], &[(master + 1) % 3, (master + 2) % 3]]);
    cluster.advance(2 * DAY).await;
    assert!(cluster.client((master + 1) % 3).task(task.id()).view().await.unwrap().state.is_final());
}

#[tokio::test]
async fn a_workflow_runs_if_the_master_dies_right_after_the_start() {
    let mut cluster = TestCluster::builder().register(Trial).start().await.unwrap();
    cluster.kill(cluster.master().await);
    let task = cluster.connect().await.unwrap().submit::<Trial>(1).await.unwrap();
    cluster.advance(DAY).await;
    assert!(task.view().await.unwrap().state.is_final());
}
