//! A sharded actor that writes down what happens to each key.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use parking_lot::Mutex;
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, RpcReplyPort};
use tenure::actor::ActorCx;
use tenure::prelude::*;

use super::relays::Relay;
use super::{LONG, diaries, remind};

#[derive(Clone, Default)]
pub(super) struct Diary {
    entries: Arc<Mutex<BTreeMap<String, Vec<Entry>>>>,
    /// The test locks this to hold up handlers.
    pub(super) gate: Arc<tokio::sync::Mutex<()>>,
    /// True while all starts fail.
    pub(super) is_broken: Arc<AtomicBool>,
    pub(super) parked: Arc<Mutex<Vec<RpcReplyPort<u64>>>>,
    pub(super) child: Arc<Mutex<Option<ActorCell>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Start(Fence),
    Note(u32),
    Waiting,
    Stop,
}

#[derive(tenure::actor::Message)]
pub(super) enum Request {
    Note(u32),
    /// Sends a note to another key.
    Forward(String, u32),
    /// Waits until the test opens the gate.
    Wait(Vec<u8>),
    /// Sends itself `Wait`.
    WaitAlone,
    Fail,
    Stop,
    Drain,
    #[rpc]
    Fence(RpcReplyPort<u64>),
    /// Waits until the test opens the gate, and then calls another key.
    #[rpc]
    Ask(String, RpcReplyPort<u64>),
    /// Reads the key of the cluster that has the actor's name.
    #[rpc]
    Read(RpcReplyPort<Vec<u8>>),
    /// Keeps the port without a reply.
    #[rpc]
    Park(RpcReplyPort<u64>),
    /// Spawns a linked child.
    #[rpc]
    Adopt(RpcReplyPort<bool>),
    /// Spawns a linked child that hangs in a message, drains it, and fails.
    #[rpc]
    Abandon(RpcReplyPort<bool>),
    /// Does the same as `Ask`, in a task of its own for which the handler waits.
    #[rpc]
    Delegate(String, RpcReplyPort<u64>),
    /// Does the same as `Ask`, through a durable actor.
    #[rpc]
    AskByTurn(String, RpcReplyPort<u64>),
    /// Does the same as `Ask`, through a task of the cluster.
    #[rpc]
    AskByTask(String, RpcReplyPort<u64>),
    #[rpc]
    Panic(RpcReplyPort<u64>),
    /// Writes the key of the cluster that has the actor's name, if the node holds the actor's shard.
    #[rpc]
    Save(RpcReplyPort<bool>),
    /// Keeps the port until the instance ends, and writes a note.
    #[rpc]
    Keep(RpcReplyPort<u64>),
    /// Publishes a number with padding of this length. Replies with false if that has failed.
    #[rpc]
    Publish(u32, u32, RpcReplyPort<bool>),
    #[rpc]
    Subscribers(RpcReplyPort<u64>),
}

struct Child;

type Outcome<T> = Result<T, ActorProcessingErr>;

impl Actor for Diary {
    type Msg = Request;
    type State = ActorCx;
    type Arguments = ActorCx;

    async fn pre_start(&self, _: ActorRef<Request>, cx: ActorCx) -> Outcome<ActorCx> {
        if self.is_broken.load(Ordering::SeqCst) {
            return Err("no database".into());
        }
        self.write(&cx, Entry::Start(cx.fence()));
        Ok(cx)
    }

