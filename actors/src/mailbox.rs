//! Mailboxes that hand messages in batches to a node's own actors. They are unrelated to the mailboxes of durable
//! actors.
//!
//! A ractor message costs about 1,700 instructions, as much as a step of a state machine. So senders append their
//! messages to a list, and only the first of them *announces* the list with a ractor message, [`Batch`]. Its handler
//! takes the whole list and returns when it has handled it. Work that a batch needs only once, such as sending the
//! gathered messages of the links, follows at the end of the batch.
//!
//! A thread can opt into *gathering* with `gather_calls_of_this_thread`. Its messages are then announced only after the
//! thread's other ready tasks have run, so that they form one batch.
//!
//! # Invariants
//!
//! * Messages are handled in the order in which they were sent.
//! * No timer delays a message. A batch contains what has arrived while the actor or the sender was busy.
//! * After [`BATCH_MAX`] messages, the other tasks of the thread get their turn.
//! * ractor's `stop` lets the running handler finish, and `kill` also interrupts it between two batches. After `drain`,
//!   the actor refuses new messages, and handles all that it has accepted.
//! * When the actor has ended, all its messages are dropped. So no caller waits for a response that cannot come.

use std::cell::Cell;
use std::marker::PhantomData;
use std::mem;
use std::sync::Arc;
use std::sync::atomic::{AtomicIsize, Ordering};

use parking_lot::{Mutex, MutexGuard};
use ractor::{Actor, ActorCell, ActorProcessingErr, ActorRef, ActorStatus};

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
    actor: ActorRef<Batch>,
    mailbox: Arc<Mailbox<M>>,
}

