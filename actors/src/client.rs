//! The actor that drives the client, and the handle through which the application makes calls.
//!
//! # Invariants
//!
//! * At most [`CALLS_MAX`] calls of a process are pending, including those in the mailbox. Further calls are refused at
//!   once.
//! * If a caller stops waiting while its session is being opened, the session is ended again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use protocol::SessionId;
use protocol::client::{CALLS_MAX, CallError, Client as Machine, Input, Loss, Validity, Work};
use protocol::effects::Event;
use protocol::state::{Answer, ClientEnd, OpenSession, Operation};
use ractor::{Actor, ActorProcessingErr, ActorRef};
use tokio::sync::{Semaphore, oneshot, watch};

use crate::clock::Clock;
use crate::links::Credit;
use crate::machine_driver::MachineDriver;

/// Makes calls to the cluster. Cheap to clone.
#[derive(Clone)]
pub struct ClientHandle {
    actor: ActorRef<Message>,
    /// One permit for each call that may be pending.
    places: Arc<Semaphore>,
}

/// A session that the client keeps alive. The holder must end it with [`ClientHandle::end`].
#[derive(Debug)]
pub struct KeptSession {
    /// The id of the session.
    pub id: SessionId,
    /// The time until which the session is valid, or the reason why it has ended.
    pub validity: watch::Receiver<Validity>,
    /// The clock that this time refers to.
    pub clock: Clock,
}

impl ClientHandle {
    pub(crate) fn new(actor: ActorRef<Message>) -> Self {
        Self { actor, places: Arc::new(Semaphore::new(CALLS_MAX)) }
    }

    /// Makes one call and waits for its result, at most `timeout`.
    ///
    /// Cancellation: if the future is dropped, the call is forgotten. A write may still be applied.
    ///
    /// # Errors
    ///
    /// [`CallError`] if there is no answer. An [`Answer::Refused`] is an answer.
    pub async fn call(&self, work: Work, timeout: Duration) -> Result<Answer, CallError> {
        let (reply, result) = oneshot::channel();
        self.ask(work, timeout, Reply::Answer(reply), result).await
    }

    /// Opens a session and keeps it alive. If the cluster refuses the session, its answer is returned instead.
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
        let (reply, result) = oneshot::channel();
        self.ask(Work::Keep(opening), timeout, Reply::Session(reply), result).await
    }

    /// Ends a session in the background. For the application it has ended at once.
    pub fn end(&self, session: SessionId) {
        let _ = self.actor.cast(Message::End(session));
    }

    /// Returns the number of pending calls.
    #[must_use]
    pub fn calls(&self) -> usize {
        CALLS_MAX - self.places.available_permits()
    }

    /// Ends all sessions, so that their locks and other rights are free at once and not only when the sessions expire.
    pub fn close(&self) {
        let _ = self.actor.cast(Message::Close);
    }

    async fn ask<T>(
        &self,
        work: Work,
        timeout: Duration,
        reply: Reply,
        result: oneshot::Receiver<Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let _place = self.places.try_acquire().map_err(|_| CallError::Busy)?;
        let never = || CallError::Deadline { maybe_applied: false, waited: Duration::ZERO, leader: None, last: None };
        let (number, named) = oneshot::channel();
        self.actor.cast(Message::Call { work, timeout, reply, number }).map_err(|_| never())?;
        let mut forget = Forget { actor: &self.actor, call: Some(named) };
        let result = result.await;
        forget.call = None;
        result.unwrap_or_else(|_| {
            Err(CallError::Deadline { maybe_applied: true, waited: timeout, leader: None, last: None })
        })
    }
}

/// Tells the actor that the caller has stopped waiting, if the future of a call is dropped before its end.
struct Forget<'a> {
    actor: &'a ActorRef<Message>,
    call: Option<oneshot::Receiver<u64>>,
}

impl Drop for Forget<'_> {
    fn drop(&mut self) {
        if let Some(Ok(call)) = self.call.as_mut().map(oneshot::Receiver::try_recv) {
            let _ = self.actor.cast(Message::Step(Input::Forget { call }, Credit::default()));
        }
    }
}

