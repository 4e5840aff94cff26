//! Callers of sharded actors that stop waiting, or whose actor moves.

use std::assert_matches;
use std::time::Duration;

use ractor::call;
use tenure::prelude::*;

use super::diary::{Entry, Request};
use super::{LONG, diaries, host_of, on_one_and_three_nodes, until, with_diaries};

#[test]
#[ignore = "slow"]
fn the_port_of_a_call_closes_when_its_future_is_dropped() {
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let host = host_of(&cluster.client(0), cluster.nodes(), "ada").await;
        let patient = cluster.client((host + 1) % cluster.nodes()).timeout(60 * LONG);
        let diaries = patient.sharded::<Request>("diary").unwrap();
        let reference = diaries.actor("ada").unwrap();
        tokio::select! {
            _ = diaries.call("ada", Request::Park) => panic!("the call has ended"),
            _ = async { call!(reference, Request::Park) } => panic!("the call of the reference has ended"),
            () = until(async || diary.parked.lock().iter().filter(|port| !port.is_closed()).count() == 2) => {}
        }
        until(async || diary.parked.lock().iter().all(|port| port.is_closed())).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_call_is_not_handled_after_its_caller_has_stopped_waiting() {
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let (client, diaries) = (cluster.client(0), diaries(&cluster.client(0)));
        let impatient = client.timeout(Duration::from_millis(100)).sharded::<Request>("diary").unwrap();
        for (key, wait) in [("ada", Request::Wait(Vec::new())), ("bob", Request::WaitAlone)] {
            let closed = diary.gate.lock().await;
            diaries.send(key, wait).await.unwrap();
            until(async || diary.of(key).contains(&Entry::Waiting)).await;
            impatient.call(key, Request::Park).await.unwrap_err();
            tokio::time::timeout(Duration::from_millis(10), diaries.call(key, Request::Park)).await.unwrap_err();
            drop(closed);
            diaries.call(key, Request::Fence).await.unwrap();
            assert!(diary.parked.lock().is_empty(), "{key}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_caller_can_tell_a_move_from_a_failure() {
    with_diaries(3, "diary".into(), async |mut cluster, diary| {
        let host = host_of(&cluster.client(0), 3, "ada").await;
        let diaries = diaries(&cluster.client((host + 1) % 3));
        let kept = async |count| until(async || diary.notes("ada").len() == count).await;
        let (failed, ()) = tokio::join!(diaries.call("ada", Request::Keep), async {
            kept(1).await;
            diaries.send("ada", Request::Fail).await.unwrap();
        });
        assert_matches!(failed, Err(Error::Actor(_)));
        let (moved, ()) = tokio::join!(diaries.call("ada", Request::Keep), async {
            kept(2).await;
            cluster.shutdown(host, LONG).await;
        });
        assert_eq!(moved, Err(Error::ActorMoved));
    });
}

#[test]
#[ignore = "slow"]
fn a_caller_learns_of_a_move_although_its_port_outlives_the_actor() {
    with_diaries(3, "diary".into(), async |mut cluster, diary| {
        let host = host_of(&cluster.client(0), 3, "ada").await;
        let diaries = diaries(&cluster.client((host + 1) % 3));
        let (moved, ()) = tokio::join!(diaries.call("ada", Request::Park), async {
            until(async || !diary.parked.lock().is_empty()).await;
            cluster.shutdown(host, LONG).await;
        });
        assert_eq!(moved, Err(Error::ActorMoved));
    });
}
