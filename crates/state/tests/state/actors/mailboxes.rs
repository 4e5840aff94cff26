//! Full mailboxes, a full cluster, and messages that kill their hosts.

use std::assert_matches;

use super::*;
use tenure_protocol::hosting::{ActorHost, BatchRun, Handled, HostInput, HostOrder};
use tenure_state::bounds::{MAX_ACTOR_VALUE, MAX_BATCH_MESSAGES, MAX_MAILBOX, MAX_TIMERS, QUOTAS};
use tenure_state::types::MessageId;
use tenure_state::version::{Build, Version};

/// A state with one host, whose actors reply with their message, and keep it as their state.
struct Stage {
    world: World,
    session: SessionId,
    host: ActorHost,
    /// The query of the host that waits for mail.
    fetch: Option<Fetch>,
    deaths: u32,
}

impl Stage {
    fn new() -> Self {
        let mut world = World::new();
        let session = world.join_set(&kind(), 64, 1);
        Self { world, session, host: ActorHost::new(kind(), session, 1), fetch: None, deaths: 0 }
    }

    fn act(&mut self, action: ActorAction) -> Answer {
        self.world.client(Operation::Actors(ActorOperation { kind: kind(), action }))
    }

    fn ask<T: TryFrom<Answer, Error = UnexpectedAnswer>>(&self, query: ActorQuery) -> T {
        self.world.state.query(&Query::Actors(query)).try_into().unwrap()
    }

    fn try_send(&mut self, key: &str, messages: Vec<NewMessage>) -> Answer {
        self.act(ActorAction::Send { key: key.into(), messages, received: vec![] })
    }

    fn send(&mut self, key: &str, message: NewMessage) -> ActorQuery {
        let Ok(Sent::Accepted(ids)) = self.try_send(key, vec![message]).try_into() else { panic!("not accepted") };
        ActorQuery::Reply(ActorId::durable("k", key), ids[0])
    }

    fn reply(&self, query: &ActorQuery) -> ReplyState {
        self.ask(query.clone())
    }

    /// Runs hosts until no mail is left.
    fn work(&mut self) {
        loop {
            let orders: Vec<_> = self.host.take_orders().collect();
            if orders.is_empty() {
                let mail: Option<Mail> = self.ask(ActorQuery::Mail(self.fetch.clone().unwrap()));
                let Some(mail) = mail.filter(|mail| !mail.batches.is_empty()) else { break };
                self.host.step(HostInput::Mail(mail));
            }
            if !orders.into_iter().all(|order| self.survives(order)) {
                self.deaths += 1;
                self.replace_host(1);
            }
        }
        self.world.assert_restorable();
    }

    /// Reports on the first batch of a new host.
    fn report_first(&mut self, work: impl FnOnce(&MessageBatch) -> HostWork) {
        let Some(HostOrder::Fetch(fetch)) = self.host.take_orders().next() else { panic!("no fetch") };
        let batch = self.ask::<Option<Mail>>(ActorQuery::Mail(fetch)).unwrap().batches.remove(0);
        let reports = vec![HostReport { work: work(&batch), key: batch.key, fence: batch.fence, stamp: batch.stamp }];
        assert_eq!(self.act(ActorAction::Report { session: self.session, reports }).try_into(), Ok(vec![true]));
    }

    fn stuck(&self, prefix: &str) -> Option<StuckCause> {
        self.world.state.stalls(prefix).actors.pop().map(|stuck| stuck.cause)
    }

    fn pass(&mut self, time: Duration) {
        self.world.advance(time);
        self.world.expire();
        self.work();
    }

    fn replace_host(&mut self, version: u32) {
        self.world.kill_session(self.session);
        self.join(version);
    }

    fn join(&mut self, version: u32) {
        self.session = self.world.join_set(&kind(), 64, version);
        self.host = ActorHost::new(kind(), self.session, version);
    }

