//! Mailboxes that hand messages in batches to a node's own actors. They are unrelated to the mailboxes of durable
//! actors.
//!
//! Sending a ractor message costs more than most steps of a state machine. So the actor receives only one ractor
//! message, `Serve`, whose handler never returns: it loops over a list of messages that this module manages. Senders
//! append to the list, and the first of them wakes the actor, which takes the whole list. Work that a batch needs only
//! once, such as sending the gathered messages of the links, follows at the end of the batch.
//!
//! A thread can opt into *gathering* with `gather_calls_of_this_thread`. Its sends then wake the actor only after the
//! thread's other ready tasks have run, so that their messages form one batch.
//!
//! # Invariants
//!
//! * Messages are handled in the order in which they were sent.
//! * No timer delays a message. A batch contains what has arrived while the actor or the sender was busy.
//! * After [`BATCH_MAX`] messages, the other tasks of the thread get their turn.
//! * Only a kill or a panic ends the actor. A supervisor that stops kills its children.
//! * When the actor has ended, all its messages are dropped. So no caller waits for a response that cannot come.

use std::cell::Cell;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::mem;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use parking_lot::{Mutex, MutexGuard};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef};

use crate::supervisor::child_name;

/// The state and the behaviour of an actor with such a mailbox.
pub(crate) trait Recipient: Send + 'static {
    /// A message to the actor.
    type Message: Send + 'static;
    /// The name of the actor in the supervision tree and in failures.
    const NAME: &'static str;

    /// Handles one message.
    fn handle(&mut self, message: Self::Message);

    /// Finishes a batch of messages, before any other task of the thread runs.
    fn end_batch(&mut self);
}

/// The sending end of a mailbox. Cheap to clone.
pub(crate) struct MailboxSender<M> {
    waiting: Arc<QueuedMessages<M>>,
}

impl<M: Send + 'static> MailboxSender<M> {
    /// Starts an actor under this supervisor, and returns its mailbox.
    pub(crate) async fn spawn<R: Recipient<Message = M>>(recipient: R, supervisor: ActorCell) -> Self {
        let waiting = Arc::new(QueuedMessages(Mutex::new(Some(MailboxQueue {
            messages: Vec::new(),
            is_woken: false,
            waker: None,
        }))));
        let state = RecipientState { recipient: Box::new(recipient), waiting: waiting.clone(), taken: Vec::new() };
        let name = child_name(&supervisor, R::NAME);
        let spawned = Actor::spawn_linked(Some(name), Batching(PhantomData), state, supervisor).await;
        let (actor, _) = spawned.expect("the name is unique, and the start cannot fail");
        // If the actor has ended already, its state closes the mailbox.
        let _ = actor.cast(Serve);
        Self { waiting }
    }

    /// Adds a message. Returns false, and drops the message, if the actor has ended.
    pub(crate) fn send(&self, message: M) -> bool {
        let mut waiting = self.waiting.0.lock();
        let Some(queue) = waiting.as_mut() else { return false };
        queue.messages.push(message);
        if !is_gathering() || queue.messages.len() >= GATHERED_MAX {
            Self::wake(waiting);
        } else if queue.messages.len() == 1 {
            // The first gathered message spawns a task that wakes the actor. Tokio runs this new task after all tasks
            // that are ready, so they can add their messages first.
            drop(waiting);
            let wake = WakeOnDrop(self.clone());
            tokio::spawn(async move { drop(wake) });
        }
        true
    }

    fn wake(mut waiting: MutexGuard<'_, Option<MailboxQueue<M>>>) {
        let Some(queue) = waiting.as_mut().filter(|queue| !queue.messages.is_empty()) else { return };
        queue.is_woken = true;
        if let Some(waker) = queue.waker.take() {
            drop(waiting);
            waker.wake();
        }
    }
}

impl<M> Clone for MailboxSender<M> {
    fn clone(&self) -> Self {
        Self { waiting: self.waiting.clone() }
    }
}

/// Wakes an actor at the end of a task, even if the runtime stops before the task runs.
struct WakeOnDrop<M: Send + 'static>(MailboxSender<M>);

