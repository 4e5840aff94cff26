//! The guarantees of sharded actors: one instance, order, and no loss in a move or a shutdown.

use std::assert_matches;
use std::time::Duration;

use futures_util::future::join_all;
use ractor::{call, cast};
use tenure::actor::Sharded;
use tenure::prelude::*;

use super::diary::{Entry, Request};
use super::{LONG, diaries, host_of, on_one_and_three_nodes, remind, until, with_diaries};

#[test]
#[ignore = "slow"]
fn each_key_has_one_actor_and_a_rolling_restart_loses_no_message() {
    with_diaries(3, "diary".into(), async |mut cluster, diary| {
        let keys = Vec::from_iter((0..30).map(|key| key.to_string()));
        let mut sent = 0;
        for index in 0..3 {
            let client = cluster.client((index + 1) % 3);
            let diaries = client.sharded::<Request>("diary").unwrap();
            let references = Vec::from_iter(keys.iter().map(|key| diaries.actor(key).unwrap()));
            host_of(&client, 3, "").await;
            let send = async {
                loop {
                    references.iter().for_each(|reference| cast!(reference, Request::Note(sent)).unwrap());
                    sent += 1;
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            };
            let restart = async {
                cluster.shutdown(index, LONG).await;
                cluster.restart(index).await.unwrap();
                host_of(&client, 3, "").await;
            };
            tokio::select! {
                biased;
                () = send => {}
                () = restart => {}
            }
            for reference in references {
                call!(reference, Request::Fence).unwrap();
                reference.drain_and_wait(None).await.unwrap();
            }
            assert_eq!(diaries.dropped(), 0);
        }
        let mut moves = 0;
        for key in keys {
            let (mut notes, mut running, mut last) = (0, false, Fence(0));
            for entry in diary.of(&key) {
                match entry {
                    Entry::Start(fence) if !running && fence > last => (running, last) = (true, fence),
                    Entry::Note(note) if running && note == notes => notes += 1,
                    Entry::Stop if running => (running, moves) = (false, moves + 1),
                    _ => panic!("{entry:?} is out of order for {key}: {:?}", diary.of(&key)),
                }
            }
            assert_eq!(notes, sent, "{key}");
        }
        assert!(moves > 0);
    });
}

#[test]
fn an_actor_starts_on_demand_with_a_client_and_stops_when_idle() {
    on_one_and_three_nodes(Sharded::new("diary").idle_timeout(Duration::from_millis(50)), async |cluster, diary| {
        let client = cluster.client(0);
        client.kv().put("ada", "hello").await.unwrap();
        let ada = client.sharded::<Request>("diary").unwrap().actor("ada").unwrap();
        assert_eq!(diary.of("ada"), []);
        for starts in 1..=2 {
            assert_eq!(call!(ada, Request::Read).unwrap(), b"hello");
            until(async || diary.of("ada").len() == 2 * starts).await;
            assert_eq!(diary.of("ada").last(), Some(&Entry::Stop));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_slow_actor_slows_down_only_its_own_senders() {
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let client = cluster.client(0);
        let closed = diary.gate.lock().await;
        let impatient = client.clone().timeout(Duration::from_millis(100)).sharded::<Request>("diary").unwrap();
        // The first message waits for the placement, which may take longer than that timeout.
        diaries(&client).call("other", Request::Fence).await.unwrap();
        let mut accepted = 0;
        while impatient.send("slow", Request::Wait(vec![0; 1 << 19])).await.is_ok() {
            accepted += 1;
            assert!(accepted <= 64, "the buffer of one key has 32 MiB");
        }
        let diaries = diaries(&client);
        assert!(diaries.call("other", Request::Fence).await.is_ok());
        cast!(diaries.actor("slow").unwrap(), Request::Note(1)).unwrap();
        until(async || diaries.dropped() == 1).await;

        drop(closed);
        diaries.send("slow", Request::Note(2)).await.unwrap();
        diaries.flush().await;
        assert_eq!(diary.notes("slow"), [2]);
    });
}

#[test]
#[ignore = "slow"]
fn a_shutdown_delivers_the_buffered_messages_also_on_the_last_node() {
    on_one_and_three_nodes("diary".into(), async |mut cluster, diary| {
        let diaries = diaries(&cluster.client(0));
        for number in 0..200 {
            diaries.send("sent", Request::Note(number)).await.unwrap();
            diaries.send("first", Request::Forward("second".into(), number)).await.unwrap();
        }
        let reference = diaries.actor("cast").unwrap();
        (0..200).for_each(|number| cast!(reference, Request::Note(number)).unwrap());
        if cluster.nodes() > 1 {
            // The forwarded messages may be buffered on the other nodes.
            until(async || diary.notes("second").len() == 200).await;
        }
        cluster.shutdown(0, LONG).await;
        for key in ["sent", "cast", "second"] {
            assert_eq!(diary.notes(key), Vec::from_iter(0..200), "{key}");
        }
        assert_eq!(diaries.dropped(), 0);
    });
}

#[test]
#[ignore = "slow"]
fn handlers_that_call_their_own_kind_do_not_block_a_move() {
    with_diaries(3, "diary".into(), async |mut cluster, diary| {
        let (client, closed) = (cluster.client(0), diary.gate.lock().await);
        let diaries = diaries(&client);
        let keys = Vec::from_iter((0..300).map(|number| format!("k{number}")));
        let calls =
            join_all(keys.iter().map(|key| diaries.call(key, |reply| Request::Ask(key.replace('k', "x"), reply))));
        let shutdown = async {
            until(async || keys.iter().all(|key| diary.of(key).contains(&Entry::Waiting))).await;
            let open_when_revoked = async {
                let shards = client.shards("diary", 256);
                until(async || shards.holders().await.unwrap().grants().any(|(_, grant)| grant.is_revoked)).await;
                drop(closed);
            };
            tokio::join!(cluster.shutdown(1, LONG), open_when_revoked);
        };
        let (replies, ()) = tokio::join!(calls, shutdown);
        assert_eq!(replies.into_iter().find(Result::is_err), None);
    });
}

#[test]
#[ignore = "slow"]
fn a_kind_outlives_the_runtime_that_first_used_it() {
    on_one_and_three_nodes("diary".into(), async |cluster, _| {
        let client = cluster.client(0);
        let first_use = move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async { diaries(&client).call("ada", Request::Fence).await })
        };
        let fence = tokio::task::spawn_blocking(first_use).await.unwrap().unwrap();
        assert_eq!(diaries(&cluster.client(0)).call("ada", Request::Fence).await, Ok(fence));
    });
}

#[test]
#[ignore = "slow"]
fn the_port_of_a_call_closes_when_its_caller_has_given_up() {
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let impatient = cluster.client(0).timeout(Duration::from_millis(300)).sharded::<Request>("diary").unwrap();
        while diary.parked.lock().is_empty() {
            impatient.call("ada", Request::Park).await.unwrap_err();
        }
        until(async || diary.parked.lock()[0].is_closed()).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_linked_child_stops_with_its_actor() {
    on_one_and_three_nodes("diary".into(), async |cluster, diary| {
        let diaries = diaries(&cluster.client(0));
        diaries.call("ada", Request::Adopt).await.unwrap();
        let child = diary.child.lock().take().unwrap();
        diaries.send("ada", Request::Drain).await.unwrap();
        child.wait(None).await.unwrap();

        diaries.call("ada", Request::Abandon).await.unwrap_err();
        let draining = diary.child.lock().take().unwrap();
        draining.wait(None).await.unwrap();
    });
}

#[test]
fn a_reminder_reaches_an_actor_that_has_moved() {
    with_diaries(3, "diary".into(), async |mut cluster, diary| {
        let host = host_of(&cluster.client(0), 3, "ada").await;
        let client = cluster.client((host + 1) % 3);
        let first = diaries(&client).call("ada", Request::Fence).await.unwrap();
        let reminder = client.submit::<remind>("ada".into()).start_in(Duration::from_hours(1)).await.unwrap();
        cluster.shutdown(host, LONG).await;
        cluster.advance(Duration::from_hours(1)).await;
        let second = reminder.result().await.unwrap();
        assert_eq!(diary.of("ada"), [Entry::Start(Fence(first)), Entry::Stop, Entry::Start(Fence(second))]);
    });
}

#[test]
#[ignore = "slow"]
fn the_last_node_serves_the_calls_of_its_running_handlers_and_of_their_tasks() {
    with_diaries(1, "diary".into(), async |mut cluster, diary| {
        let client = cluster.connect().await.unwrap();
        let (diaries, closed) = (diaries(&client), diary.gate.lock().await);
        let asked = diaries.call("ada", |reply| Request::Ask("bob".into(), reply));
        let delegated = diaries.call("eve", |reply| Request::Delegate("joe".into(), reply));
        let shut_down = async {
            until(async || ["ada", "eve"].iter().all(|key| diary.of(key).contains(&Entry::Waiting))).await;
            let open_late = async {
                let impatient = client.clone().timeout(Duration::from_millis(500));
                let probe = impatient.sharded::<Request>("diary").unwrap();
                until(async || probe.call("probe", Request::Fence).await.is_err()).await;
                drop(closed);
            };
            tokio::join!(cluster.shutdown(0, LONG), open_late);
        };
        let (asked, delegated, ()) = tokio::join!(asked, delegated, shut_down);
        assert!(asked.is_ok() && delegated.is_ok(), "{asked:?} {delegated:?}");
        assert!(["ada", "bob", "eve", "joe"].iter().all(|key| diary.of(key).last() == Some(&Entry::Stop)));
    });
}

#[test]
#[ignore = "slow"]
fn hosts_with_slow_handlers_keep_serving_their_other_keys_until_they_move() {
    with_diaries(3, "diary".into(), async |mut cluster, diary| {
        let (client, closed) = (cluster.connect().await.unwrap(), diary.gate.lock().await);
        let (diaries, host) = (diaries(&client), host_of(&client, 3, "ada").await);
        let mut neighbour = 0;
        while host_of(&client, 3, &neighbour.to_string()).await != host {
            neighbour += 1;
        }
        let neighbour = neighbour.to_string();
        let first_token = diaries.call(&neighbour, Request::Fence).await.unwrap();
        diaries.send("ada", Request::Wait(Vec::new())).await.unwrap();
        until(async || diary.of("ada").contains(&Entry::Waiting)).await;
        let meanwhile = async {
            let impatient = client.clone().timeout(Duration::from_millis(500)).sharded::<Request>("diary").unwrap();
            let began = std::time::Instant::now();
            // A slow machine may miss the two seconds in which the host refuses the call.
            until(async || impatient.call(&neighbour, Request::Fence).await.is_err() || began.elapsed().as_secs() > 2)
                .await;
            assert_eq!(diaries.call(&neighbour, Request::Fence).await, Ok(first_token));
            drop(closed);
        };
        tokio::join!(cluster.shutdown(host, LONG), meanwhile);
        assert_eq!(diary.of("ada").last(), Some(&Entry::Stop));
    });
}

#[test]
#[ignore = "slow"]
fn a_key_moves_while_another_actor_of_its_shard_is_busy() {
    with_diaries(3, Sharded::new("diary").stop_timeout(Duration::from_hours(1)), async |mut cluster, diary| {
        let (client, closed) = (cluster.client(0), diary.gate.lock().await);
        let (diaries, shards) = (diaries(&client), client.shards("diary", 256));
        cluster.shutdown(2, LONG).await;
        host_of(&client, 2, "").await;
        let busy = Vec::from_iter((0..50).map(|number| format!("busy-{number}")));
        for key in &busy {
            diaries.send(key, Request::Wait(Vec::new())).await.unwrap();
        }
        until(async || busy.iter().all(|key| diary.of(key).contains(&Entry::Waiting))).await;

        cluster.restart(2).await.unwrap();
        let moving = async || {
            let set = shards.holders().await.unwrap();
            let grants = busy.iter().map(|key| (key, set.holder(shards.shard_of(key)).unwrap().1));
            Vec::from_iter(grants.filter(|(_, grant)| grant.is_revoked)).pop()
        };
        until(async || moving().await.is_some()).await;
        let (key, grant) = moving().await.unwrap();
        let neighbour = (0..).map(|number| format!("k{number}")).find(|it| shards.shard_of(it) == grant.shard).unwrap();
        diaries.send(key, Request::Note(1)).await.unwrap();
        // The old host serves the key until it hears of the revocation.
        until(async || diaries.call(&neighbour, Request::Fence).await.unwrap() > grant.fence.0).await;
        assert_eq!(diary.of(key), [Entry::Start(grant.fence), Entry::Waiting]);

        drop(closed);
        diaries.flush().await;
        assert_matches!(diary.of(key)[2..], [Entry::Stop, Entry::Start(next), Entry::Note(1)] if next > grant.fence);
    });
}
