//! A cluster that two teams share. Each has tokens with its prefix, and one object of every sort.

use std::collections::BTreeMap;

use tenure_api::coordination::rights::KINDS;
use tenure_protocol::MessageId;
use tenure_protocol::access::{Access, ClientRole};
use tenure_protocol::master::Grant;
use tenure_protocol::worker::RunOrder;
use tenure_sdk::handler::reports::Reports;
use tenure_state::{
    ActorId, ActorQuery, Delivery, JobQuery, JobRef, List, RightId, SetId, SetPurpose, ShardQuery, TaskSpec,
};

use super::actors::host::Host;
use super::*;

/// The server and its teams. The tests send their requests as `alpha`.
pub(super) struct TwoTeams {
    pub(super) fixture: Fixture,
    pub(super) alpha: Team,
    pub(super) bravo: Team,
}

/// The tokens and objects of a team.
pub(super) struct Team {
    name: &'static str,
    tokens: BTreeMap<ClientRole, String>,
    /// The strings that [`TwoTeams::fill`] puts into requests, by their placeholders.
    ids: BTreeMap<String, String>,
    /// The session of the node that runs its tasks.
    node: SessionId,
}

impl TwoTeams {
    pub(super) async fn new() -> Self {
        let fixture = protected(None, |settings| settings.needs_token = true);
        // Later, the cluster would refuse the sessions of these nodes, which announce no build.
        // All attempts run on the first one, because only its logs can be read.
        let node = fixture.toy.add_worker_at(TOY_NODE, "alpha.job");
        fixture.toy.add_worker("bravo.job");
        // The objects of `bravo` have the smaller ids, so they are on the first page of each list.
        let bravo = Team::settle(&fixture, "bravo", node).await;
        let alpha = Team::settle(&fixture, "alpha", node).await;
        Self { fixture, alpha, bravo }
    }

    /// Returns a request with real names and ids. `$` begins a placeholder of `target`, and `@` one of `alpha`.
    pub(super) fn fill(&self, request: &str, target: &Team) -> String {
        self.alpha.fill(&target.fill(request, '$'), '@')
    }

    /// Sends a request with a token of `alpha`, and returns the whole response.
    pub(super) async fn send(&self, role: ClientRole, request: &str) -> String {
        self.fixture.raw(self.alpha.request(role, request)).await
    }

    /// Sends a request of `alpha` about its own objects, and returns the document of the response.
    pub(super) async fn ask(&self, request: &str) -> Value {
        document(&self.send(ClientRole::Operator, &self.fill(request, &self.alpha)).await)
    }

    /// Returns a description of all objects of `bravo`. It does not change with the time.
    pub(super) fn objects_of_bravo(&self) -> String {
        let id = |name: &str| self.bravo.ids[name][1..].parse::<u64>().unwrap();
        let rights = KINDS.map(|(_, kind)| Query::Right { right: RightId::new(kind, "bravo.held"), after: Fence(0) });
        let actor = ActorId::durable("bravo.account", "alice");
        let others = [
            Query::Tasks { after: TaskId(0), limit: 3 },
            Query::List(List { prefix: "bravo.".into(), limit: 100, ..List::default() }),
            Query::Counter("bravo.count".into()),
            Query::ScheduleDetails(tenure_state::ScheduleRange::Named("bravo.nightly".into())),
            Query::Limit("bravo.db".into()),
            Query::Jobs(JobQuery::Job(JobRef::new("bravo.frames", None))),
            Query::Kinds { after: Some("b".into()), limit: 100 },
            Query::Sessions { after: SessionId(id("session") - 1), limit: 1 },
            Query::Shards(ShardQuery::Set { set: SetId::new(SetPurpose::Application, "bravo.regions"), known: None }),
            Query::Actors(ActorQuery::Actor(actor.clone())),
            Query::Actors(ActorQuery::DeadLetters { kind: actor.kind, after: MessageId(0), limit: 100 }),
        ];
        let state = &self.fixture.toy.state.lock().0;
        let lasting = rights.iter().chain(&others).map(|query| match state.query(query) {
            Answer::Keys(page) => format!("{:?}", page.entries),
            Answer::Sessions(found) => {
                format!("{:?}", found.iter().map(|view| (view.id, view.keys, view.claims)).next())
            }
            answer => format!("{answer:?}"),
        });
        let (worker, fence) = (&self.bravo.ids["worker"], Fence(self.bravo.ids["fence"].parse().unwrap()));
        format!("{:#?} {}", lasting.collect::<Vec<_>>(), self.fixture.http_workers.held(worker, fence).is_some())
    }
}

