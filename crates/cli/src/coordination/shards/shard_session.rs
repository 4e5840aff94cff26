//! The HTTP requests of `tenure shards`, which joins a set of shards as a member and runs one command for each shard
//! that it is granted.
//!
//! The module `holder` runs these requests concurrently with its supervision of the commands. So a slow cluster never
//! delays the signal that stops a command.

use std::time::Duration;

use tenure_api::client::{Cluster, LONG_POLL};
use tenure_api::coordination::shards::{self, ShardsQuery};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{NewShardMember, ReleaseShards, ShardMembership};
use tenure_protocol::Revision;
use tokio::sync::watch;

use crate::shell::retry::retrying;

/// A session in a set of shards.
pub(super) struct ShardSession<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) set: &'a str,
    pub(super) session: &'a str,
}

/// The facts that a member must tell the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MemberReport {
    /// True if the member wants no more shards.
    pub(super) is_draining: bool,
    /// The fencing tokens of the revoked grants that have no running command.
    pub(super) stopped: Vec<u64>,
}

impl ShardSession<'_> {
    /// Joins the set.
    pub(super) async fn join(&self, new: &NewShardMember) -> Result<ShardMembership, Diagnostic> {
        self.cluster.call(shards::JOIN, self.path(), new).await
    }

    /// Returns the membership when it has another revision than `known`, or after [`LONG_POLL`].
    pub(super) async fn changed(&self, known: u64) -> Result<ShardMembership, Diagnostic> {
        let query = ShardsQuery { after: Some(Revision(known)), wait: Some(LONG_POLL) };
        with_retries(|| self.cluster.poll(shards::GET_MEMBER.request(self.path(), &query), LONG_POLL)).await
    }

    /// Sends the latest report after each change. Returns only if the cluster refuses one.
    pub(super) async fn report(&self, mut reports: watch::Receiver<MemberReport>) -> Result<!, Diagnostic> {
        let mut sent = MemberReport::default();
        loop {
            let report = reports.wait_for(|report| *report != sent).await.expect("the holder lives longer").clone();
            if report.is_draining && !sent.is_draining {
                with_retries(|| self.cluster.call(shards::DRAIN, self.path(), &())).await?;
            }
            if !report.stopped.is_empty() {
                let release = ReleaseShards { fences: report.stopped.clone() };
                with_retries(|| self.cluster.call(shards::RELEASE, self.path(), &release)).await?;
            }
            sent = report;
        }
    }

    fn path(&self) -> (&str, &str) {
        (self.set, self.session)
    }
}

/// Repeats a request until it gets a response. The caller gives up when its session expires.
async fn with_retries<F>(request: impl Fn() -> F) -> Result<ShardMembership, Diagnostic>
where
    F: Future<Output = Result<ShardMembership, Diagnostic>>,
{
    match retrying(Duration::MAX, request).await {
        // An ended session is reported as the default membership, whose `is_member` is false.
        Err(error) if error.code == Code::NoSession => Ok(ShardMembership::default()),
        response => response,
    }
}
