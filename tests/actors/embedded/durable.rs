//! Durable actors: failures of handlers and of hosts, effects, and states of other versions.

use std::assert_matches;
use std::marker::PhantomData;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::try_join_all;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tenure::actor::{ActorError, ActorFailure, DurableActor, MessageId, Turn};
use tenure::prelude::*;
use tenure_sdk::client::ClientInternals as _;
use tenure_state::{Query, Stalls};

use super::{LONG, index_of, until, with_cluster};

/// An actor that does what its message says.
#[derive(Clone, Default)]
struct Puppet {
    is_mended: Arc<AtomicBool>,
}

#[derive(Clone, Serialize, Deserialize)]
enum Step {
    Add(f64),
    DivideByZero,
    Send(String, Vec<Step>),
    Submit,
    Timer(u64, Vec<Step>),
    Delete,
    FailUntilMended,
    Panic,
    Hang,
    Block,
}
use Step::*;

#[task]
async fn noted(key: String) -> Result<String, TaskError> {
    Ok(key)
}

impl DurableActor for Puppet {
    const KIND: &'static str = "puppet";
    const TIMEOUT: Duration = Duration::from_secs(2);
    type State = f64;
    type Message = Vec<Step>;
    type Reply = f64;

    async fn handle(&self, turn: &mut Turn<Self>, steps: Vec<Step>, sum: &mut f64) -> Result<f64, ActorError> {
        for step in steps {
            match step {
                Add(more) => *sum += more,
                DivideByZero => *sum /= 0.0,
                Send(to, steps) => turn.send::<Self>(to, steps),
                Submit => turn.submit::<noted>(turn.key().to_owned()),
                Timer(ms, steps) => turn.set_timer("t", Duration::from_millis(ms), steps),
                Delete => turn.delete(),
                FailUntilMended if self.is_mended.load(Ordering::SeqCst) => {}
                FailUntilMended => return Err(ActorError::new("broken")),
                Panic => panic!("on purpose"),
                Hang => std::future::pending().await,
                Block => std::thread::sleep(Self::TIMEOUT),
            }
        }
        Ok(*sum)
    }
}

