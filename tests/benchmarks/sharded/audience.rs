//! Measures what its subscribers cost a publishing actor, and how many events they get per second.
//!
//! Two actors publish: the key `10` has that many subscribers, and so has the key `1000`. The subscribers are spread over
//! all three nodes, and each is a task that decodes every event.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use tenure::actor::{ActorCx, Next, Subscription};
use tenure::{Client, Node};
use tenure_cli::shell::output::ms;
use tenure_lab::bench::figure::Figure;

use super::Outcome;
use super::echo::{ECHOES, Message};

/// The number of the following events of its burst, and padding.
type Event = (u32, String);

/// Publishes a burst of events.
pub fn publish(cx: &ActorCx, count: u32) -> Result<(), tenure::Error> {
    (0..count).rev().try_for_each(|left| cx.publish(&(left, "x".repeat(56))))
}

/// Starts this node's share of the subscribers.
pub async fn subscribe(client: &Client, node: usize) -> Outcome {
    let echoes = client.clone().timeout(Duration::from_mins(1)).sharded::<Message>(ECHOES)?;
    for size in SIZES {
        let share = (node..size).step_by(3).count();
        let unfinished = Arc::new(AtomicUsize::new(share));
        for _ in 0..share {
            let events = echoes.subscribe(size.to_string()).await?;
            tokio::spawn(read(events, client.clone(), node, unfinished.clone()));
        }
    }
    client.kv().put(format!("subscribed/{node}"), "").await?;
    Ok(())
}

/// Reads events. The last subscriber of the node to finish the long burst reports that.
async fn read(mut events: Subscription<Event>, client: Client, node: usize, unfinished: Arc<AtomicUsize>) {
    let mut is_in_burst = false;
    while let Some(Ok(next)) = events.next().await {
        let Next::Event((left, _)) = next else { panic!("a subscriber has got a gap") };
        is_in_burst |= left > 0;
        if is_in_burst && left == 0 && unfinished.fetch_sub(1, Ordering::Relaxed) == 1 {
            client.kv().put(format!("finished/{node}"), "").await.expect("the cluster responds");
        }
    }
}

pub async fn measure(node: &Node) -> Outcome<Vec<Figure>> {
    let (client, echoes) = (node.client(), node.client().sharded::<Message>(ECHOES)?);
    subscribe(&client, 0).await?;
    all_nodes(&client, "subscribed").await?;

    // The sizes take turns, so that a change in the machine's load affects both.
    let mut times = [const { Vec::new() }; 2];
    for _ in 0..5 {
        for (size, times) in SIZES.into_iter().zip(&mut times) {
            for _ in 0..100 {
                tokio::time::sleep(PAUSE).await;
                let began = Instant::now();
                echoes.call(size.to_string(), |reply| Message::Publish(1, reply)).await?;
                times.push(began.elapsed());
            }
        }
    }
    let [few, many] = times.map(|mut times| *times.select_nth_unstable(250).1);

    let began = Instant::now();
    echoes.call("1000", |reply| Message::Publish(BURST, reply)).await?;
    all_nodes(&client, "finished").await?;
    let rate = f64::from(BURST) / began.elapsed().as_secs_f64();
    Ok(vec![
        Figure::new("sharded.publish_10.p50", ms(few), "ms"),
        Figure::new("sharded.publish_1000.p50", ms(many), "ms"),
        Figure::new("sharded.events_1000.per_s", rate, "1/s"),
    ])
}

/// Waits until all three nodes have written their key with this prefix.
async fn all_nodes(client: &Client, prefix: &str) -> Outcome {
    let began = Instant::now();
    for node in 0..3 {
        while client.kv().get(format!("{prefix}/{node}")).await?.is_none() {
            if began.elapsed() > Duration::from_mins(5) {
                return Err(format!("node {node} has not {prefix}").into());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
    Ok(())
}

const SIZES: [usize; 2] = [10, 1000];

/// The pause between two calls, as in a game with 50 moves per second.
const PAUSE: Duration = Duration::from_millis(20);

/// The number of events from which the rate is computed.
const BURST: u32 = 2000;