    fn survives(&mut self, order: HostOrder) -> bool {
        match order {
            HostOrder::Fetch(fetch) => self.fetch = Some(fetch),
            HostOrder::Report(number, operation) => {
                let verdicts = self.act(operation.action).try_into().unwrap();
                self.host.step(HostInput::ReportVerdicts(number, verdicts));
            }
            HostOrder::Run(batch) => {
                let (fence, stamp, mut run) =
                    (batch.fence, batch.stamp, BatchRun::new(batch, 1, ActorRetry::tries(9).except_calls()));
                while let Some(ActorMessage { body, .. }) = run.message().cloned() {
                    let effects = match &body[..] {
                        b"abort" => return false,
                        b"all timers" => (0..MAX_TIMERS).map(timer).collect(),
                        b"one more" => vec![timer(MAX_TIMERS)],
                        b"await" => {
                            let task = TaskSpec { once_key: Some("t".into()), ..TaskSpec::new("t", "") };
                            vec![TurnEffect::Submit(Box::new(task)), TurnEffect::Await("ended".into())]
                        }
                        b"await nothing" => vec![timer(0), TurnEffect::Await("ended".into())],
                        b"fail" => {
                            run.record(Err(ActorFailure::Refused("too much".into())));
                            continue;
                        }
                        _ => vec![],
                    };
                    run.record(Ok(Handled { reply: body.clone(), state: Some(body), effects }));
                }
                self.host.step(HostInput::Ran { fence, stamp, turns: Some(run.finish()) });
            }
            other => panic!("{other:?}"),
        }
        true
    }
}

fn kind() -> SetId {
    SetId::new(SetPurpose::Actors, "k")
}

fn call(body: impl Into<Bytes>) -> NewMessage {
    NewMessage { body: body.into(), is_call: true, once: None, keep: Duration::from_secs(10) }
}

fn timer(number: usize) -> TurnEffect {
    TurnEffect::SetTimer { name: number.to_string().into(), after: Duration::from_secs(1), body: "due".into() }
}

fn replied(body: &'static str) -> ReplyState {
    ReplyState::Done(Ok(body.into()))
}

#[test]
fn a_message_that_kills_its_hosts_is_set_aside_and_no_other_is() {
    let mut stage = Stage::new();
    let mut innocent = vec![stage.send("a", call("1")), stage.send("b", call("1"))];
    stage.send("b", NewMessage { is_call: false, ..call("abort") });
    innocent.extend([stage.send("b", call("1")), stage.send("c", call("1"))]);
    stage.work();
    assert!(innocent.iter().all(|call| stage.reply(call) == replied("1")));
    let dead: Vec<DeadLetter> = stage.ask(ActorQuery::DeadLetters { kind: kind(), after: MessageId(0), limit: 9 });
    assert_eq!(
        dead.into_iter().map(|it| (it.body, it.failure)).collect::<Vec<_>>(),
        [("abort".into(), ActorFailure::KillsHosts)]
    );
    assert_eq!(stage.deaths, 6);
}

#[test]
fn a_message_without_a_caller_waits_for_the_code_that_can_read_the_state() {
    let mut stage = Stage::new();
    stage.send("a", call("1"));
    stage.work();
    let sent = stage.send("a", NewMessage { is_call: false, once: Some("x".into()), ..call("2") });
    for version in [0, 0, 0, 0, 1] {
        assert_eq!(stage.reply(&sent), ReplyState::Pending);
        stage.replace_host(version);
        stage.work();
        let waits = (version == 0).then_some(StuckCause::NewerState { stored: 1, hosted: 0 });
        assert_eq!((stage.stuck("k"), stage.stuck("other")), (waits, None));
    }
    assert_eq!(stage.reply(&sent), replied("2"));
}

#[test]
fn only_the_turn_that_exceeds_a_limit_fails() {
    let mut stage = Stage::new();
    let [_, before, bad, after] = ["all timers", "1", "one more", "2"].map(|body| stage.send("a", call(body)));
    stage.work();
    assert_eq!((stage.reply(&before), stage.reply(&after)), (replied("1"), replied("2")));
    let why = ActorFailure::Refused("1025 timers of one actor exceed the limit of 1024".into());
    assert_eq!(stage.reply(&bad), ReplyState::Done(Err(why)));
}

