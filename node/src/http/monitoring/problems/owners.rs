//! The owner of a problem: the operator of the cluster, or an application.
//!
//! A mistyped task type stops work as surely as a full disk, but only the application's team can correct it. So the
//! problem of an application carries the prefix of its subject, by which an alert finds that team.

use tenure_api::types::ProblemCode;
use tenure_sdk::error::Error;

use crate::cluster::node_access::NodeAccess;

/// The prefixes of all tokens and quotas.
#[derive(Default)]
pub(super) struct Prefixes(Vec<String>);

impl Prefixes {
    /// Reads them through an unrestricted client, because only an admin may list tokens. A request learns only the
    /// beginning of a subject that it sees anyway. A worker that has joined with a token knows only the quotas.
    pub(super) async fn read(node: &dyn NodeAccess) -> Result<Self, Error> {
        let client = node.client().stale();
        let tokens = async { if node.has_joined_with_token() { Ok(Vec::new()) } else { client.tokens().await } };
        let (tokens, quotas) = tokio::try_join!(tokens, client.prefix_quotas())?;
        let of_tokens = tokens.into_iter().map(|token| token.access.prefix);
        let mut all = Vec::from_iter(of_tokens.chain(quotas.into_iter().map(|quota| quota.prefix)));
        all.sort();
        all.dedup();
        Ok(Self(all))
    }

    /// Returns the prefix of an application's problem, which may be empty, or `None` for a problem of the cluster.
    pub(super) fn of(&self, code: &ProblemCode, subject: &str) -> Option<String> {
        // Of two prefixes of one name, the longer one is sorted last.
        let longest = || self.0.iter().rfind(|prefix| subject.starts_with(*prefix)).cloned().unwrap_or_default();
        belongs_to_application(code, subject).then(longest)
    }
}

/// Returns true if an application has to solve the problem. The match has no wildcard, so a new code needs an owner.
fn belongs_to_application(code: &ProblemCode, subject: &str) -> bool {
    match code {
        // The subject is the prefix, unless it is the quota of the cluster.
        ProblemCode::Quota => !subject.is_empty(),
        ProblemCode::NoWorker
        | ProblemCode::Deadlock
        | ProblemCode::Paused
        | ProblemCode::PausedTasks
        | ProblemCode::UndeliveredSignals
        | ProblemCode::Draining
        | ProblemCode::ScheduleSkips
        | ProblemCode::FailingSchedule
        | ProblemCode::FailedHook
        | ProblemCode::DeadTasks
        | ProblemCode::ShardsStuck
        | ProblemCode::NoHost
        | ProblemCode::MailboxFull
        | ProblemCode::DeadLetters
        | ProblemCode::ActorStuck
        | ProblemCode::ActorMismatch
        | ProblemCode::SingletonDown => true,
        ProblemCode::NoMaster
        | ProblemCode::MasterChanges
        | ProblemCode::Margin
        | ProblemCode::VoterDown
        | ProblemCode::NodesDown
        | ProblemCode::ZoneMajority
        | ProblemCode::UnwantedVote
        | ProblemCode::Disk
        | ProblemCode::Certificate
        | ProblemCode::ArchiveStalled
        | ProblemCode::Backlog
        | ProblemCode::Capacity
        | ProblemCode::FailingWorker
        | ProblemCode::HeldTasks
        | ProblemCode::OneCopy
        | ProblemCode::Store
        | ProblemCode::FailingLink
        | ProblemCode::LostOutputs
        | ProblemCode::SlowDisk
        | ProblemCode::SlowNode
        | ProblemCode::CutOff
        | ProblemCode::PacketLoss
        | ProblemCode::BlockedUdp
        | ProblemCode::LostResults
        | ProblemCode::FailingArchive
        | ProblemCode::OtherHistory
        | ProblemCode::GoneBack
        | ProblemCode::Clock
        | ProblemCode::Other(_) => false,
    }
}
