//! Many concurrent messages and replies.

use futures_util::future::try_join_all;
use serde::{Deserialize, Serialize};
use tenure::actor::{ActorError, DurableActor, Turn};
use tenure::testing::TestCluster;
use tenure_sdk::client::ClientInternals as _;

use super::{LONG, index_of, until, with_cluster};

/// An actor that asks others for numbers, and adds up their answers.
struct Survey;

#[derive(Serialize, Deserialize)]
enum Step {
    Ask { from: u64, to: u64 },
    Echo(u64),
    Add,
}

impl DurableActor for Survey {
    const KIND: &'static str = "survey";
    type State = u64;
    type Message = Step;
    type Reply = u64;

    async fn handle(&self, turn: &mut Turn<Self>, step: Step, sum: &mut u64) -> Result<u64, ActorError> {
        match step {
            Step::Ask { from, to } => {
                (from..to).for_each(|it| turn.ask::<Self>(it.to_string(), Step::Echo(it)).then_send(Step::Add));
            }
            Step::Echo(number) => return Ok(number),
            Step::Add => *sum += turn.answer::<u64>().expect("it comes with an answer")?,
        }
        Ok(*sum)
    }
}

pub(super) struct Counter;

#[tenure::actor]
impl Counter {
    const KIND: &str = "counter";
    type State = usize;

    pub fn next(&self, count: &mut usize, _padding: String) -> usize {
        *count += 1;
        *count
    }
}

#[test]
#[ignore = "slow"]
fn ten_thousand_answers_arrive_once_across_a_failover() {
    with_cluster(|nodes| nodes.actor(Survey), async |cluster| survey_across_a_failover(cluster, 10_000).await);
}

#[test]
#[ignore = "slow"]
fn answers_arrive_from_a_host_without_the_log() {
    // At most seven nodes vote.
    with_cluster(
        |nodes| nodes.nodes(8).actor(Survey),
        async |cluster| {
            let (kind, mut keys) = (cluster.client(0).timeout(LONG).actors("survey"), (0..200).cycle());
            until(async || {
                let host = kind.inspect(&keys.next().unwrap().to_string()).await.unwrap().host;
                let Some((node, _)) = host else { return false };
                // Only a node with the log knows its version.
                cluster.client(index_of(&node)).backend().version().await.is_none()
            })
            .await;
            survey_across_a_failover(cluster, 200).await;
        },
    );
}

async fn survey_across_a_failover(mut cluster: TestCluster, answers: u64) {
    let master = cluster.master().await;
    let client = cluster.client(usize::from(master == 0)).timeout(LONG);
    let survey = client.actor::<Survey>("all");
    let ask = |from| survey.send(Step::Ask { from, to: from + 100 }).into_future();
    try_join_all((0..answers).step_by(100).map(ask)).await.unwrap();
    cluster.kill(master);
    until(async || client.actor_kinds("", 1).await.unwrap()[0].counts.waiting == 0).await;
    assert_eq!(survey.call(Step::Ask { from: 0, to: 0 }).await, Ok((0..answers).sum()));
}

#[test]
#[ignore = "slow"]
fn gathering_does_not_change_the_order_of_calls() {
    with_cluster(
        |nodes| nodes.nodes(1).actor(Counter),
        async |cluster| {
            let counter = cluster.client(0).timeout(LONG).to::<Counter>("c");
            let sizes = [0, 2_000, 0, 0, 2_000].into_iter().chain([0; 295]);
            let counts = try_join_all(sizes.map(|size| counter.next("x".repeat(size)).into_future()));
            assert_eq!(tokio::task::unconstrained(counts).await, Ok((1..=300).collect()));
        },
    );
}