/// A message to the actor.
pub(crate) enum Message {
    /// An input for the state machine, and the credit that its sender gets back when it has been handled.
    Step(Input, Credit),
    /// A call of the application.
    Call {
        /// The operation or query.
        work: Work,
        /// The time after which the call fails.
        timeout: Duration,
        /// Receives the result.
        reply: Reply,
        /// Receives the number of the call, with which the call can be forgotten.
        number: oneshot::Sender<u64>,
    },
    /// Ends a session that the application does not need any more.
    End(SessionId),
    /// Ends all sessions.
    Close,
}

/// Receiver of the result of a call.
pub(crate) enum Reply {
    /// The caller wants the answer as it is.
    Answer(oneshot::Sender<Result<Answer, CallError>>),
    /// The caller opens a session.
    Session(oneshot::Sender<Result<Result<KeptSession, Answer>, CallError>>),
}

impl ractor::Message for Message {}

/// The actor. Its data is in [`State`].
pub(crate) struct Client;

pub(crate) struct State {
    driver: MachineDriver<Machine>,
    waiting: HashMap<u64, Reply>,
    sessions: Sessions,
    last_call: u64,
}

/// The sessions that the client keeps alive.
#[derive(Default)]
struct Sessions {
    validity: HashMap<SessionId, watch::Sender<Validity>>,
    /// Sessions that were opened after their caller had stopped waiting.
    orphans: Vec<SessionId>,
}

impl Actor for Client {
    type Msg = Message;
    type State = State;
    type Arguments = MachineDriver<Machine>;

    async fn pre_start(
        &self,
        _: ActorRef<Message>,
        driver: MachineDriver<Machine>,
    ) -> Result<State, ActorProcessingErr> {
        Ok(State { driver, waiting: HashMap::new(), sessions: Sessions::default(), last_call: 0 })
    }

    async fn handle(
        &self,
        _: ActorRef<Message>,
        message: Message,
        state: &mut State,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            Message::Step(input, _credit) => state.step(input),
            Message::Call { work, timeout, reply, number } => {
                state.last_call += 1;
                let call = state.last_call;
                state.waiting.insert(call, reply);
                // If the future was dropped before this, the call is not forgotten and ends by its timeout.
                let _ = number.send(call);
                state.step(Input::Call { call, work, timeout });
            }
            Message::End(session) => state.end(session),
            Message::Close => {
                let kept: Vec<SessionId> = state.sessions.validity.keys().copied().collect();
                kept.into_iter().for_each(|session| state.end(session));
                state.step(Input::Close);
            }
        }
        Ok(())
    }
}

impl State {
    fn step(&mut self, input: Input) {
        if let Input::Forget { call } = input {
            match self.waiting.get(&call) {
                // The session may be open already. Its id is in the answer, and is needed to end it.
                Some(Reply::Session(_)) => return,
                _ => drop(self.waiting.remove(&call)),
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
        // No caller waits for the answer. If the request is lost, the session expires, because it is not renewed any
        // more.
        self.last_call += 1;
        let work = Work::Write(Operation::EndSession { session, cause: ClientEnd::Closed });
        self.step(Input::Call { call: self.last_call, work, timeout: END_TIMEOUT });
    }
}

impl Sessions {
    fn set(&mut self, session: SessionId, validity: Validity) {
        self.validity.entry(session).or_insert_with(|| watch::Sender::new(validity)).send_replace(validity);
        if matches!(validity, Validity::Ended(_)) {
            self.validity.remove(&session);
        }
    }

    fn complete(&mut self, reply: Reply, result: Result<Answer, CallError>, clock: &Clock) {
        match reply {
            Reply::Answer(reply) => drop(reply.send(result)),
            Reply::Session(reply) => {
                let opened = result.map(|answer| match answer {
                    Answer::Registered(id) => Ok(self.kept(id, clock.clone())),
                    refused => Err(refused),
                });
                if let Err(Ok(Ok(orphan))) = reply.send(opened) {
                    self.orphans.push(orphan.id);
                }
            }
        }
    }

    fn kept(&mut self, id: SessionId, clock: Clock) -> KeptSession {
        // The event `Kept` comes before the call completes.
        let validity = self
            .validity
            .get(&id)
            .map_or_else(|| watch::Sender::new(Validity::Ended(Loss::Silence)).subscribe(), watch::Sender::subscribe);
        KeptSession { id, validity, clock }
    }
}

/// Time for which the client tries to end a session.
const END_TIMEOUT: Duration = Duration::from_secs(10);
