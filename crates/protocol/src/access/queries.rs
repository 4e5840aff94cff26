//! The role and the names that each query needs.
//!
//! This is the part of the permission check (`Judge`) that decides whether a client's token allows a query. Each case
//! calls `need` with the lowest role that may make the query, and with the name that the token's prefix must cover.
//! `task` and `tasks` collect ids whose task types must be checked afterwards, because an id does not show whether its
//! task is within the prefix.
//!
//! The scope `Common` is for data that a token with any prefix may read, and `Everything` needs a token without a
//! prefix.

use super::{AccessScope, ClientRole, Forbidden, Judge};
use tenure_state::migration::schedule_of;
use tenure_state::{ActorQuery, HeldQuery, Query, ScheduleRange, TaskPart};

impl Judge<'_> {
    pub(super) fn query(&mut self, query: &Query) -> Result<(), Forbidden> {
        use ClientRole::{Admin, Backup, Observer};
        match query {
            Query::Task(task)
            | Query::Await(task)
            | Query::TaskOutcome { task, .. }
            | Query::Runners(task)
            | Query::Checkpoint(task) => self.task(Observer, *task),
            Query::Steps(query) | Query::NewSteps(query, _) => self.task(Observer, query.task),
            Query::Tasks { .. } | Query::NewestTasks { .. } => self.need(Observer, AccessScope::Everything),
            Query::FindTasks { filter, .. } => {
                self.need(Observer, filter.kind.as_deref().map_or(AccessScope::Everything, AccessScope::Name))
            }
            Query::Details(tasks, TaskPart::Brief | TaskPart::View | TaskPart::Notable | TaskPart::Row) => {
                self.tasks(Observer, tasks)
            }
            // A search by parent needs no check of that parent: the client finds only its own tasks, and may see their
            // parents' ids anyway. The idempotency key of a scheduled task is judged by the name of its schedule.
            Query::SearchTasks { search, .. } => {
                let key = search.key.as_deref().map(|key| schedule_of(key).unwrap_or(key));
                let mut names = search.names().map(String::as_str).chain(key);
                names.try_for_each(|name| self.need(Observer, AccessScope::Name(name)))
            }
            Query::Waits(tasks) => self.tasks(Observer, tasks),
            // The inputs are for clients that may submit such tasks again.
            Query::Details(tasks, TaskPart::Input) => self.tasks(ClientRole::Submitter, tasks),
            // A worker reads this to run its commands.
            Query::Uploads(_) => self.need(ClientRole::Submitter, AccessScope::Everything),
            // The sessions may belong to any prefix.
            Query::Processes(_) => self.need(Observer, AccessScope::Everything),
            // The node that runs the hook asks this.
            Query::FailedTask { .. } => self.need(ClientRole::Submitter, AccessScope::Everything),
            Query::Retired1(never)
            | Query::Retired2(never)
            | Query::Retired3(never)
            | Query::Retired4(never)
            | Query::Retired5(never)
            | Query::Retired6(never)
            | Query::Retired7(never)
            | Query::Retired8(never)
            | Query::Retired9(never)
            | Query::Retired10(never) => match *never {},
            Query::Get(key) => self.need(Observer, AccessScope::Key(key)),
            Query::Path(read) => {
                self.caller(&read.caller)?;
                self.need(Observer, AccessScope::Key(&read.key))
            }
            Query::ScheduleDetails(ScheduleRange::Named(name) | ScheduleRange::Page { prefix: name, .. })
            | Query::Limit(name) => self.need(Observer, AccessScope::Name(name)),
            Query::Limits { .. } | Query::Kinds { .. } => {
                self.need(Observer, AccessScope::Everything)
            }
            Query::List(list) => self.need(Observer, AccessScope::Name(&list.prefix)),
            Query::Watch(watch) => self.need(Observer, AccessScope::Name(&watch.prefix)),
            Query::Events(events) => self.need(Observer, AccessScope::Name(&events.prefix)),
            Query::Right { right, .. }
            | Query::Waiters(right)
            | Query::AwaitRight { right, .. }
            | Query::Claim { right, .. }
            | Query::AwaitClaim { right, .. } => self.need(Observer, AccessScope::Name(&right.name)),
            Query::Rights { .. } | Query::Erasures { .. } => self.need(Observer, AccessScope::Everything),
            Query::Jobs(query) => self.need(Observer, AccessScope::Name(query.name())),
            Query::Shards(query) => self.need(Observer, AccessScope::Name(query.name())),
            // Like the inputs of tasks, the messages are for clients that may send them.
            Query::Actors(query @ (ActorQuery::Mail(_) | ActorQuery::Reply(..) | ActorQuery::SingletonReply(..) | ActorQuery::DeadLetters { .. })) => {
                self.need(ClientRole::Submitter, AccessScope::Name(query.name()))
            }
            Query::Actors(query @ (ActorQuery::Actor(_) | ActorQuery::Actors { .. } | ActorQuery::Kinds(_))) => {
                self.need(Observer, AccessScope::Name(query.name()))
            }
            Query::Counters { prefix, .. }
            | Query::ScheduleRuns { prefix }
            | Query::FailedHooks { prefix }
            | Query::Survey { prefix }
            | Query::Stalls { prefix }
            | Query::UndeliveredSignals { prefix }
            | Query::ResourceDemands { prefix }
            | Query::LaterDemands { prefix }
            | Query::Held(HeldQuery::Count(prefix)) => self.need(Observer, AccessScope::Name(prefix)),
            // The tasks of others are left out of the response.
            Query::Held(HeldQuery::Find { .. }) => self.need(Observer, AccessScope::Common),
            Query::TaskHistory(search) => {
                let key = search.key.as_deref().map(|key| schedule_of(key).unwrap_or(key));
                let mut names = search.names().map(String::as_str).chain(key);
                // Searches for a substring would reveal an input piece by piece.
                let role = if search.command.is_some() { ClientRole::Submitter } else { Observer };
                names.try_for_each(|name| self.need(role, AccessScope::Name(name)))
            }
            // A task of another client's kind is left out of the response.
            Query::TaskWithKey(key) | Query::NewestWithKey(key) => {
                self.need(Observer, AccessScope::Name(schedule_of(key).unwrap_or(key)))
            }
            Query::Offering(kind) => self.need(Observer, AccessScope::Name(kind)),
            Query::Counter(counter) => self.need(Observer, AccessScope::Name(counter)),
            Query::Nodes
            | Query::AwaitNodes { .. }
            | Query::Sessions { .. }
            | Query::AwaitEnd { .. }
            | Query::Summary
            | Query::Totals
            | Query::Cancelled
            | Query::Roster
            | Query::Workers
            | Query::Pauses
            | Query::Room
            | Query::Archive
            | Query::PrefixQuotas
            | Query::Capacities
            | Query::UsedResources { .. }
            | Query::BareNodes
            | Query::VoterNodes
            | Query::Calendar
            | Query::Version
            | Query::OutsideWorkers { .. }
            | Query::OutsideAttempts(_)
            // A lookup by the hash of a token needs no admin, because the hash proves that its sender knows the token.
            | Query::Tokens { with: Some(_) } => self.need(Observer, AccessScope::Common),
            Query::Tokens { with: None } => self.need(Admin, AccessScope::Everything),
            // A backup also has the keys that access lists hide from the roles between these two.
            Query::Freeze { .. } | Query::FrozenChunk { .. } | Query::ArchiveFile { .. } => match self.access.role {
                Backup | Admin => self.need(Backup, AccessScope::Everything),
                found => Err(Forbidden::Role { needed: Backup, found }),
            },
        }
    }
}