impl<M: Send + 'static> Drop for WakeOnDrop<M> {
    fn drop(&mut self) {
        MailboxSender::wake(self.0.waiting.0.lock());
    }
}

/// Lets the calls of this thread wake the actors only when its other ready tasks have run. So requests that arrive
/// together are handled in one batch. The thread must run a tokio runtime of its own whose tasks never block.
pub fn gather_calls_of_this_thread() {
    IS_GATHERING.set(true);
}

/// Returns true on such a thread, as long as its runtime runs.
fn is_gathering() -> bool {
    IS_GATHERING.get() && tokio::runtime::Handle::try_current().is_ok()
}

thread_local! {
    static IS_GATHERING: Cell<bool> = const { Cell::new(false) };
}

/// The messages that the actor has not taken yet, or `None` after its end.
struct QueuedMessages<M>(Mutex<Option<MailboxQueue<M>>>);

struct MailboxQueue<M> {
    messages: Vec<M>,
    /// True if the actor was woken for these messages.
    is_woken: bool,
    /// The waker of the actor, while it waits.
    waker: Option<Waker>,
}

impl<M> QueuedMessages<M> {
    /// Swaps the queued messages with the empty list `taken`, as soon as the actor has been woken for them.
    fn poll_take(&self, cx: &Context<'_>, taken: &mut Vec<M>) -> Poll<()> {
        let mut waiting = self.0.lock();
        let queue = waiting.as_mut().expect("the queue ends with the actor");
        if !mem::take(&mut queue.is_woken) {
            queue.waker = Some(cx.waker().clone());
            return Poll::Pending;
        }
        mem::swap(&mut queue.messages, taken);
        Poll::Ready(())
    }
}

/// Tells the actor to serve its mailbox until it is killed.
struct Serve;

impl ractor::Message for Serve {}

/// The actor. Its data is in [`RecipientState`].
struct Batching<R>(PhantomData<fn() -> R>);

