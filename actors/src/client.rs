//! The actor that drives the client, and the handle through which the application makes calls.
//!
//! The client itself is a state machine in `tenure_protocol::client`. `ClientHandle::ask` numbers a call and sends it
//! to the actor. `ClientActor::step` passes it to the state machine, and returns the result when the event `Completed`
//! arrives. To *keep* a session is to open it and renew it until it ends.
//!
//! # Invariants
//!
//! * At most [`CALLS_MAX`] calls of a process are pending, including those in the mailbox. Further calls are refused
//!   immediately.
//! * If a caller stops waiting while its session is being opened, the session is ended again.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use ractor::ActorCell;
use tenure_protocol::SessionId;
use tenure_protocol::client::{
    CALLS_MAX, CallError, CallWork, Client as Machine, Consistency, Input, SessionLoss, Validity,
};
use tenure_protocol::effects::Event;
use tenure_protocol::version::Version;
use tenure_state::{Answer, ClientEnd, ClientProcess, OpenSession, Operation, Query};
use tokio::sync::{Semaphore, oneshot, watch};
use tokio::time::Instant;

use crate::clock::Clock;
use crate::links::Credit;
use crate::machine_driver::MachineDriver;
use crate::mailbox::{MailboxSender, Recipient};

/// Makes calls to the cluster. Cheap to clone.
#[derive(Clone)]
pub struct ClientHandle {
    pub(crate) mailbox: MailboxSender<Message>,
    calls: Arc<Calls>,
    /// True once the cluster is known to have version 12, from which on a session can name its process.
    can_name_process: Arc<AtomicBool>,
}

/// Numbers the calls of a process, and limits how many are pending.
struct Calls {
    /// One permit for each call that may be pending.
    permits: Semaphore,
    last_number: AtomicU64,
}

impl Calls {
    fn next_number(&self) -> u64 {
        self.last_number.fetch_add(1, Ordering::Relaxed) + 1
    }
}

/// A session that the client keeps alive. The holder must end it with [`ClientHandle::end`].
#[derive(Debug)]
pub struct KeptSession {
    /// The id of the session.
    pub id: SessionId,
    /// The time until which the session is valid, or the reason why it has ended. After a loss through
    /// [`SessionLoss::Silence`], the channel stays open for as long as the owner still has to end the session.
    pub validity: watch::Receiver<Validity>,
    /// The clock that this time refers to.
    pub clock: Clock,
}

impl ClientHandle {
    /// Starts the actor under this supervisor.
    pub(crate) async fn spawn(driver: MachineDriver<Machine>, supervisor: ActorCell) -> Self {
        let calls = Arc::new(Calls { permits: Semaphore::new(CALLS_MAX), last_number: AtomicU64::new(0) });
        let client =
            ClientActor { driver, waiting: BTreeMap::new(), sessions: KeptSessions::default(), calls: calls.clone() };
        Self { mailbox: MailboxSender::spawn(client, supervisor).await, calls, can_name_process: Arc::default() }
    }

    /// Makes one call and waits for its result, at most `timeout`.
    ///
    /// Cancellation: if the future is dropped, the call is forgotten. A write may still be applied.
    ///
    /// # Errors
    ///
    /// [`CallError`] if there is no response. An [`Answer::Refused`] counts as a response.
    pub fn call(&self, work: CallWork, timeout: Duration) -> impl Future<Output = Result<Answer, CallError>> {
        self.ask(work, timeout, ReplySender::Answer)
    }

    /// Opens a session that names this process, and keeps it alive. If the cluster refuses the session, its response is
    /// returned instead.
    ///
    /// Cancellation: if the future is dropped, a session that was opened is ended again.
    ///
    /// # Errors
    ///
    /// As [`ClientHandle::call`].
    pub async fn keep(
        &self,
        opening: OpenSession,
        timeout: Duration,
    ) -> Result<Result<KeptSession, Answer>, CallError> {
        let began = Instant::now();
        if !self.can_name_process.load(Ordering::Relaxed) {
            match self.call(CallWork::Read(Query::Version, Consistency::Linearizable), timeout).await? {
                Answer::Version(version) if version >= Version::V12 => {
                    self.can_name_process.store(true, Ordering::Relaxed)
                }
                Answer::Version(_) => {}
                refusal => return Ok(Err(refusal)),
            }
        }
        let work = if self.can_name_process.load(Ordering::Relaxed) {
            let host = tenure_platform::host_name().unwrap_or_default();
            CallWork::KeepFor(ClientProcess { host, pid: Some(std::process::id()) }, opening)
        } else {
            CallWork::Keep(opening)
        };
        self.ask(work, timeout.saturating_sub(began.elapsed()), ReplySender::Session).await
    }

