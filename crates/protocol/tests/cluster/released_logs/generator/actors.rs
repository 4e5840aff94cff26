//! Calls with idempotency keys to one durable actor, and reports about a sharded one. The client hosts both.

use tenure_state::*;

use super::Generator;
use crate::released_logs::draws;
use crate::released_logs::observation::actor;

impl Generator<'_> {
    /// Joins the hosts, handles a message, or calls the actor.
    pub(super) fn drive_actor(&mut self) -> Option<Answer> {
        let (kind, session) = (actor().kind, self.client.0);
        let fetch = Fetch { kind: kind.clone(), session, known: Default::default(), after: [].into(), limit: 1 };
        let Some(mut mail) =
            Option::<Mail>::try_from(self.state.query(&Query::Actors(ActorQuery::Mail(fetch)))).ok()?
        else {
            let action = ShardAction::Join { count: kind.purpose.count()?, value: "n".into(), version: 1 };
            return self.request(Operation::Shards(ShardOperation { set: kind, session, action }));
        };
        let Some(MessageBatch { key, fence, stamp, .. }) = mail.batches.pop().filter(|_| self.dice.happens(850)) else {
            return self.call_actor();
        };
        let reports = vec![HostReport { key, fence, stamp, work: HostWork::Turns(self.turn()) }];
        self.request(Operation::Actors(ActorOperation { kind, action: ActorAction::Report { session, reports } }))
    }

    /// Joins the hosts of a sharded actor, may take a further token, and reports that it is stuck or has recovered.
    pub(super) fn report_stuck_actor(&mut self) -> Option<Answer> {
        let (kind, session) = (SetId::new(SetPurpose::Application, "s"), self.client.0);
        let action = ShardAction::Join { count: 2, value: "n".into(), version: 1 };
        self.request(Operation::Shards(ShardOperation { set: kind.clone(), session, action }));
        let query = Query::Shards(ShardQuery::Holding { set: kind.clone(), session, known: Default::default() });
        let holding = Option::<Holding>::try_from(self.state.query(&query)).ok().flatten().unwrap_or_default();
        if let Some(grant) = holding.grants.first().filter(|_| self.dice.happens(500)) {
            let action = ShardAction::NextToken(grant.fence);
            self.request(Operation::Shards(ShardOperation { set: kind.clone(), session, action }));
        }
        let action = ActorAction::NoteStart { failure: self.dice.happens(700).then(|| "f".into()) };
        self.request(Operation::Actors(ActorOperation { kind, action }))
    }

    /// Calls one of two methods, and confirms the reply to the previous call.
    fn call_actor(&mut self) -> Option<Answer> {
        let (ActorId { kind, key }, dice) = (actor(), &mut self.dice);
        let (body, once) = (dice.pick(&[r#""m""#, r#"{"n":1}"#]).into(), Some(dice.between(0, 3).to_string().into()));
        let messages = vec![NewMessage { body, is_call: true, once, keep: draws::seconds(dice, &[10, 120]) }];
        let action = ActorAction::Send { key, messages, received: Vec::from_iter(self.call) };
        let answer = self.request(Operation::Actors(ActorOperation { kind, action }))?;
        if let Answer::Actors(ActorAnswer::Sent(Sent::Accepted(calls))) = &answer {
            self.call = calls.first().copied();
        }
        Some(answer)
    }

    /// Returns a turn that fails, or that may await a task with the idempotency key of a live one.
    fn turn(&mut self) -> Turns {
        if self.dice.happens(350) {
            return Turns { results: vec![Err(ActorFailure::Failed("f".into()))], ..Turns::default() };
        }
        let mut turns = Turns { results: vec![Ok("o".into())], ..Turns::default() };
        let live = self.pick(|it| !it.stage.is_final() && it.definition.spec.once_key.is_some());
        if let Some(live) = live.filter(|_| self.dice.happens(400)) {
            let (once_key, kind) = (live.definition.spec.once_key, draws::name(&mut self.dice));
            let spec = TaskSpec { once_key, ..TaskSpec::new(kind, "") };
            turns.effects = vec![TurnEffect::Submit(Box::new(spec)), TurnEffect::Await("e".into())];
        }
        turns
    }
}
