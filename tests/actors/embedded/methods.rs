//! Actors with methods: rejections, retries, internal methods and answers.

use std::assert_matches;
use std::collections::HashSet;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use tenure::actor::{ActorError, ActorRetry, CallError, MessageId, MethodError, Turn};
use tenure::prelude::*;

use super::{LONG, until, with_cluster};

#[derive(Default)]
struct Stock {
    tries: AtomicU32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("only {0} are left")]
struct SoldOut(u32);

#[tenure::actor]
impl Stock {
    const KIND: &str = "stock";
    const RETRY: ActorRetry = ActorRetry::tries(3).backoff(Duration::ZERO, Duration::ZERO);
    type State = u32;

    pub fn add(&self, left: &mut u32, #[serde(default)] count: u32, _note: Option<String>) -> u32 {
        *left += count;
        *left
    }

    pub fn take(&self, left: &mut u32, turn: &Turn<Self>, count: String) -> Result<MessageId, MethodError<SoldOut>> {
        self.tries.fetch_add(1, Ordering::SeqCst);
        *left = left.checked_sub(count.parse()?).ok_or(SoldOut(*left))?;
        Ok(turn.id())
    }

    pub async fn supply(&self, turn: &mut Turn<Self>, item: String) -> Result<u32, ActorError> {
        Ok(turn.client().to::<Self>(item).add(1, None).await?)
    }

    pub fn parse(&self, text: String) -> anyhow::Result<u32> {
        anyhow::Context::context(text.parse(), "the count is unreadable")
    }

    pub fn tries(&self) -> u32 {
        self.tries.swap(0, Ordering::SeqCst)
    }
}

struct Order;

#[task]
async fn label(len: usize) -> Result<String, TaskError> {
    if len == 0 { Err(TaskError::fatal("it is empty")) } else { Ok("x".repeat(len)) }
}

#[tenure::actor]
impl Order {
    const KIND: &str = "order";
    type State = HashSet<String>;

    pub async fn place(&self, turn: &mut Turn<Self>) -> Result<(), ActorError> {
        turn.client().status().await?;
        turn.to::<Stock>("tea").take("1".into()).then().taken();
        for len in [0, 2, 200_000] {
            turn.task::<label>(len).then().labelled(len);
        }
        turn.timer("soon", Duration::ZERO).note("timer".into());
        Ok(())
    }

    /// Returns the notes, and changes their order.
    pub fn notes(&self, notes: &mut HashSet<String>) -> HashSet<String> {
        notes.reserve(1_000);
        notes.clone()
    }

    #[internal]
    fn note(&self, notes: &mut HashSet<String>, text: String) {
        assert!(notes.insert(text), "a message has come twice");
    }

    fn taken(&self, notes: &mut HashSet<String>, #[answer] taken: Result<MessageId, CallError<SoldOut>>) {
        self.note(notes, format!("{taken:?}"));
    }

    fn labelled(&self, turn: &mut Turn<Self>, len: usize, #[answer] text: Result<String, Error>) {
        let text = match text {
            Err(Error::TooLarge { .. }) => "too large".into(),
            Err(Error::Task(end)) => end.to_string(),
            text => text.unwrap(),
        };
        turn.to::<Self>("o").note(format!("{len}: {text}"));
    }
}

#[test]
fn a_rejection_is_final_and_typed_and_its_replay_is_the_same_message() {
    with_cluster(
        |nodes| nodes.nodes(1).actor(Stock::default()),
        async |cluster| {
            let client = cluster.client(0).timeout(LONG);
            let tea = client.to::<Stock>("tea");
            assert_matches!(tea.take("many".into()).once("k").await, Err(CallError::Other(Error::Actor(_))));
            assert_eq!(tea.tries().await, Ok(3));

            // The failure has freed its key.
            let take = || tea.take("2".into()).once("k");
            let id = take().send().await.unwrap();
            assert_eq!(take().await, Err(CallError::Rejected(SoldOut(0))));
            assert_matches!(tea.add(5, None).once("k").await, Err(Error::Invalid(why)) if why.contains("`take`"));
            assert_eq!((tea.tries().await, tea.add(5, None).await), (Ok(1), Ok(5)));
            assert_eq!(client.actors("stock").retry_dead([id]).await, Ok(1));
            assert_eq!((take().await, tea.add(0, None).await), (Ok(id), Ok(3)));
        },
    );
}