    /// Ends a session in the background, and keeps trying until the cluster responds or the client stops. The
    /// application sees the session as ended immediately.
    pub fn end(&self, session: SessionId) {
        self.mailbox.send(Message::End(session));
    }

    /// Returns the number of pending calls.
    #[must_use]
    pub fn calls(&self) -> usize {
        CALLS_MAX - self.calls.permits.available_permits()
    }

    /// Ends all sessions, so that their locks and other coordination primitives are released immediately, and not only
    /// when the sessions expire.
    pub fn close(&self) {
        self.mailbox.send(Message::Close);
    }

    /// Sends a call to the actor and waits for its result. If the actor has stopped, the call fails as if it had timed
    /// out.
    async fn ask<T>(
        &self,
        work: CallWork,
        timeout: Duration,
        reply: fn(oneshot::Sender<Result<T, CallError>>) -> ReplySender,
    ) -> Result<T, CallError> {
        let _permit = self.calls.permits.try_acquire().map_err(|_| CallError::Busy)?;
        let call = self.calls.next_number();
        let (sender, result) = oneshot::channel();
        if !self.mailbox.send(Message::Call { call, work, timeout, reply: reply(sender) }) {
            return Err(CallError::Deadline { maybe_applied: false, waited: Duration::ZERO, leader: None, last: None });
        }
        let mut forget = Forget { mailbox: &self.mailbox, call: Some(call) };
        let result = result.await;
        forget.call = None;
        result.unwrap_or_else(|_| {
            Err(CallError::Deadline { maybe_applied: true, waited: timeout, leader: None, last: None })
        })
    }
}

/// Tells the actor that the caller has stopped waiting, if the future of a call is dropped before its end.
struct Forget<'a> {
    mailbox: &'a MailboxSender<Message>,
    call: Option<u64>,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        if let Some(call) = self.call {
            self.mailbox.send(Message::Step(Input::Forget { call }, Credit::default()));
        }
    }
}

/// A message to the actor.
pub(crate) enum Message {
    /// An input for the state machine. If it came from a peer, it holds flow-control credit of the link, which the
    /// peer gets back when the input has been handled.
    Step(Input, Credit),
    /// A call of the application.
    Call {
        /// Its number, with which it can be forgotten.
        call: u64,
        /// The operation or query.
        work: CallWork,
        /// The time after which the call fails.
        timeout: Duration,
        /// Receives the result.
        reply: ReplySender,
    },
    /// Ends a session that the application does not need any more.
    End(SessionId),
    /// Ends all sessions.
    Close,
}

/// Receiver of the result of a call.
pub(crate) enum ReplySender {
    /// The caller receives the response unchanged.
    Answer(oneshot::Sender<Result<Answer, CallError>>),
    /// The caller opens a session.
    Session(oneshot::Sender<Result<Result<KeptSession, Answer>, CallError>>),
}

/// The actor.
struct ClientActor {
    driver: MachineDriver<Machine>,
    /// The callers that wait for a result, by the number of their call.
    waiting: BTreeMap<u64, ReplySender>,
    sessions: KeptSessions,
    calls: Arc<Calls>,
}

/// The sessions that the client keeps alive, and the lost ones that the cluster may still have.
#[derive(Default)]
struct KeptSessions {
    validity: HashMap<SessionId, watch::Sender<Validity>>,
    /// Sessions that were opened after their caller had stopped waiting.
    orphans: Vec<SessionId>,
}

impl Recipient for ClientActor {
    type Message = Message;
    const NAME: &'static str = "client";

