//! The faults of sharded actors: failed starts and handlers, stuck actors, dead hosts and a lost quorum.

use std::assert_matches;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::join_all;
use ractor_cluster::RactorClusterMessage;
use tenure::actor::{ActorFailure, Sharded};
use tenure::prelude::*;
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{
    Answer, KindSettings, Operation, Query, SetId, SetPurpose, ShardAction, ShardOperation, Stalls, StuckCause,
};

use super::diary::{Diary, Entry, Request};
use super::{LONG, diaries, host_of, on_one_and_three_nodes, until, with_cluster, with_diaries};

#[test]
#[ignore = "slow"]
fn a_failed_start_fails_the_calls_and_keeps_the_other_messages() {
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let diaries = diaries(&cluster.client(0));
        diary.is_broken.store(true, Ordering::SeqCst);
        for number in 0..5 {
            diaries.send("ada", Request::Note(number)).await.unwrap();
        }
        let why = diaries.call("ada", Request::Fence).await.unwrap_err();
        assert_eq!(why.to_string(), "the actor has failed to start: no database (kind `diary`, key `ada`)");
        assert!(!why.maybe_applied());

        diary.is_broken.store(false, Ordering::SeqCst);
        diaries.flush().await;
        assert_eq!((diary.notes("ada"), diaries.dropped()), (Vec::from_iter(0..5), 0));
    });
}

