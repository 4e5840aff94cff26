//! A host of actors whose turns the test decides.

use tenure_sdk::client::ClientInternals as _;
use tenure_state::bounds::MAX_TRIES;
use tenure_state::{
    ActorAction, ActorFailure, ActorOperation, ActorQuery, Fetch, HostReport, HostWork, Mail, MessageBatch, SetId,
    SetPurpose, ShardAction, ShardOperation, StateChange, Turns,
};

use super::*;

/// The only host of a kind or a singleton. Its node has the name `n1`.
pub(crate) struct Host<'a> {
    fixture: &'a Fixture,
    kind: SetId,
    session: SessionId,
}

impl<'a> Host<'a> {
    pub(in crate::http::tests) async fn join(
        fixture: &'a Fixture,
        purpose: SetPurpose,
        name: &str,
        session: &str,
    ) -> Self {
        let (kind, session) = (SetId::new(purpose, name), server::input::session(session).unwrap());
        let action = ShardAction::Join { count: purpose.count().unwrap(), value: "n1".into(), version: 1 };
        let join = ShardOperation { set: kind.clone(), session, action };
        unlimited(fixture).write(Operation::Shards(join)).await.unwrap();
        Self { fixture, kind, session }
    }

    /// Waits for a message, and makes it the state and the reply of its actor.
    pub(crate) async fn echo(&self) {
        let batch = self.next().await;
        let body = batch.messages[0].body.clone();
        let turns = Turns { results: vec![Ok(body.clone())], state: StateChange::Set(body), effects: Vec::new() };
        self.report(batch, turns).await;
    }

    /// Waits for a message, and fails its turn.
    pub(crate) async fn fail(&self, failure: ActorFailure) {
        self.report(self.next().await, Turns { results: vec![Err(failure)], ..Turns::default() }).await;
    }

    /// Fails a message until it is a dead letter.
    pub(crate) async fn fail_for_good(&self) {
        for _ in 0..MAX_TRIES {
            self.fail(ActorFailure::Failed("no funds".into())).await;
            self.fixture.toy.pass(Duration::from_secs(1));
        }
    }

    /// Waits until a mailbox has a message.
    pub(crate) async fn next(&self) -> MessageBatch {
        let (kind, session) = (self.kind.clone(), self.session);
        let fetch = Fetch { kind, session, known: tenure_protocol::Revision(0), after: [].into(), limit: 1 };
        let (client, query) = (unlimited(self.fixture), Query::Actors(ActorQuery::Mail(fetch)));
        let mail: Option<Mail> = client.read(query).await.unwrap().try_into().unwrap();
        mail.unwrap().batches.remove(0)
    }

    async fn report(&self, MessageBatch { key, fence, stamp, .. }: MessageBatch, turns: Turns) {
        let reports = vec![HostReport { key, fence, stamp, work: HostWork::Turns(turns) }];
        let (kind, action) = (self.kind.clone(), ActorAction::Report { session: self.session, reports });
        unlimited(self.fixture).write(Operation::Actors(ActorOperation { kind, action })).await.unwrap();
    }
}
