//! Tests of nodes that differ, and of the code that stops and dies with a node.

use futures_util::FutureExt as _;
use tokio::sync::{mpsc, oneshot};

use super::*;

/// Returns the name that it was made with.
struct Release(&'static str);

impl TaskHandler for Release {
    const NAME: &'static str = "release";
    type Input = ();
    type Output = String;

    async fn run(&self, _: &TaskCx, (): ()) -> Result<String, TaskError> {
        Ok(self.0.into())
    }
}

#[tokio::test]
async fn nodes_differ_and_are_added_and_deployed_to() {
    let builder = TestCluster::builder().nodes(1).register(Release("old")).node(0, |node| node.label("zone", "a"));
    let mut cluster = builder.start().await.unwrap();
    let client = cluster.connect().await.unwrap();
    let run_in = async |zone| client.submit::<Release>(()).needs("zone", zone).await.unwrap().result().await.unwrap();
    assert_eq!(run_in("a").await, "old");
    assert_eq!(cluster.add_node(|node| node.label("zone", "b").register(Release("new"))).await.unwrap(), 1);
    assert_eq!([run_in("a").await, run_in("b").await], ["old", "new"]);
    cluster.restart_with(0, |node| node.label("zone", "a").register(Release("new"))).await.unwrap();
    assert_eq!([run_in("a").await, run_in("b").await], ["new", "new"]);
    assert!(TestCluster::builder().node(3, |node| node).start().await.unwrap_err().to_string().contains("no node 3"));
}

#[tokio::test]
async fn application_code_and_its_tasks_die_with_their_node_and_start_with_it() {
    let (report, mut starts) = mpsc::unbounded_channel();
    let main = move |node: TestNode| {
        let (alive, dropped) = oneshot::channel::<()>();
        report.send((node.index(), dropped)).unwrap();
        async move { drop(tokio::spawn(std::future::pending::<()>().map(|()| drop(alive)))) }
    };
    let mut cluster = TestCluster::builder().nodes(1).application(main).start().await.unwrap();
    let (index, mut dropped) = starts.recv().await.unwrap();
    assert_eq!((index, dropped.try_recv()), (0, Err(oneshot::error::TryRecvError::Empty)));
    cluster.kill(0);
    cluster.restart(0).await.unwrap();
    dropped.await.unwrap_err();
    assert!(starts.recv().await.is_some());
}

#[tokio::test]
#[should_panic(expected = "the application on n1 panicked: a bug")]
async fn a_panic_of_application_code_fails_the_test() {
    let cluster = TestCluster::builder().nodes(1).application(async |_| panic!("a bug")).start().await.unwrap();
    while cluster.panics.fatal().is_none() {
        tokio::time::sleep(POLL).await;
    }
}

#[tokio::test]
async fn a_paused_node_stands_still_while_the_cluster_goes_on() {
    let counted = Arc::new(AtomicU32::new(0));
    let count = Count(counted.clone());
    let mut cluster = TestCluster::builder().node(0, |node| node.register(count)).start().await.unwrap();
    let task = cluster.client(1).submit::<Count>(()).await.unwrap();
    while counted.load(Ordering::SeqCst) == 0 {
        tokio::time::sleep(POLL).await;
    }
    cluster.pause(0);
    let (before, spawned) = (counted.load(Ordering::SeqCst), cluster.spawn(0, async {}));
    while !matches!(task.view().await.map(|view| view.state), Ok(TaskState::Pending { .. })) {
        tokio::time::sleep(POLL).await;
    }
    assert_eq!((counted.load(Ordering::SeqCst), spawned.is_finished()), (before, false));
    cluster.resume(0);
    spawned.await.unwrap();
}

#[tokio::test]
async fn the_holder_of_a_guard_wakes_up_and_writes_late() {
    let mut cluster = TestCluster::builder().start().await.unwrap();
    let session = cluster.client(0).session(Duration::from_secs(2)).await.unwrap();
    let guard = cluster.client(0).lock("a").session(&session).await.unwrap();
    let (go, told) = oneshot::channel();
    let mut late_write = std::pin::pin!(guard.run(told));
    assert!((&mut late_write).now_or_never().is_none());

    cluster.pause(0);
    go.send(()).unwrap();
    let next = cluster.client(1).lock("a").wait(Duration::from_mins(1)).await.unwrap();
    assert!(next.fence() > guard.fence());
    assert!((&mut late_write).now_or_never().is_none() && guard.lost().now_or_never().is_none());
    cluster.resume(0);
    assert_eq!(late_write.await, Ok(Ok(())));
    assert!(guard.run(async {}).await.is_err(), "work that begins after the pause does not run");
}