#[test]
fn a_turn_is_recorded_whole_or_not_at_all() {
    let puppet = Puppet::default();
    with_cluster(
        |nodes| nodes.nodes(1).task::<noted>().actor(puppet.clone()),
        async |cluster| {
            let client = cluster.client(0).timeout(LONG);
            let (a, b, kind) = (client.actor::<Puppet>("a"), client.actor::<Puppet>("b"), client.actors("puppet"));
            let effects =
                |last| vec![Add(1.0), Send("b".into(), vec![Add(2.0)]), Submit, Timer(1, vec![Add(4.0)]), last];
            for (last, text) in [
                (FailUntilMended, "broken"),
                (Panic, "panicked: on purpose"),
                (Hang, "longer than 2s"),
                (Block, "longer than 2s"),
                (DivideByZero, "cannot be read back"),
                (Send(String::new(), vec![]), "must not be empty"),
            ] {
                let error = a.call(effects(last)).await.unwrap_err();
                assert!(error.to_string().contains(text) && !error.maybe_applied(), "{error}");
            }
            assert_matches!(kind.call("a", "7").await, Err(Error::Actor(ActorFailure::UnreadableMessage(_))));

            // A message without a caller is set aside, and the call behind it proceeds.
            let id = a.send(effects(FailUntilMended)).await.unwrap();
            assert_eq!(a.call(vec![]).await, Ok(0.0));
            assert_eq!(kind.list("", 10).await, Ok(vec![]));
            assert_eq!(client.tasks(TaskId(0), 10).await, Ok(vec![]));
            let dead = kind.dead_letters(MessageId(0), 10).await.unwrap();
            assert_eq!((dead.len(), dead[0].id, dead[0].failure.to_string()), (1, id, "broken".into()));

            puppet.is_mended.store(true, Ordering::SeqCst);
            assert_eq!(kind.retry_dead([id, id]).await, Ok(1));
            until(async || a.state().await == Ok(Some(5.0))).await;
            assert_eq!(b.call(vec![]).await, Ok(2.0));
            assert_eq!(client.task(TaskId(1)).result().await.unwrap(), r#""a""#);

            a.call(vec![Timer(3_600_000, vec![]), Delete]).await.unwrap();
            assert_eq!(kind.remove("a").await, Err(Error::NotFound));
        },
    );
}

#[test]
#[ignore = "slow"]
fn each_call_counts_once_while_its_host_is_paused_cut_off_and_killed() {
    with_cluster(
        |nodes| nodes.actor(Puppet::default()),
        async |mut cluster| {
            let mut sums = Vec::new();
            for fault in ["pause", "cut", "kill"] {
                let client = cluster.client(0).timeout(LONG);
                until(async || client.actor_kinds("", 1).await.unwrap().iter().any(|kind| kind.hosts == 3)).await;
                let host = index_of(&client.actors("puppet").inspect("a").await.unwrap().host.unwrap().0);
                let a = cluster.client((host + 1) % 3).timeout(LONG).actor::<Puppet>("a");
                let mut calls: Vec<_> = (0..300).map(|_| tokio::spawn(a.call(vec![Add(1.0)]).into_future())).collect();
                sums.push(calls.remove(0).await.unwrap());
                match fault {
                    "pause" => cluster.pause(host),
                    "cut" => cluster.partition([&[host], &[(host + 1) % 3, (host + 2) % 3]]),
                    _ => cluster.kill(host),
                }
                sums.extend(try_join_all(calls).await.unwrap());
                sums.push(a.call(vec![Add(1.0)]).await);
                cluster.resume(host);
                cluster.heal();
            }
            let mut sums: Vec<u64> = sums.into_iter().map(|sum| sum.unwrap() as u64).collect();
            sums.sort();
            assert_eq!(sums, Vec::from_iter(1..=903));
        },
    );
}

/// The next version of the same actor type, whose state is a string.
struct Successor;

impl DurableActor for Successor {
    const KIND: &'static str = "puppet";
    const VERSION: u32 = 2;
    type State = String;
    type Message = ();
    type Reply = String;

    async fn handle(&self, _: &mut Turn<Self>, (): (), text: &mut String) -> Result<String, ActorError> {
        Ok(text.clone())
    }

    fn upgrade(version: u32, json: &[u8]) -> Result<String, ActorError> {
        let sum = u8::try_from(serde_json::from_slice::<f64>(json)? as i64)?;
        Ok(format!("{sum} of version {version}"))
    }
}

#[tokio::test]
async fn a_state_is_upgraded_or_refused_and_never_reset() {
    let folder = tempfile::tempdir().unwrap();
    let builder = || Node::builder("versions").data_dir(folder.path());
    let is_unreadable = |error| matches!(error, Error::Actor(ActorFailure::UnreadableState(_)));
    let twice = builder().actor(Puppet::default()).actor(Successor).start().await.unwrap_err();
    assert!(twice.to_string().contains("registered twice"), "{twice}");

    let node = builder().actor(Puppet::default()).start().await.unwrap();
    for (key, sum) in [("good", 7.0), ("bad", -7.0)] {
        node.client().timeout(LONG).actor::<Puppet>(key).call(vec![Add(sum)]).await.unwrap();
    }
    node.shutdown(LONG).await;

    let node = builder().actor(Successor).start().await.unwrap();
    node.ready().await;
    assert_eq!(node.client().actor_kinds("", 1).await.unwrap()[0].hosts, 1);
    let call = |key| node.client().timeout(LONG).actor::<Successor>(key).call(());
    assert_eq!(call("good").await.unwrap(), "7 of version 1");
    assert!(call("bad").await.is_err_and(is_unreadable));
    node.shutdown(LONG).await;

    let node = builder().actor(Puppet::default()).start().await.unwrap();
    let call = |key| node.client().timeout(LONG).actor::<Puppet>(key).call(vec![]);
    assert!(call("good").await.is_err_and(is_unreadable));
    let read = node.client().actor::<Puppet>("good").state().await;
    assert!(read.unwrap_err().to_string().contains("it has version 2"));
    assert_eq!(call("bad").await, Ok(-7.0));
    node.shutdown(LONG).await;
}

/// An actor type whose state is `S`, always with the same version. A message merges JSON into the state.
struct Person<S>(PhantomData<fn() -> S>);

#[derive(Default, Serialize, Deserialize)]
struct Old {
    name: String,
}

#[derive(Default, Serialize, Deserialize)]
struct New {
    name: String,
    #[serde(default)]
    email: String,
}

impl<S: Default + Serialize + DeserializeOwned + std::marker::Send + 'static> DurableActor for Person<S> {
    const KIND: &'static str = "person";
    type State = S;
    type Message = (String, String);
    type Reply = Value;

    async fn handle(
        &self,
        _: &mut Turn<Self>,
        (field, value): Self::Message,
        state: &mut S,
    ) -> Result<Value, ActorError> {
        let mut json = serde_json::to_value(&*state)?;
        json[field] = value.into();
        *state = serde_json::from_value(json.clone())?;
        Ok(json)
    }
}

#[tokio::test]
#[ignore = "slow"]
async fn old_code_leaves_a_state_with_new_fields_to_newer_code() {
    let folder = tempfile::tempdir().unwrap();
    let builder = || Node::builder("fields").data_dir(folder.path());
    let set = |field: &str, value: &str| (field.to_owned(), value.to_owned());

    let node = builder().actor(Person::<New>(PhantomData)).start().await.unwrap();
    node.client().timeout(LONG).actor::<Person<New>>("ada").call(set("email", "a@b")).await.unwrap();
    node.shutdown(LONG).await;

    let node = builder().actor(Person::<Old>(PhantomData)).start().await.unwrap();
    let client = node.client().timeout(LONG);
    let ada = client.actor::<Person<Old>>("ada");
    let why = ada.call(set("name", "lost")).await.unwrap_err();
    assert!(why.to_string().contains("would drop its field `email`") && !why.maybe_applied(), "{why}");
    assert_eq!(ada.state().await.unwrap().unwrap().name, "", "reading loses nothing");
    client.actor::<Person<Old>>("bob").call(set("name", "Bob")).await.unwrap();
    // A message is reported as stuck only after the tries that would make it a dead letter.
    ada.send(set("name", "Ada")).await.unwrap();
    let stalls = async || Stalls::try_from(client.read(Query::Stalls { prefix: "".into() }).await.unwrap()).unwrap();
    until(async || !stalls().await.actors.is_empty()).await;
    node.shutdown(LONG).await;

    let node = builder().actor(Person::<New>(PhantomData)).start().await.unwrap();
    let ada = node.client().timeout(LONG).actor::<Person<New>>("ada");
    assert_eq!(ada.call(set("other", "")).await.unwrap(), json!({ "name": "Ada", "email": "a@b", "other": "" }));
    node.shutdown(LONG).await;
}