    fn handle(&mut self, message: Message) {
        match message {
            Message::Step(input, _credit) => self.step(input),
            Message::Call { call, work, timeout, reply } => {
                self.waiting.insert(call, reply);
                self.step(Input::Call { call, work, timeout });
            }
            Message::End(session) => self.end(session),
            Message::Close => {
                let kept: Vec<SessionId> = self.sessions.validity.keys().copied().collect();
                kept.into_iter().for_each(|session| self.end(session));
                self.step(Input::Close);
            }
        }
    }

    fn end_batch(&mut self) {
        self.driver.end_batch();
    }
}

impl ClientActor {
    fn step(&mut self, input: Input) {
        if let Input::Forget { call } = input {
            match self.waiting.get(&call) {
                // A call that opens a session is not forgotten. The session may be open already, and only the response
                // has the id that is needed to end it.
                Some(ReplySender::Session(_)) => return,
                _ => drop(self.waiting.remove(&call)),
            }
        }
        if matches!(input, Input::ClusterReplaced) {
            // The new cluster gives the ids of the lost sessions to other clients, so their owners must not end them.
            let is_lost = |validity: &watch::Sender<Validity>| matches!(*validity.borrow(), Validity::Ended(_));
            for (_, lost) in self.sessions.validity.extract_if(|_, validity| is_lost(validity)) {
                lost.send_replace(Validity::Ended(SessionLoss::Gone));
            }
        }
        let Self { waiting, sessions, .. } = self;
        let clock = self.driver.outbound.clock().clone();
        self.driver.step(input, |event| match event {
            Event::Completed { call, result } => {
                if let Some(reply) = waiting.remove(&call) {
                    sessions.complete(reply, result, &clock);
                }
            }
            Event::Kept { session, until } => sessions.set(session, Validity::Until(until)),
            Event::Ended { session, why } => {
                tracing::debug!(%session, ?why, "a session has ended");
                sessions.set(session, Validity::Ended(why));
            }
            Event::Note(line) => tracing::info!("{line}"),
            other => tracing::debug!(?other, "event ignored"),
        });
        while let Some(session) = self.sessions.orphans.pop() {
            self.end(session);
        }
    }

    fn end(&mut self, session: SessionId) {
        let work = CallWork::Write(Operation::EndSession { session, cause: ClientEnd::Closed });
        self.step(Input::Call { call: self.calls.next_number(), work, timeout: END_TIMEOUT });
        self.sessions.validity.remove(&session);
    }
}

impl KeptSessions {
    fn set(&mut self, session: SessionId, validity: Validity) {
        self.validity.entry(session).or_insert_with(|| watch::Sender::new(validity)).send_replace(validity);
        if matches!(validity, Validity::Ended(why) if why != SessionLoss::Silence) {
            self.validity.remove(&session);
        }
    }

    fn complete(&mut self, reply: ReplySender, result: Result<Answer, CallError>, clock: &Clock) {
        match reply {
            ReplySender::Answer(reply) => drop(reply.send(result)),
            ReplySender::Session(reply) => {
                let opened = result.map(|answer| match answer {
                    Answer::Registered(id) => Ok(self.kept(id, clock.clone())),
                    refused => Err(refused),
                });
                // If the caller has stopped waiting, the send fails and returns its value. The pattern matches a failed
                // send (`Err`) of a successful call (`Ok`) that has opened a session (`Ok`).
                if let Err(Ok(Ok(orphan))) = reply.send(opened) {
                    self.orphans.push(orphan.id);
                }
            }
        }
    }

    fn kept(&mut self, id: SessionId, clock: Clock) -> KeptSession {
        // The event `Kept`, which creates the entry in `validity`, comes before the call completes. So a missing entry
        // means that the session has ended already.
        let validity = self.validity.get(&id).map_or_else(
            || watch::Sender::new(Validity::Ended(SessionLoss::Silence)).subscribe(),
            watch::Sender::subscribe,
        );
        KeptSession { id, validity, clock }
    }
}

/// Time for which the client tries to end a session: longer than any process lives. The session does not expire during
/// an outage, and the next master gives it a full TTL, for which its locks would stay blocked.
const END_TIMEOUT: Duration = Duration::from_secs(u32::MAX as u64);
