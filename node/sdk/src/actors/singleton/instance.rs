//! The life of one instance of a singleton on the node that holds its grant.
//!
//! # Invariants
//!
//! * The host hears of the stop only after the actor's task has ended, and after its replies.
//! * After an instance has ended by itself, its node leaves the set of hosts. So the next node gets its turn.

use std::sync::Arc;
use std::time::{Duration, Instant};

use protocol::Fence;
use protocol::hosting::HostInput;
use protocol::state::{ActorFailure, ActorId, ActorMessage, MessageBatch, ShardAction};
use ractor::{Actor, ActorRef, ActorStatus, Message};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinSet;

use super::envelope;
use super::guarded::Guarded;
use crate::actors::host::{Hosted, Jobs, Member, Runner};
use crate::error::Error;

/// Returns a singleton, as a node hosts it.
pub fn hosted<A: Actor>(name: &str, make: impl Fn(Fence) -> (A, A::Arguments) + Send + Sync + 'static) -> Hosted {
    let make: Make<A> = Arc::new(make);
    Hosted::new(ActorId::singleton(name).kind, 0, move |member| {
        Box::new(Singleton { make: make.clone(), member, batches: None })
    })
}

type Make<A> = Arc<dyn Fn(Fence) -> (A, <A as Actor>::Arguments) + Send + Sync>;

struct Singleton<A: Actor> {
    make: Make<A>,
    member: Member,
    /// The way to the instance, for one batch at a time. The instance stops when this is dropped.
    batches: Option<mpsc::UnboundedSender<MessageBatch>>,
}

/// A running actor. It is killed when this is dropped.
struct Instance<M> {
    actor: ActorRef<M>,
    member: Member,
    replies: JoinSet<()>,
}

impl<A: Actor> Runner for Singleton<A> {
    fn start(&mut self, fence: Fence, jobs: &mut Jobs) {
        let (sender, batches) = mpsc::unbounded_channel();
        self.batches = Some(sender);
        jobs.spawn(live(self.make.clone(), fence, self.member.clone(), batches));
    }

    fn run(&mut self, batch: MessageBatch, _: &mut Jobs) {
        // An instance that has ended reports that itself.
        self.batches.as_ref().map(|batches| batches.send(batch));
    }

    fn stop(&mut self, _: Fence) {
        self.batches = None;
    }
}

async fn live<A: Actor>(
    make: Make<A>,
    fence: Fence,
    member: Member,
    batches: mpsc::UnboundedReceiver<MessageBatch>,
) -> Result<(), Error> {
    member.session.step(false).map_err(|_| Error::SessionExpired { maybe_applied: false })?;
    let (actor, arguments) = make(fence);
    let guarded = Guarded { actor, member: member.clone(), fence };
    let (actor, mut task) =
        Actor::spawn(None, guarded, arguments).await.map_err(|why| Error::Invalid(why.to_string()))?;
    tracing::info!(%fence, "{} runs on this node", member.kind);
    member.tell(HostInput::Capacity(1));
    member.tell(HostInput::Started(fence));

    let mut instance = Instance { actor, member: member.clone(), replies: JoinSet::new() };
    let was_stopped = tokio::select! {
        _ = &mut task => false,
        () = instance.serve(batches) => instance.actor.drain().is_ok() & task.await.is_ok(),
    };
    member.tell(HostInput::Ending(fence));
    let _ = tokio::time::timeout(LAST_REPLIES, std::mem::take(&mut instance.replies).join_all()).await;
    if !was_stopped {
        tracing::warn!(%fence, "{} has ended by itself, and starts again", member.kind);
        member.change(ShardAction::Drain).await?;
    }
    member.tell(HostInput::Stopped(fence));
    Ok(())
}

impl<M: Message> Instance<M> {
    /// Passes batches on. The next one stays in the log until the actor has handled this one.
    async fn serve(&mut self, mut batches: mpsc::UnboundedReceiver<MessageBatch>) {
        while let Some(MessageBatch { fence, stamp, messages, .. }) = batches.recv().await {
            let began = Instant::now();
            messages.iter().for_each(|message| self.pass(fence, message));
            self.handled().await;
            if self.actor.get_status() < ActorStatus::Draining {
                let growth = BATCH_TIME.div_duration_f64(began.elapsed()).min(GROWTH_MAX);
                self.member.tell(HostInput::Capacity((messages.len() as f64 * growth) as usize));
                self.member.tell(HostInput::Ran { fence, stamp, turns: None });
            }
            while self.replies.try_join_next().is_some() {}
        }
    }

    /// Waits until the actor has handled all that is in its mailbox. For that, it gets a call that cannot be decoded,
    /// which ractor drops in its turn. A count of handled messages would include those that the actor sends itself.
    async fn handled(&self) {
        let (port, dropped) = oneshot::channel();
        if envelope::undecodable::<M>(port.into()).is_some_and(|call| self.actor.send_serialized(call).is_ok()) {
            let _ = dropped.await;
        }
    }

    /// Puts a message into the actor's own mailbox.
    fn pass(&mut self, fence: Fence, &ActorMessage { id, ref body, is_call }: &ActorMessage) {
        let (port, reply) = oneshot::channel::<Vec<u8>>();
        if is_call {
            let member = self.member.clone();
            self.replies.spawn(async move {
                let dropped = |_| ActorFailure::Failed("the singleton has dropped the call".into());
                member.tell(HostInput::Reply(fence, id, reply.await.map(Into::into).map_err(dropped)));
            });
        }
        match envelope::open(body, is_call.then(|| port.into())) {
            Ok(message) => drop(self.actor.cast(message)),
            Err(why) => tracing::warn!(%why, "a message for {} is dropped", self.member.kind),
        }
    }
}

impl<M> Drop for Instance<M> {
    fn drop(&mut self) {
        self.actor.kill();
    }
}

/// The time that a batch should take, judged by the last one. A drain must wait for it, and a crash loses it.
const BATCH_TIME: Duration = Duration::from_millis(50);

/// The greatest factor by which a batch is longer than the last one.
const GROWTH_MAX: f64 = 4.0;

/// The time to wait for replies after the end of an actor, which may have given their ports to other tasks.
const LAST_REPLIES: Duration = Duration::from_secs(1);