#[test]
fn a_full_mailbox_refuses_new_messages_and_a_removal_leaves_nothing() {
    let mut stage = Stage::new();
    let (empty, once) = (stage.world.state.bytes(), NewMessage { once: Some("x".into()), ..call("1") });
    stage.send("a", call("all timers"));
    stage.work();
    for _ in 0..MAX_MAILBOX as usize / MAX_BATCH_MESSAGES - 1 {
        stage.try_send("a", vec![NewMessage { is_call: false, ..call("") }; MAX_BATCH_MESSAGES]);
    }
    stage.try_send("a", vec![call(""); MAX_BATCH_MESSAGES - 1]);
    let last = stage.send("a", once.clone());
    assert_eq!(stage.try_send("a", vec![call("")]).try_into(), Ok(Sent::MailboxFull));
    assert_eq!(stage.send("a", once), last);
    let each = ActorAction::SendEach { messages: vec![("a".into(), call(""))], received: vec![] };
    assert_eq!(stage.act(each).try_into(), Ok(vec![Ok(Sent::MailboxFull)]));
    stage.world.advance(Duration::from_secs(1));
    stage.world.expire();
    stage.world.assert_restorable();

    assert_eq!(stage.act(ActorAction::Remove("a".into())), Answer::Ok);
    assert_eq!(stage.reply(&last), ReplyState::Done(Err(ActorFailure::Removed)));
    stage.world.advance(Duration::from_secs(10));
    stage.world.expire();
    assert_eq!(
        (stage.world.state.bytes(), stage.world.state.parts().actors),
        (empty, Stage::new().world.state.parts().actors)
    );
}

#[test]
fn a_reply_goes_when_its_caller_has_it_unless_it_has_a_once_key() {
    let mut stage = Stage::new();
    let calls = [None, Some("x".into())].map(|once| stage.send("a", NewMessage { once, ..call("1") }));
    stage.work();
    let received = (0..stage.world.state.revision().0).map(MessageId).collect();
    let action = ActorAction::Send { key: "a".into(), messages: vec![call("")], received };
    let foreign = ActorOperation { kind: SetId::new(SetPurpose::Actors, "other"), action: action.clone() };
    assert_eq!(stage.world.client(Operation::Actors(foreign)).try_into(), Ok(Sent::NoHost));
    assert_eq!(stage.reply(&calls[0]), replied("1"));
    stage.act(action);
    assert_eq!(calls.map(|call| stage.reply(&call)), [ReplyState::Unknown, replied("1")]);
}

#[test]
fn a_confirmed_failure_frees_its_once_key_unless_it_is_a_dead_letter() {
    for is_call in [true, false] {
        let (mut stage, message) = (Stage::new(), NewMessage { is_call, once: Some("x".into()), ..call("1") });
        let first = stage.send("a", message.clone());
        let turns = Turns { results: vec![Err(ActorFailure::Failed(String::new()))], ..Turns::default() };
        stage.report_first(|_| HostWork::TurnsUnder(ActorRetry::tries(1), turns));
        assert_eq!(stage.send("a", message.clone()), first);
        let received = (0..=stage.world.state.revision().0).map(MessageId).collect();
        stage.act(ActorAction::Send { key: "a".into(), messages: vec![], received });
        stage.world.assert_restorable();
        assert_eq!(stage.send("a", message) != first, is_call);
    }
}