impl Team {
    /// Creates the tokens of a team, and with them its objects.
    async fn settle(fixture: &Fixture, name: &'static str, node: SessionId) -> Self {
        let ids = [("p".to_owned(), format!("{name}.")), ("secret".to_owned(), format!("secret of {name}"))].into();
        let mut team = Self { name, tokens: BTreeMap::new(), ids, node };
        for role in ClientRole::ALL {
            let access = Access { role, prefix: format!("{name}.") };
            let token = unlimited(fixture).create_token(format!("{name}-{role}"), access, None).await.unwrap();
            team.tokens.insert(role, token.as_str().to_owned());
        }
        team.add_tasks(fixture).await;
        team.add_rights(fixture).await;
        team.add_actors(fixture).await;
        for request in [
            "PUT /v1/kv/$pkey $secret",
            "PUT /v1/kv/$powned?session=$session $secret",
            r#"POST /v1/counters/$pcount {"by": 7}"#,
            r#"PUT /v1/limits/$pdb {"at_once": 1}"#,
            r#"PUT /v1/schedules/$pnightly {"every_ms": 3600000, "task": {"kind": "$pjob"}}"#,
            r#"PUT /v1/shards/$pregions/members/$session {"count": 2, "value": "$secret"}"#,
            r#"PUT /v1/jobs/$pframes {"description": "$secret"}"#,
            "POST /v1/kinds/$ppaused/pause",
        ] {
            team.make(fixture, ClientRole::Operator, request).await;
        }
        let mut events = fixture.toy.events.lock();
        let (id, subject) = (EventId { entry: 6 + events.len() as u64, place: 1, seen: 0 }, format!("{name}.paused"));
        let (name, predicate, time, age) = ("kind.paused".into(), "is paused".into(), ClusterTime(1), Duration::ZERO);
        events.push(ClusterEvent { id, name, time, age, node: None, subject: Some(subject), predicate });
        team
    }

