//! The life of one instance of a singleton on the node that holds its grant.
//!
//! # Invariants
//!
//! * The host hears of the stop only after the actor's task has ended, and after its replies.
//! * After an instance has ended by itself, its node leaves the set of hosts. So the next node gets its turn.

use std::sync::Arc;
use std::time::Duration;

use protocol::Fence;
use protocol::hosting::HostInput;
use protocol::state::{ActorFailure, ActorId, ActorMessage, MessageBatch, ShardAction};
use ractor::{Actor, ActorRef, Message};
use tokio::sync::{mpsc, oneshot, watch};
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
    handled: watch::Receiver<u64>,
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
    let ((actor, arguments), (counter, handled)) = (make(fence), watch::channel(0));
    let guarded = Guarded { actor, member: member.clone(), handled: counter };
    let (actor, mut task) =
        Actor::spawn(None, guarded, arguments).await.map_err(|why| Error::Invalid(why.to_string()))?;
    tracing::info!(%fence, "{} runs on this node", member.kind);
    member.tell(HostInput::Started(fence));

    let mut instance = Instance { actor, member: member.clone(), handled, replies: JoinSet::new() };
    let was_stopped = tokio::select! {
        _ = &mut task => false,
        () = instance.serve(batches) => instance.actor.drain().is_ok() & task.await.is_ok(),
    };
    let _ = tokio::time::timeout(LAST_REPLIES, std::mem::take(&mut instance.replies).join_all()).await;
    if !was_stopped {
        tracing::warn!(%fence, "{} has ended by itself, and starts again", member.kind);
        member.change(ShardAction::Drain).await?;
    }
    member.tell(HostInput::Stopped(fence));
    Ok(())
}

impl<M: Message> Instance<M> {
    /// Passes batches on. The next one stays in the log until the actor has handled as many messages as it got.
    async fn serve(&mut self, mut batches: mpsc::UnboundedReceiver<MessageBatch>) {
        while let Some(MessageBatch { fence, stamp, messages, .. }) = batches.recv().await {
            let before = *self.handled.borrow();
            let passed = messages.iter().filter(|message| self.pass(fence, message)).count() as u64;
            if self.handled.wait_for(|count| *count >= before + passed).await.is_ok() {
                self.member.tell(HostInput::Ran { fence, stamp, turns: None });
            }
            while self.replies.try_join_next().is_some() {}
        }
    }

    /// Puts a message into the actor's own mailbox. Returns false if it cannot be read.
    fn pass(&mut self, fence: Fence, &ActorMessage { id, ref body, is_call }: &ActorMessage) -> bool {
        let (port, reply) = oneshot::channel::<Vec<u8>>();
        if is_call {
            let member = self.member.clone();
            self.replies.spawn(async move {
                let dropped = |_| ActorFailure::Failed("the singleton has dropped the call".into());
                member.tell(HostInput::Reply(fence, id, reply.await.map(Into::into).map_err(dropped)));
            });
        }
        let opened = envelope::open(body, is_call.then(|| port.into()));
        let opened = opened.inspect_err(|why| tracing::warn!(%why, "a message for {} is dropped", self.member.kind));
        opened.map(|message| self.actor.cast(message)).is_ok()
    }
}

impl<M> Drop for Instance<M> {
    fn drop(&mut self) {
        self.actor.kill();
    }
}

/// The time to wait for replies after the end of an actor, which may have given their ports to other tasks.
const LAST_REPLIES: Duration = Duration::from_secs(1);