#[test]
fn a_once_key_is_refused_to_another_method_until_it_expires() {
    let (mut stage, once) = (Stage::new(), |body: &'static str| NewMessage { once: Some("x".into()), ..call(body) });
    let first = stage.send("a", once(r#"{"take":2}"#));
    let refusal = with_fields!(Refusal { method: "take".into(), ..Refusal::new(RefusalCode::KEY_OF_OTHER_METHOD) });
    for phase in ["waiting", "handled"] {
        assert_eq!(stage.try_send("a", vec![once(r#"{"put":2}"#)]), Answer::Refused(refusal.clone().into()), "{phase}");
        assert_eq!(stage.send("a", once(r#"{"take":3}"#)), first, "{phase}");
        stage.work();
    }
    stage.pass(Duration::from_secs(11));
    assert_ne!(stage.send("a", once(r#"{"put":2}"#)), first);
}

#[test]
fn a_turn_cannot_submit_a_task_under_the_key_of_other_work() {
    let mut stage = Stage::new();
    stage.world.client(Operation::Submit(vec![TaskSpec { once_key: Some("t".into()), ..TaskSpec::new("other", "") }]));
    let refused = stage.send("a", call("await"));
    stage.work();
    let Answer::Refused(why) =
        stage.world.client(Operation::Submit(vec![TaskSpec { once_key: Some("t".into()), ..TaskSpec::new("t", "") }]))
    else {
        panic!("the key belongs to other work")
    };
    assert_eq!(stage.reply(&refused), ReplyState::Done(Err(ActorFailure::Refused(why.to_string()))));
    let state = |stage: &Stage| stage.ask::<ActorView>(ActorQuery::Actor(ActorId::durable("k", "a"))).state;
    assert_eq!(state(&stage), None);
    // The end of the other task sends the actor no message.
    stage.send("a", call("later"));
    stage.world.client(Operation::Cancel { task: TaskId(1), reason: String::new() });
    stage.work();
    assert_eq!(state(&stage).unwrap().value, "later");
}

#[test]
fn callers_leave_room_for_other_data_and_accepted_messages_are_handled() {
    let mut stage = Stage::new();
    stage.world.client(Operation::SetQuota(Quota(*QUOTAS.start())));
    let (first, large) = (stage.send("a", call("1")), call(vec![0; MAX_ACTOR_VALUE]));
    let is_full = |answer| matches!(answer, Answer::Refused(Refused::Quota(_)));
    assert_eq!((0..1000).position(|_| is_full(stage.try_send("b", vec![large.clone()]))), Some(255));
    written(stage.world.client(put("a", "1", Expect::Any)));
    stage.work();
    assert_eq!(stage.reply(&first), replied("1"));
    assert_eq!(stage.ask::<ActorView>(ActorQuery::Actor(ActorId::durable("k", "b"))).waiting, 0);
}

#[test]
fn all_actors_that_await_a_task_hear_of_its_end_unless_they_are_removed() {
    let mut stage = Stage::new();
    let [.., wrong] = [("early", "await"), ("removed", "await"), ("wrong", "await nothing")]
        .map(|(key, body)| stage.send(key, call(body)));
    stage.work();
    assert_matches!(stage.reply(&wrong), ReplyState::Done(Err(ActorFailure::Refused(_))));
    stage.act(ActorAction::Remove("removed".into()));
    stage.world.client(Operation::Cancel { task: TaskId(1), reason: String::new() });
    stage.world.assert_restorable();
    stage.send("late", call("await"));
    stage.work();
    let state = |key| stage.ask::<ActorView>(ActorQuery::Actor(ActorId::durable("k", key))).state.map(|it| it.value);
    assert_eq!(["early", "late", "removed"].map(state), [Some("ended".into()), Some("ended".into()), None]);
    assert_eq!(stage.world.state.image().map(|chunk| actors_in_chunk(&chunk)).sum::<u64>(), 2);
}

#[test]
fn a_wait_and_the_once_key_of_a_dead_letter_outlast_a_month() {
    let (mut stage, failing) = (Stage::new(), NewMessage { is_call: false, once: Some("x".into()), ..call("fail") });
    stage.send("a", call("await"));
    let dead = stage.send("b", failing.clone());
    stage.work();
    for _ in 0..45 {
        stage.world.advance(Duration::from_hours(24));
        stage.world.expire();
        stage.world.replace_client();
        stage.join(1);
        stage.work();
    }
    assert!(stage.send("b", failing) == dead && matches!(stage.reply(&dead), ReplyState::Done(Err(_))));
    stage.world.client(Operation::Cancel { task: TaskId(1), reason: String::new() });
    stage.work();
    assert_eq!(stage.ask::<ActorView>(ActorQuery::Actor(ActorId::durable("k", "a"))).state.unwrap().value, "ended");
}

#[test]
fn a_message_that_keeps_failing_is_shown_until_its_last_try() {
    let mut stage = Stage::new();
    stage.send("a", NewMessage { is_call: false, ..call("fail") });
    for tries in 1..=9 {
        stage.pass(Duration::from_millis(25 << tries));
        assert_eq!(
            stage.stuck(""),
            (5..9).contains(&tries).then_some(StuckCause::Failing(tries, Some("too much".into())))
        );
    }
}

#[test]
fn a_failed_start_is_shown_until_a_start_succeeds_or_none_is_tried() {
    let (mut stage, kind) = (Stage::new(), ActorId::singleton("desk").kind);
    let host = stage.world.join_set(&kind, 1, 0);
    for failure in [Some("first"), None, Some("second")].map(|why| why.map(String::from)) {
        let action = ActorAction::NoteStart { failure: failure.clone() };
        stage.world.client(Operation::Actors(ActorOperation { kind: kind.clone(), action }));
        stage.pass(Duration::from_secs(1));
        assert_eq!((stage.stuck("de"), stage.stuck("a")), (failure.map(StuckCause::NotStarted), None));
    }
    stage.world.kill_session(host);
    assert_eq!(stage.world.state.actor_kinds(&SetRange::new(SetPurpose::Singleton, "", 9)).len(), 1);
    let action = ActorAction::Send { key: "".into(), messages: vec![call("1")], received: vec![] };
    let send = Operation::Actors(ActorOperation { kind, action });
    assert_matches!(stage.world.client(send.clone()).try_into(), Ok(Sent::Accepted(_)), "it waits for the next try");
    stage.pass(FAILED_START_KEEP);
    assert_eq!(stage.world.client(send).try_into(), Ok(Sent::NoHost));
    assert_eq!(stage.stuck(""), None);
}

#[test]
fn after_a_restoration_a_holdover_lasts_as_long_as_the_session_of_its_host() {
    let mut stage = Stage::new();
    let sent = stage.send("a", call("1"));
    stage.report_first(|batch| HostWork::Release(vec![(batch.key.clone(), batch.stamp)]));
    assert_eq!(stage.stuck(""), None);
    stage.world.advance(Duration::from_mins(1));
    stage.world.expire();
    assert_eq!(stage.stuck(""), Some(StuckCause::HeldOver(stage.session)));
    let state = &mut stage.world.state;
    let digest = state.contents().digest;
    state.succeed(NodeId(9), |last| last + 1_000);
    assert_eq!(state.contents().digest, digest);
    assert!(state.has_holdovers());
    stage.world.assert_restorable();
    stage.world.advance(Duration::from_secs(601));
    stage.world.expire();
    assert_eq!((stage.reply(&sent), stage.world.state.has_holdovers()), (ReplyState::Pending, false));
}

/// Release 0.7.0 applies the same log, and reports no change for a dead letter.
#[test]
fn a_dead_letter_admits_no_more_tasks_than_a_success() {
    let admitted = |result: TurnResult| {
        let mut stage = Stage::new();
        let limit = |count| {
            Operation::Limit(LimitOperation::Set {
                name: "l".into(),
                limit: Limit { at_once: Some(count), rate: None },
            })
        };
        let plan =
            TaskPlan { limits: TaskLimits { names: ["l".to_owned()].into(), one_per: None }, ..TaskPlan::default() };
        let build = Some(Build { speaks: Version::NEWEST, release: "1".into() });
        let offer =
            Box::new(WorkerOffer { kinds: ["a".to_owned()].into(), slots: 100, build, ..WorkerOffer::default() });
        let (node, incarnation, ttl) = (NodeId(1), Incarnation(1), Duration::from_mins(1));
        stage.world.master(MasterCommand::OpenNode { node, incarnation, offer, ttl });
        stage.world.client(limit(1));
        let plans = (0..100).map(|place| (place, plan.clone())).collect();
        stage.world.client(Operation::SubmitPlanned { tasks: vec![TaskSpec::new("a", ""); 100], plans });
        stage.send("a", NewMessage { is_call: false, ..call("1") });
        stage.world.client(limit(100));
        let before = stage.world.state.waiting_tasks().len();
        stage.report_first(|_| {
            HostWork::TurnsUnder(ActorRetry::tries(1), Turns { results: vec![result], ..Turns::default() })
        });
        stage.world.state.waiting_tasks().len() - before
    };
    let by_success = admitted(Ok(Bytes::new()));
    assert!(by_success > 0 && by_success == admitted(Err(ActorFailure::Failed(String::new()))), "{by_success}");
}

#[test]
fn a_removal_of_another_edition_changes_nothing() {
    let mut stage = Stage::new();
    stage.send("a", call("1"));
    let view = |stage: &Stage| stage.ask::<ActorView>(ActorQuery::Actor(ActorId::durable("k", "a")));
    let removal = |seen: &ActorView| ActorAction::RemoveEdition { key: "a".into(), edition: seen.edition() };
    let changes: [fn(&mut Stage); 3] = [
        |stage| drop(stage.send("a", call("2"))),
        Stage::work,
        |stage| {
            stage.send("a", call("3"));
            stage.work();
        },
    ];
    for change in changes {
        let seen = view(&stage);
        change(&mut stage);
        let changed = view(&stage);
        assert_eq!(stage.act(removal(&seen)), Answer::Refused(Refused::Conflict { current: changed.revision() }));
        assert_eq!(view(&stage), changed);
    }
    assert_eq!(stage.act(removal(&view(&stage))), Answer::Ok);
    assert_eq!(view(&stage).state, None);
}