#[test]
#[ignore = "slow"]
fn an_actor_that_ends_costs_at_most_its_present_message() {
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let diaries = diaries(&cluster.client(0));
        for (key, end, lost) in
            [("drains", Request::Drain, 0), ("fails", Request::Fail, 1), ("stops", Request::Stop, 2)]
        {
            // The messages behind the first one reach the host in one batch.
            let closed = diary.gate.lock().await;
            diaries.send(key, Request::Wait(Vec::new())).await.unwrap();
            diaries.send(key, end).await.unwrap();
            for number in 0..100 {
                diaries.send(key, Request::Note(number)).await.unwrap();
            }
            drop(closed);
            diaries.call(key, Request::Fence).await.unwrap();
            assert_eq!((diary.notes(key), diary.tokens(key).len()), (Vec::from_iter(0..100), 2), "{key}");
            assert!(diaries.dropped() <= lost, "{key}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn the_instance_after_a_failure_has_a_greater_token() {
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let diaries = diaries(&cluster.client(0));
        for _ in 0..4 {
            let (panicked, next) =
                tokio::join!(diaries.call("ada", Request::Panic), diaries.call("ada", Request::Fence));
            assert!(panicked.unwrap_err().maybe_applied() && next.is_ok(), "{next:?}");
        }
        let tokens = diary.tokens("ada");
        assert!(tokens.len() == 5 && tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
        assert_eq!(diaries.call("ada", Request::Save).await, Ok(true), "its condition still holds");
        // The other actors of the shard may be running with any of these tokens.
        let (client, right) = (cluster.client(0), tenure::RightId::new(tenure::RightKind::Group, "diary"));
        for fence in tokens {
            let held = tenure::kv::Condition::Held { right: right.clone(), fence };
            assert!(client.kv().txn().when(held).await.unwrap().held, "{fence:?}");
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_caller_learns_why_its_call_failed() {
    on_one_and_three_nodes(Sharded::new("diary").version(2), async |cluster, _| {
        let client = cluster.client(0).timeout(LONG);
        let diaries = client.sharded::<Request>(Sharded::new("diary").version(2)).unwrap();
        let why = "the actor has failed: it panicked: on purpose (kind `diary`, key `ada`)";
        assert_eq!(diaries.call("ada", Request::Panic).await, Err(Error::Actor(ActorFailure::Unanswered(why.into()))));
        let why = "the actor has failed to start: its closure panicked: no actor (kind `diary`, key `unmade`)";
        assert_eq!(diaries.call("unmade", Request::Fence).await, Err(Error::Actor(ActorFailure::Failed(why.into()))));
        assert_matches!(diaries.send("ada", Request::Wait(vec![0; 2 << 20])).await, Err(Error::TooLarge { .. }));

        let old = client.sharded::<Request>("diary").unwrap().call("ada", Request::Fence).await.unwrap_err();
        assert!(old.to_string().contains("version 0, but the actor has version 2") && !old.maybe_applied(), "{old}");
        let outdated = cluster.connect().await.unwrap().timeout(LONG).sharded::<Request>("diary").unwrap();
        assert_eq!((outdated.send("ada", Request::Note(1)).await, outdated.dropped()), (Err(old), 0));
        let misspelt = client.timeout(Duration::from_secs(2)).sharded::<Request>("dairy").unwrap();
        assert_eq!(misspelt.call("ada", Request::Fence).await, Err(Error::NoHost("dairy".into())));
    });
}

#[test]
#[ignore = "slow"]
fn a_sender_with_another_version_is_a_problem() {
    with_diaries(1, Sharded::new("diary").version(2), async |cluster, _| {
        let (client, _old) = (cluster.client(0).timeout(LONG), diaries(&cluster.client(0)));
        let reported = KindSettings { version: 0, host: None };
        let expected = [StuckCause::Mismatch { reported, version: 2, shards: 256 }];
        until(async || stuck_causes(&client).await == expected).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_node_with_another_version_or_number_of_shards_is_a_problem() {
    for (version, shards) in [(3, 256), (2, 16)] {
        with_diaries(1, Sharded::new("diary").version(2), async |cluster, _| {
            let client = cluster.client(0).timeout(LONG);
            // A member with the other settings takes the place of the host, which keeps trying to join again.
            let (set, session) = (SetId::new(SetPurpose::Application, "diary"), client.session(LONG).await.unwrap());
            let change = |session, action| Operation::Shards(ShardOperation { set: set.clone(), session, action });
            let join = ShardAction::Join { count: shards, value: "other".into(), version };
            until(async || {
                let members = client.shards("diary", 256).holders().await.unwrap().members;
                join_all(members.iter().map(|it| client.write(change(it.session, ShardAction::Leave)))).await;
                client.write(change(session.id(), join.clone())).await == Ok(Answer::Ok)
            })
            .await;
            until(async || match &stuck_causes(&client).await[..] {
                [StuckCause::Mismatch { reported, version: hosted, shards: count }] => {
                    (reported.version, *hosted, *count) == (2, version, shards)
                        && matches!(reported.host, Some((_, 256)))
                }
                _ => false,
            })
            .await;
        });
    }
}

async fn stuck_causes(client: &Client) -> Vec<StuckCause> {
    let stalls = Stalls::try_from(client.read(Query::Stalls { prefix: "".into() }).await.unwrap()).unwrap();
    Vec::from_iter(stalls.actors.into_iter().map(|stuck| stuck.cause))
}

#[test]
#[ignore = "slow"]
fn a_message_that_the_host_cannot_read_is_counted() {
    #[derive(RactorClusterMessage)]
    enum Newer {
        Unknown,
        Note(u32),
    }
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let diaries = cluster.client(0).sharded::<Newer>("diary").unwrap();
        diaries.send("ada", Newer::Unknown).await.unwrap();
        diaries.send("ada", Newer::Note(1)).await.unwrap();
        diaries.flush().await;
        assert_eq!((diary.notes("ada"), diaries.dropped()), (vec![1], 1));
    });
}

#[test]
#[ignore = "slow"]
fn a_stuck_handler_is_a_problem_until_it_returns() {
    on_one_and_three_nodes(Sharded::new("diary").stop_timeout(Duration::from_secs(2)), async |cluster, diary| {
        let (client, closed) = (cluster.client(0).timeout(LONG), diary.gate.lock().await);
        let causes = async || stuck_causes(&client).await;
        diaries(&client).send("ada", Request::Wait(Vec::new())).await.unwrap();
        until(async || matches!(&causes().await[..], [StuckCause::Reported(why)] if why.starts_with("`ada` on n")))
            .await;
        drop(closed);
        until(async || causes().await.is_empty()).await;
    });
}

#[test]
#[ignore = "slow"]
fn an_actor_that_is_killed_for_a_move_leaves_its_backlog_to_the_next_instance() {
    with_diaries(3, Sharded::new("diary").stop_timeout(Duration::from_millis(500)), async |mut cluster, diary| {
        let host = host_of(&cluster.client(0), 3, "ada").await;
        let (diaries, _closed) = (diaries(&cluster.client((host + 1) % 3)), diary.gate.lock().await);
        diaries.send("ada", Request::Note(0)).await.unwrap();
        diaries.send("ada", Request::Wait(Vec::new())).await.unwrap();
        for number in 1..300 {
            diaries.send("ada", Request::Note(number)).await.unwrap();
        }
        until(async || diary.of("ada").contains(&Entry::Waiting)).await;
        cluster.shutdown(host, LONG).await;
        diaries.call("ada", Request::Fence).await.unwrap();
        assert_eq!((diary.notes("ada"), diaries.dropped()), (Vec::from_iter(0..300), 1));
    });
}

#[test]
#[ignore = "slow"]
fn the_actors_of_a_killed_host_start_elsewhere_with_a_greater_fence() {
    with_diaries(3, Sharded::new("diary").fast_release(), async |mut cluster, _| {
        let host = host_of(&cluster.client(0), 3, "ada").await;
        let diaries = diaries(&cluster.client((host + 1) % 3));
        let before = diaries.call("ada", Request::Fence).await.unwrap();
        cluster.kill(host);
        loop {
            match diaries.call("ada", Request::Fence).await {
                Ok(after) => return assert!(after > before),
                Err(why) => assert!(matches!(why, Error::NoReply { .. }) && why.maybe_applied(), "{why}"),
            }
        }
    });
}

#[test]
#[ignore = "slow"]
fn without_a_quorum_an_actor_ends_and_its_messages_wait() {
    with_diaries(3, "diary".into(), async |cluster, diary| {
        let client = cluster.client(0);
        let (diaries, impatient) = (diaries(&client), client.timeout(Duration::from_secs(1)).sharded("diary").unwrap());
        diaries.call("ada", Request::Adopt).await.unwrap();
        let child = diary.child.lock().take().unwrap();
        cluster.partition([&[0], &[1], &[2]]);
        child.wait(None).await.unwrap();
        assert!(!diary.of("ada").contains(&Entry::Stop));
        let why = impatient.call("ada", Request::Fence).await.unwrap_err();
        assert_matches!(why, Error::ActorUnavailable { .. } | Error::NoReply { .. }, "{why}");

        cluster.heal();
        until(async || diaries.call("ada", Request::Fence).await.is_ok()).await;
        assert!(diary.tokens("ada").is_sorted_by(|earlier, later| earlier < later));
    });
}

/// The recorder is shared by the whole process, so the kind has a name of its own.
#[test]
#[ignore = "slow"]
fn the_metrics_count_actors_failures_and_messages() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().install_recorder().unwrap();
    let shows = |name: &str, value: u32| {
        recorder.render().contains(&format!("tenure_sharded_{name}{{kind=\"measured\"}} {value}\n"))
    };
    let diary = Diary::default();
    let hosted = diary.clone();
    with_cluster(
        |builder| builder.nodes(1).sharded("measured", move |cx| (hosted.clone(), cx)),
        async |cluster| {
            let (diaries, closed) = (cluster.client(0).sharded("measured").unwrap(), diary.gate.lock().await);
            for request in [Request::Wait(Vec::new()), Request::Fail, Request::Note(1)] {
                diaries.send("ada", request).await.unwrap();
            }
            assert!(shows("buffered_messages", 3));
            drop(closed);
            diaries.flush().await;
            let expected = [
                ("actors", 1),
                ("starts_total", 2),
                ("failures_total", 1),
                ("dropped_total", 1),
                ("buffered_messages", 0),
            ];
            assert!(expected.iter().all(|(name, value)| shows(name, *value)), "{}", recorder.render());
        },
    );
}
