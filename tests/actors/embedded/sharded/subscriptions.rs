//! The events of sharded actors, and their subscribers.

use std::assert_matches;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure::actor::{ActorFailure, Next, Sharded, Subscription};
use tenure::prelude::*;
use tenure_protocol::version::Version;

use super::diary::{Diary, Entry, Request};
use super::{LONG, diaries, host_of, on_one_and_three_nodes, until, with_diaries};
use crate::support::{Turn, runtime};

/// A number, and padding.
type Events = Subscription<(u32, String)>;

async fn subscribe(client: &Client) -> Events {
    diaries(client).subscribe("ada").await.unwrap()
}

async fn publish(client: &Client, number: u32, padding: u32) {
    diaries(client).call("ada", |reply| Request::Publish(number, padding, reply)).await.unwrap();
}

async fn subscribers(client: &Client) -> u64 {
    diaries(client).call("ada", Request::Subscribers).await.unwrap()
}

/// Returns the number of the next event, or `None` for a gap.
async fn next(events: &mut Events) -> Option<u32> {
    match events.next().await.unwrap().unwrap() {
        Next::Event((number, _)) => Some(number),
        Next::Gap => None,
    }
}

#[test]
#[ignore = "slow"]
fn every_process_gets_the_later_events_in_order() {
    on_one_and_three_nodes("diary".into(), async |cluster, _| {
        let mut clients = Vec::from_iter((0..cluster.nodes()).map(|index| cluster.client(index)));
        clients.push(cluster.connect().await.unwrap());
        let mut all = Vec::new();
        for client in clients.iter().chain(&clients) {
            publish(client, all.len() as u32, 0).await;
            all.push(subscribe(client).await);
            assert_eq!(subscribers(client).await, all.len() as u64);
        }
        for number in all.len() as u32..100 {
            publish(&clients[0], number, 0).await;
        }
        for (first, events) in (1..).zip(&mut all) {
            for number in first..100 {
                assert_eq!(next(events).await, Some(number));
            }
        }
        all.truncate(1);
        until(async || subscribers(&clients[0]).await == 1).await;
    });
}

#[test]
fn a_subscription_starts_its_actor_and_keeps_it_running() {
    with_diaries(1, Sharded::new("diary").idle_timeout(Duration::from_millis(50)), async |cluster, diary| {
        let client = cluster.client(0);
        let events = subscribe(&client).await;
        // This actor becomes idle later.
        diaries(&client).send("bob", Request::Note(0)).await.unwrap();
        until(async || diary.of("bob").contains(&Entry::Stop)).await;
        assert_matches!(diary.of("ada")[..], [Entry::Start(_)]);
        drop(events);
        until(async || diary.of("ada").contains(&Entry::Stop)).await;
    });
}

#[test]
#[ignore = "slow"]
fn the_stream_continues_after_a_failure_a_move_and_a_crash() {
    with_diaries(3, Sharded::new("diary").fast_release(), async |mut cluster, diary| {
        let client = cluster.connect().await.unwrap().timeout(LONG);
        let mut events = subscribe(&client).await;
        let mut continues = async |number: u32| {
            assert_eq!(next(&mut events).await, None);
            assert!(diary.tokens("ada").len() > number as usize, "the subscriber has started the actor again");
            // A lost link or a further move may cause more gaps.
            loop {
                let _ = diaries(&client).call("ada", |reply| Request::Publish(number, 0, reply)).await;
                if let Some(received) = next(&mut events).await {
                    return assert_eq!(received, number);
                }
            }
        };
        diaries(&client).send("ada", Request::Fail).await.unwrap();
        continues(1).await;

        let host = host_of(&client, 3, "ada").await;
        cluster.shutdown(host, LONG).await;
        continues(2).await;

        cluster.restart(host).await.unwrap();
        let host = host_of(&client, 3, "ada").await;
        let mut events = subscribe(&cluster.client((host + 1) % 3)).await;
        cluster.kill(host);
        assert_eq!(next(&mut events).await, None);
        publish(&cluster.client((host + 1) % 3), 3, 0).await;
        assert_eq!(next(&mut events).await, Some(3));
    });
}

#[test]
#[ignore = "slow"]
fn a_slow_subscriber_gets_a_gap_and_delays_no_other() {
    on_one_and_three_nodes("diary".into(), async |cluster, _| {
        let client = cluster.client(0);
        let (mut slow, mut fast) = (subscribe(&client).await, subscribe(&client).await);
        for number in 0..40 {
            publish(&client, number, 500_000).await;
            assert_eq!(next(&mut fast).await, Some(number));
        }
        assert_eq!(next(&mut slow).await, None);
        publish(&client, 40, 0).await;
        assert_eq!(next(&mut slow).await, Some(40));
    });
}

#[test]
#[ignore = "slow"]
fn the_subscribers_and_callers_of_a_dead_process_end() {
    with_diaries(3, "diary".into(), async |mut cluster, diary| {
        let host = host_of(&cluster.client(0), 3, "ada").await;
        let (client, doomed) = (cluster.client(host), cluster.client((host + 1) % 3));
        let mut events = subscribe(&doomed).await;
        let patient = doomed.timeout(60 * LONG).sharded::<Request>("diary").unwrap();
        let _call = tokio::spawn(async move { patient.call("ada", Request::Park).await });
        until(async || !diary.parked.lock().is_empty()).await;
        cluster.kill((host + 1) % 3);
        assert!(events.next().await.unwrap().is_err() && events.next().await.is_none());
        until(async || subscribers(&client).await == 0 && diary.parked.lock()[0].is_closed()).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_subscriber_learns_what_is_wrong() {
    with_diaries(1, "diary".into(), async |cluster, diary| {
        let client = cluster.client(0).timeout(LONG);
        let refusal = async |client: &Client, kind: Sharded| {
            client.sharded::<Request>(kind).unwrap().subscribe::<u32>("ada").await.unwrap_err()
        };
        let other = refusal(&client, Sharded::new("diary").version(2)).await;
        assert!(other.to_string().contains("version 2, but the actor has version 0"), "{other}");
        let impatient = client.clone().timeout(Duration::from_secs(2));
        assert_eq!(refusal(&impatient, "dairy".into()).await, Error::NoHost("dairy".into()));
        diary.is_broken.store(true, Ordering::SeqCst);
        let why = "the actor has failed to start: no database (kind `diary`, key `ada`)";
        assert_eq!(refusal(&client, "diary".into()).await, Error::Actor(ActorFailure::Failed(why.into())));
        diary.is_broken.store(false, Ordering::SeqCst);

        let mut mistyped = diaries(&client).subscribe::<bool>("ada").await.unwrap();
        let too_large = diaries(&client).call("ada", |reply| Request::Publish(0, 1 << 20, reply)).await;
        assert_eq!(too_large, Ok(false));
        for number in 0..2 {
            publish(&client, number, 0).await;
            assert_matches!(mistyped.next().await, Some(Err(Error::Codec(_))));
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_cluster_that_is_not_upgraded_serves_calls_and_refuses_subscriptions() {
    let _turn = Turn::take();
    runtime().block_on(async {
        let builder = Node::builder("older").ephemeral().speaks(Version::FLOOR);
        let node = builder.sharded("diary", |cx| (Diary::default(), cx)).start().await.unwrap();
        publish(&node.client(), 0, 0).await;
        let refusal = diaries(&node.client()).subscribe::<u32>("ada").await.unwrap_err();
        assert!(refusal.to_string().starts_with("this needs cluster version 12"), "{refusal}");
        node.shutdown(LONG).await;
    });
}