impl<M: Send + 'static> MailboxSender<M> {
    /// Starts an actor under this supervisor, and returns its mailbox.
    pub(crate) async fn spawn<R: Recipient<Message = M>>(recipient: R, supervisor: ActorCell) -> Self {
        let queue = Mutex::new(Some(MailboxQueue { messages: Vec::new(), is_announced: false }));
        let mailbox = Arc::new(Mailbox { queue, announcements: AtomicIsize::new(0) });
        let state = RecipientState { recipient: Box::new(recipient), mailbox: mailbox.clone(), taken: Vec::new() };
        let name = child_name(&supervisor, R::NAME);
        let spawned = Actor::spawn_linked(Some(name), Batching(PhantomData), state, supervisor).await;
        let (actor, _) = spawned.expect("the name is unique, and the start cannot fail");
        Self { actor, mailbox }
    }

    /// Adds a message. Returns false, and drops the message, if the actor drains or has ended.
    pub(crate) fn send(&self, message: M) -> bool {
        if self.actor.get_status() >= ActorStatus::Draining {
            return false;
        }
        let mut locked = self.mailbox.queue.lock();
        let Some(queue) = locked.as_mut() else { return false };
        queue.messages.push(message);
        if !is_gathering() || queue.messages.len() >= GATHERED_MAX {
            self.announce(locked);
        } else if queue.messages.len() == 1 {
            // The first gathered message spawns a task that announces it. Tokio runs this new task after all tasks that
            // are ready, so they can add their messages first.
            drop(locked);
            let announcement = AnnounceOnDrop(self.clone());
            tokio::spawn(async move { drop(announcement) });
        }
        true
    }

    fn announce(&self, mut locked: MutexGuard<'_, Option<MailboxQueue<M>>>) {
        let Some(queue) = locked.as_mut() else { return };
        if queue.is_announced || queue.messages.is_empty() {
            return;
        }
        queue.is_announced = true;
        // The cast may wake the actor's thread, which needs the lock immediately.
        drop(locked);
        if self.actor.cast(Batch).is_ok() {
            self.mailbox.announcements.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl<M> Clone for MailboxSender<M> {
    fn clone(&self) -> Self {
        Self { actor: self.actor.clone(), mailbox: self.mailbox.clone() }
    }
}

/// Announces the gathered messages at the end of a task, even if the runtime stops before the task runs.
struct AnnounceOnDrop<M: Send + 'static>(MailboxSender<M>);

impl<M: Send + 'static> Drop for AnnounceOnDrop<M> {
    fn drop(&mut self) {
        self.0.announce(self.0.mailbox.queue.lock());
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

/// The data that an actor shares with its senders.
struct Mailbox<M> {
    /// The messages that the actor has not taken yet, or `None` after its end.
    queue: Mutex<Option<MailboxQueue<M>>>,
    /// The number of [`Batch`] messages in ractor's queue. It is negative while the handler is ahead of a sender.
    announcements: AtomicIsize,
}

struct MailboxQueue<M> {
    messages: Vec<M>,
    /// True if a sender has cast a [`Batch`] for these messages, or is about to.
    is_announced: bool,
}

/// The ractor message that tells the actor to handle the messages in its mailbox.
struct Batch;

impl ractor::Message for Batch {}

/// The actor. Its data is in [`RecipientState`].
struct Batching<R>(PhantomData<fn() -> R>);

struct RecipientState<R: Recipient> {
    /// Without the box, an unoptimised build has a copy of the recipient in each of the many stack frames that start an
    /// actor.
    recipient: Box<R>,
    mailbox: Arc<Mailbox<R::Message>>,
    /// The messages that are being handled. This list is swapped with the queue's list, so neither is allocated again.
    taken: Vec<R::Message>,
}

#[cfg_attr(feature = "async-trait", ractor::async_trait)]
impl<R: Recipient> Actor for Batching<R> {
    type Msg = Batch;
    type State = RecipientState<R>;
    type Arguments = RecipientState<R>;

    async fn pre_start(
        &self,
        _: ActorRef<Batch>,
        state: RecipientState<R>,
    ) -> Result<RecipientState<R>, ActorProcessingErr> {
        Ok(state)
    }

    async fn handle(
        &self,
        _: ActorRef<Batch>,
        _: Batch,
        state: &mut RecipientState<R>,
    ) -> Result<(), ActorProcessingErr> {
        state.take_messages();
        state.handle_taken().await;
        Ok(())
    }

    async fn post_stop(&self, _: ActorRef<Batch>, state: &mut RecipientState<R>) -> Result<(), ActorProcessingErr> {
        let rest = state.mailbox.close();
        // Only `stop` overtakes an announcement, and then its messages are dropped. Otherwise the rest are accepted
        // messages whose announcement came too late for ractor, and `drain` must not lose them.
        if !rest.is_empty() && state.mailbox.announcements.load(Ordering::Relaxed) <= 0 {
            state.taken = rest;
            state.handle_taken().await;
        }
        Ok(())
    }
}

impl<R: Recipient> RecipientState<R> {
    fn take_messages(&mut self) {
        self.mailbox.announcements.fetch_sub(1, Ordering::Relaxed);
        let mut locked = self.mailbox.queue.lock();
        let queue = locked.as_mut().expect("the queue ends with the actor");
        queue.is_announced = false;
        mem::swap(&mut queue.messages, &mut self.taken);
    }

    async fn handle_taken(&mut self) {
        let Self { recipient, taken, .. } = self;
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
    }
}

impl<R: Recipient> Drop for RecipientState<R> {
    fn drop(&mut self) {
        // ractor skips `post_stop` after a kill or a panic.
        drop(self.mailbox.close());
    }
}

impl<M> Mailbox<M> {
    /// Refuses all further messages, and returns the queued ones. They must not be dropped under the lock, because
    /// dropping one takes the lock of its link.
    fn close(&self) -> Vec<M> {
        self.queue.lock().take().map_or_else(Vec::new, |queue| queue.messages)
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
        let is_woken = || mailbox.mailbox.queue.lock().as_ref().unwrap().is_announced;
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
    async fn a_stop_drops_the_messages_that_wait() {
        let (mailbox, mut batches) = recorded(supervisor().await).await;
        mailbox.send(1);
        assert_eq!(batches.recv().await, Some(vec![1]));
        mailbox.send(2);
        mailbox.actor.stop_and_wait(None, None).await.expect("the handler has returned");
        assert!(!mailbox.send(3));
        assert_eq!(batches.recv().await, None);
    }

    #[tokio::test]
    async fn a_stop_lets_the_handler_finish_and_a_kill_interrupts_it() {
        /// Runs its messages, so that a test can end the actor from within the handler.
        struct Runner;

        impl Recipient for Runner {
            type Message = Box<dyn FnOnce() + Send>;
            const NAME: &'static str = "runner";

            fn handle(&mut self, message: Self::Message) {
                message();
            }

            fn end_batch(&mut self) {}
        }

        for is_killed in [false, true] {
            let mailbox = MailboxSender::spawn(Runner, supervisor().await).await;
            let actor = mailbox.actor.clone();
            for _ in 0..BATCH_MAX {
                let actor = actor.clone();
                mailbox.send(Box::new(move || if is_killed { actor.kill() } else { actor.stop(None) }));
            }
            let (second_batch, handled) = oneshot::channel();
            mailbox.send(Box::new(move || second_batch.send(()).expect("the test waits")));
            assert_eq!(handled.await.is_err(), is_killed);
            actor.wait(None).await.expect("there is no timeout");
        }
    }

    #[tokio::test]
    async fn a_drain_handles_the_accepted_messages_and_refuses_others() {
        for is_gathered in [false, true] {
            let (mailbox, mut batches) = recorded(supervisor().await).await;
            IS_GATHERING.set(is_gathered);
            assert!(mailbox.send(1) && mailbox.send(2));
            mailbox.actor.drain().expect("it runs");
            assert!(!mailbox.send(3));
            assert_eq!(batches.recv().await, Some(vec![1, 2]));
            assert_eq!(batches.recv().await, None);
        }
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