    async fn handle(&self, myself: ActorRef<Request>, request: Request, cx: &mut ActorCx) -> Outcome<()> {
        match request {
            Request::Note(number) => self.write(cx, Entry::Note(number)),
            Request::Forward(key, number) => diaries(cx.client()).send(key, Request::Note(number)).await?,
            Request::Wait(_) => self.wait(cx).await,
            Request::WaitAlone => myself.cast(Request::Wait(Vec::new()))?,
            Request::Fail => return Err("on purpose".into()),
            Request::Stop => myself.stop(None),
            Request::Drain => myself.drain()?,
            Request::Fence(reply) => drop(reply.send(cx.fence().0)),
            Request::Ask(key, reply) => {
                self.wait(cx).await;
                reply.send(diaries(cx.client()).call(key, Request::Fence).await?)?;
            }
            Request::Read(reply) => reply.send(cx.client().kv().get(cx.key()).await?.ok_or("no key")?.value.into())?,
            Request::Park(reply) => self.parked.lock().push(reply),
            Request::Adopt(reply) => {
                let (child, _) = Actor::spawn_linked(None, Child, (), myself.get_cell()).await?;
                *self.child.lock() = Some(child.get_cell());
                reply.send(true)?;
            }
            Request::Abandon(_reply) => {
                let (child, _) = Actor::spawn_linked(None, Child, (), myself.get_cell()).await?;
                *self.child.lock() = Some(child.get_cell());
                child.cast(())?;
                child.drain()?;
                return Err("on purpose".into());
            }
            Request::Delegate(key, reply) => {
                self.wait(cx).await;
                let diaries = diaries(cx.client());
                reply.send(tokio::spawn(async move { diaries.call(key, Request::Fence).await }).await??)?;
            }
            Request::AskByTurn(key, reply) => {
                self.wait(cx).await;
                let relay = cx.client().clone().timeout(LONG).actor::<Relay>(cx.key());
                reply.send(relay.call(Some(key)).await?)?;
            }
            Request::AskByTask(key, reply) => {
                self.wait(cx).await;
                let task = cx.client().submit::<remind>(key).await?;
                reply.send(task.result().await.unwrap())?;
            }
            Request::Keep(reply) => {
                tokio::spawn(async move {
                    let _ = myself.wait(None).await;
                    drop(reply);
                });
                self.write(cx, Entry::Note(0));
            }
            Request::Publish(number, padding, reply) => {
                let _ = reply.send(cx.publish(&(number, " ".repeat(padding as usize))).is_ok());
            }
            Request::Subscribers(reply) => drop(reply.send(cx.subscribers() as u64)),
            Request::Panic(_reply) => panic!("on purpose"),
            Request::Save(reply) => {
                let (kv, save) = (cx.client().kv(), tenure::kv::put(cx.key(), "saved"));
                reply.send(kv.txn().when(cx.condition()).then(save).await?.held)?;
            }
        }
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Request>, cx: &mut ActorCx) -> Outcome<()> {
        if cx.key() == "saver" {
            let relay = cx.client().actor::<Relay>("saved");
            relay.call(None).await?;
        }
        self.write(cx, Entry::Stop);
        Ok(())
    }
}

impl Actor for Child {
    type Msg = ();
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<()>, (): ()) -> Outcome<()> {
        Ok(())
    }

    async fn handle(&self, _: ActorRef<()>, (): (), (): &mut ()) -> Outcome<()> {
        std::future::pending().await
    }
}

impl Diary {
    pub(super) fn of(&self, key: &str) -> Vec<Entry> {
        self.entries.lock().get(key).cloned().unwrap_or_default()
    }

    pub(super) fn notes(&self, key: &str) -> Vec<u32> {
        self.of(key)
            .into_iter()
            .filter_map(|it| if let Entry::Note(number) = it { Some(number) } else { None })
            .collect()
    }

    /// Returns the fencing token of each instance.
    pub(super) fn tokens(&self, key: &str) -> Vec<Fence> {
        self.of(key)
            .into_iter()
            .filter_map(|it| if let Entry::Start(token) = it { Some(token) } else { None })
            .collect()
    }

    async fn wait(&self, cx: &ActorCx) {
        self.write(cx, Entry::Waiting);
        drop(self.gate.lock().await);
    }

    fn write(&self, cx: &ActorCx, entry: Entry) {
        self.entries.lock().entry(cx.key().to_owned()).or_default().push(entry);
    }
}