    /// Adds a worker, a task that it runs, a task that waits, and a dead one.
    async fn add_tasks(&mut self, fixture: &Fixture) {
        let new = r#"POST /v1/workers {"kinds": ["$pjob"], "slots": 2, "ttl_ms": 300000}"#;
        self.note(fixture, "worker", new, "worker").await;
        let [dead, running, waiting] =
            [self.submit(fixture).await, self.submit(fixture).await, self.submit(fixture).await];
        let failed = Outcome::Failed { message: self.ids["secret"].clone(), retry: false, output: "".into() };
        fixture.toy.finish(self.node, dead, failed);
        let fence = self.start(fixture, running);
        for (name, id) in [("dead", dead), ("running", running), ("waiting", waiting)] {
            self.ids.insert(name.to_owned(), id.to_string());
        }
        self.ids.insert("fence".to_owned(), fence.0.to_string());
        self.make(fixture, ClientRole::Submitter, r#"POST /v1/workers/$worker/poll {"wait_ms": 20000}"#).await;
        let output = r#"POST /v1/workers/$worker/log {"fence": $fence, "output": "$secret"}"#;
        self.make(fixture, ClientRole::Submitter, output).await;
    }

    /// Adds a session that holds one right of each kind.
    async fn add_rights(&mut self, fixture: &Fixture) {
        self.note(fixture, "session", r#"POST /v1/sessions {"ttl_ms": 600000}"#, "session").await;
        for queue in ["held", "free"] {
            let push = format!(r#"POST /v1/queues/$p{queue}/items {{"value": "$secret"}}"#);
            self.make(fixture, ClientRole::Submitter, &push).await;
        }
        for (word, _) in KINDS {
            let claim = format!(r#"POST /v1/{word}/$pheld {{"session": "$session", "limit": 1, "parties": 1}}"#);
            self.note(fixture, &format!("{word}-claim"), &claim, "claim").await;
        }
    }

    /// Adds a singleton, and an actor with a state, a dead letter and the reply for the idempotency key `answered`.
    async fn add_actors(&mut self, fixture: &Fixture) {
        let session = &self.ids["session"];
        Host::join(fixture, SetPurpose::Singleton, &format!("{}.planner", self.name), session).await;
        let host = Host::join(fixture, SetPurpose::Actors, &format!("{}.account", self.name), session).await;
        let call = r#"POST /v1/actors/$paccount/alice/call {"message": "$secret", "once": "answered"}"#;
        tokio::join!(self.make(fixture, ClientRole::Submitter, call), host.echo());
        self.note(fixture, "letter", r#"POST /v1/actors/$paccount/alice/send {"message": "$secret"}"#, "id").await;
        host.fail_for_good().await;
    }

    /// Submits a task of the kind that the worker of the team runs.
    pub(super) async fn submit(&self, fixture: &Fixture) -> TaskId {
        let spec = TaskSpec::new(format!("{}.job", self.name), self.ids["secret"].clone());
        unlimited(fixture).submit_all(vec![spec]).await.unwrap()[0].task
    }

    /// Grants a task to the node and starts its handler, as the node does. The log gets the result.
    pub(super) fn start(&self, fixture: &Fixture, task: TaskId) -> Fence {
        let (attempt, session, toy) = (Attempt { task, number: 1 }, self.node, fixture.toy.clone());
        toy.apply(&Command::Master(MasterCommand::Assign { attempt, session }));
        let (fence, kind, payload) = (toy.fence(task), format!("{}.job", self.name), self.ids["secret"].clone());
        let (delivery, timeout) = (Delivery::AtLeastOnce, Duration::ZERO);
        let grant =
            Grant { attempt, fence, session, kind, payload: payload.clone().into(), delivery, timeout, once_key: None };
        let handler = fixture.http_workers.handler_by_kind(&grant);
        let cx = TaskCx::new(
            &RunOrder { grant, epoch: Epoch(1), options: Default::default(), allocation: Box::default() },
            "toy",
            CancellationToken::new(),
            unlimited(fixture),
        );
        let cx = cx.reporting_to(Reports::new(fixture.task_logs.begin(attempt)));
        tokio::spawn(async move {
            let outcome = outcome_of(&cx, handler.run(&cx, payload.into()).await);
            toy.apply(&Command::Master(MasterCommand::Finish { task, fence, outcome }));
        });
        fence
    }

    /// Returns the bytes for a request like `PUT /v1/kv/key value`.
    pub(super) fn request(&self, role: ClientRole, request: &str) -> String {
        let mut words = request.splitn(3, ' ');
        let [method, path, body] = [(); 3].map(|()| words.next().unwrap_or_default());
        let headers = format!("authorization: Bearer {}\r\ncontent-length: {}\r\n", self.tokens[&role], body.len());
        asks(&format!("{method} {path}"), &headers) + body
    }

    async fn make(&self, fixture: &Fixture, role: ClientRole, request: &str) -> Value {
        document(&fixture.raw(self.request(role, &self.fill(request, '$'))).await)
    }

    /// Makes an object, and notes a field of the response as a placeholder.
    async fn note(&mut self, fixture: &Fixture, placeholder: &str, request: &str, field: &str) {
        let made = self.make(fixture, ClientRole::Submitter, request).await;
        self.ids.insert(placeholder.to_owned(), made[field].as_str().unwrap().to_owned());
    }

    fn fill(&self, text: &str, sign: char) -> String {
        self.ids.iter().fold(text.to_owned(), |text, (name, id)| text.replace(&format!("{sign}{name}"), id))
    }
}

/// Returns a client of the library in the node itself.
pub(super) fn unlimited(fixture: &Fixture) -> Client {
    Client::new(fixture.toy.clone(), tenure_protocol::Profile::WAN)
}

/// Returns the status of a whole response.
pub(super) fn status(answer: &str) -> u16 {
    answer.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or_else(|| panic!("{answer}"))
}

/// Returns the document of a successful response.
fn document(answer: &str) -> Value {
    assert!(status(answer) < 300, "{answer}");
    serde_json::from_str(answer.split_once("\r\n\r\n").unwrap().1).unwrap()
}