struct RecipientState<R: Recipient> {
    /// Without the box, an unoptimised build has a copy of the recipient in each of the many stack frames that start an
    /// actor.
    recipient: Box<R>,
    waiting: Arc<QueuedMessages<R::Message>>,
    /// The messages that are being handled. This list is swapped with the queue's list, so neither is allocated again.
    taken: Vec<R::Message>,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<R: Recipient> Actor for Batching<R> {
    type Msg = Serve;
    type State = RecipientState<R>;
    type Arguments = RecipientState<R>;

    async fn pre_start(
        &self,
        _: ActorRef<Serve>,
        state: RecipientState<R>,
    ) -> Result<RecipientState<R>, ActorProcessingErr> {
        Ok(state)
    }

    async fn handle(
        &self,
        _: ActorRef<Serve>,
        _: Serve,
        state: &mut RecipientState<R>,
    ) -> Result<(), ActorProcessingErr> {
        let RecipientState { recipient, waiting, taken } = state;
        loop {
            poll_fn(|cx| waiting.poll_take(cx, taken)).await;
            let mut messages = taken.drain(..);
            loop {
                messages.by_ref().take(BATCH_MAX).for_each(|message| recipient.handle(message));
                recipient.end_batch();
                if messages.len() == 0 {
                    break;
                }
                tokio::task::yield_now().await;
            }
            drop(messages);
            taken.shrink_to(CAPACITY_KEPT);
            // A mailbox that is never empty must not starve the other tasks.
            tokio::task::coop::consume_budget().await;
        }
    }
}

impl<R: Recipient> Drop for RecipientState<R> {
    fn drop(&mut self) {
        // The messages are dropped after the lock is released, because dropping one takes the lock of its link.
        let _unhandled = self.waiting.0.lock().take();
    }
}

/// The maximum number of messages in one batch. With smaller batches, other threads get their results sooner. With
/// larger ones, they are woken less often.
const BATCH_MAX: usize = 64;

/// The number of messages at which a gathering thread wakes the actor immediately, so that both threads work.
const GATHERED_MAX: usize = 32;

/// The number of messages for which a list keeps its memory after a burst.
const CAPACITY_KEPT: usize = 1_024;

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, oneshot};

    use super::*;
    use crate::fatal::Fatal;
    use crate::supervisor::Supervisor;

    /// Reports its messages, batch by batch.
    struct Recorder<M> {
        batch: Vec<M>,
        batches: mpsc::UnboundedSender<Vec<M>>,
    }

    impl<M: Send + 'static> Recipient for Recorder<M> {
        type Message = M;
        const NAME: &'static str = "recorder";

        fn handle(&mut self, message: M) {
            self.batch.push(message);
        }

        fn end_batch(&mut self) {
            drop(self.batches.send(mem::take(&mut self.batch)));
        }
    }

    async fn supervisor() -> ActorCell {
        Supervisor::start("test", tenure_protocol::NodeId(1), Fatal::default()).await.get_cell()
    }

    async fn recorded<M: Send + 'static>(supervisor: ActorCell) -> (MailboxSender<M>, mpsc::UnboundedReceiver<Vec<M>>) {
        let (batches, heard) = mpsc::unbounded_channel();
        (MailboxSender::spawn(Recorder { batch: Vec::new(), batches }, supervisor).await, heard)
    }

    #[tokio::test]
    async fn messages_arrive_in_order_and_in_bounded_batches_and_none_waits_for_others() {
        let (mailbox, mut batches) = recorded(supervisor().await).await;
        assert!((0..=BATCH_MAX).all(|number| mailbox.send(number)));
        assert_eq!(batches.recv().await, Some((0..BATCH_MAX).collect()));
        assert_eq!(batches.recv().await, Some(vec![BATCH_MAX]));
        mailbox.send(7);
        assert_eq!(batches.recv().await, Some(vec![7]));
    }

    #[tokio::test]
    async fn a_gathering_thread_wakes_the_actor_after_its_other_ready_tasks() {
        let (mailbox, mut batches) = recorded(supervisor().await).await;
        gather_calls_of_this_thread();
        let is_woken = || mailbox.waiting.0.lock().as_ref().unwrap().is_woken;
        (1..GATHERED_MAX).for_each(|number| assert!(mailbox.send(number) && !is_woken()));
        assert_eq!(batches.recv().await, Some((1..GATHERED_MAX).collect()));
        assert!((0..GATHERED_MAX).all(|number| mailbox.send(number)) && is_woken(), "a full batch does not wait");
    }

    #[tokio::test]
    async fn an_actor_whose_mailbox_is_never_empty_lets_other_tasks_run() {
        /// Sends itself a message for each one that it handles, and reports the number of those that remain.
        struct Echo(mpsc::UnboundedSender<usize>);
        struct Again(MailboxSender<Again>, usize);

        impl Recipient for Echo {
            type Message = Again;
            const NAME: &'static str = "echo";

            fn handle(&mut self, Again(mailbox, left): Again) {
                if self.0.send(left).is_ok() && left > 0 {
                    mailbox.send(Again(mailbox.clone(), left - 1));
                }
            }

            fn end_batch(&mut self) {}
        }

        const MANY: usize = 100_000;
        let (handled, mut heard) = mpsc::unbounded_channel();
        let mailbox = MailboxSender::spawn(Echo(handled), supervisor().await).await;
        mailbox.send(Again(mailbox.clone(), MANY));
        assert_eq!(heard.recv().await, Some(MANY));
        assert!(heard.len() < MANY);
    }

    #[tokio::test]
    async fn the_messages_of_an_actor_that_has_ended_are_dropped() {
        let supervisor = supervisor().await;
        let (mailbox, mut batches) = recorded::<oneshot::Sender<()>>(supervisor.clone()).await;
        mailbox.send(oneshot::channel().0);
        assert!(batches.recv().await.is_some(), "the actor serves its mailbox");
        let (message, dropped) = oneshot::channel();
        supervisor.get_children()[0].kill();
        mailbox.send(message);
        assert!(dropped.await.is_err());
        assert!(!mailbox.send(oneshot::channel().0));
    }
}