#[test]
fn answers_come_back_once_and_a_question_writes_nothing() {
    with_cluster(
        |nodes| nodes.task::<label>().actor(Stock::default()).actor(Order),
        async |mut cluster| {
            let master = cluster.master().await;
            let client = cluster.client((master + 1) % 3).timeout(LONG);
            let (order, kind) = (client.to::<Order>("o"), client.actors("order"));
            order.place().await.unwrap();
            cluster.kill(master);
            let expected =
                ["timer", "Err(Rejected(SoldOut(0)))", "0: failed: it is empty", "2: xx", "200000: too large"];
            until(async || order.notes().await.unwrap().len() == expected.len()).await;
            let stored = kind.inspect("o").await.unwrap().state;
            assert_eq!(order.notes().await, Ok(expected.map(String::from).into()));
            assert_eq!(kind.inspect("o").await.unwrap().state, stored);
            assert!(client.actor_kinds("", 9).await.unwrap().iter().all(|kind| kind.counts.dead == 0));
        },
    );
}

#[test]
fn json_reaches_only_the_public_methods_and_a_bad_call_fails_alone() {
    with_cluster(
        |nodes| nodes.nodes(1).actor(Stock::default()).actor(Order),
        async |cluster| {
            let client = cluster.client(0).timeout(LONG);
            let calls = [
                ("stock", "a", r#"{"add":{"count":27,"note":"x"}}"#, "27"),
                ("stock", "b", r#""add""#, "0"),
                ("stock", "", r#""add""#, "must not be empty"),
                ("stock", "c", r#"{"add":2}"#, r#"expected {"count": …, "note": …}"#),
                ("stock", "c", r#"{"add":{"cuont":2}}"#, "unknown field `cuont`"),
                ("order", "c", r#"{"note":{"text":""}}"#, "is internal"),
                ("order", "c", r#""taken""#, "is internal"),
                ("order", "c", r#""plaec""#, "the methods are: place, notes"),
            ];
            let results = join_all(calls.map(|(kind, key, json, _)| client.actors(kind).call(key, json).into_future()));
            for (result, (.., json, expected)) in results.await.into_iter().zip(calls) {
                let is_right = result.as_ref().map_or_else(|it| it.to_string().contains(expected), |it| it == expected);
                assert!(is_right, "{json}: {result:?}");
            }
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_call_that_would_wait_for_its_own_turn_is_refused() {
    with_cluster(
        |nodes| nodes.nodes(1).actor(Stock::default()),
        async |cluster| {
            let client = cluster.client(0).timeout(LONG);
            let tea = client.to::<Stock>("tea");
            assert_eq!(tea.supply("milk".into()).await, Ok(1));
            let error = tea.supply("tea".into()).await.unwrap_err();
            assert!(error.to_string().contains("calls itself"), "{error}");
            assert_eq!(tea.add(0, None).await, Ok(0));
        },
    );
}

#[test]
#[ignore = "slow"]
fn a_method_may_return_an_error_of_anyhow() {
    with_cluster(
        |nodes| nodes.actor(Stock::default()),
        async |cluster| {
            let stock = cluster.client(0).timeout(LONG).to::<Stock>("tea");
            assert_eq!(stock.parse("7".into()).await, Ok(7));
            let why: Error = stock.parse("seven".into()).await.unwrap_err();
            assert_eq!(why.to_string(), "the count is unreadable: invalid digit found in string");
        },
    );
}
