//! The list of the sets of shards, and the holders of one set.

use serde_json::json;
use tenure_api::client::LONG_POLL;
use tenure_api::coordination::shards::{self, ShardsQuery};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::pages::PageQuery;
use tenure_api::types::{Document, ShardGrant, ShardMember, ShardSet, ShardSetRow};
use tenure_protocol::Revision;
use tenure_protocol::sorting::OrderBy as _;
use tenure_state::shard_of;

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, or_dash};
use crate::shell::retry::reconnecting;
use crate::shell::signals::until_stopped;

/// Prints all sets that have members.
pub(super) async fn list(frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let mut list = frame.output.list("sets", &["NAME", "SHARDS", "MEMBERS", "HELD", "MOVING"]);
    let mut pages = cluster.pages(shards::LIST.rows(), PageQuery::default(), u32::MAX);
    while let Some(page) = pages.next().await? {
        list.page(&page.sets, |set| &set.name, |set| set_row(set));
    }
    list.end(json!({}));
    Ok(Exit::OK)
}

fn set_row(ShardSetRow { name, count, members, held, revoked, .. }: &ShardSetRow) -> Vec<String> {
    vec![name.clone(), count.to_string(), members.to_string(), held.to_string(), revoked.to_string()]
}

/// Prints the holders of a set, or only the holder of one key.
pub(super) async fn show(name: &str, key: Option<&str>, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let set = frame.cluster()?.call(shards::GET.document(), name, &ShardsQuery::default()).await?;
    if set.members.is_empty() {
        let why = format!("the set of shards `{}` has no members", name.escape_debug());
        return Err(Diagnostic::new(Code::NotFound, why).hint("`tenure shards` lists the sets in use"));
    }
    match key {
        Some(key) => print_holder(&set, key, &frame.output)?,
        None => print(&set, &frame.output),
    }
    Ok(Exit::OK)
}

fn print_holder(set: &ShardSet, key: &str, output: &Output) -> Result<(), Diagnostic> {
    let shard = shard_of(key.as_bytes(), set.count);
    let Some((member, grant)) = grants(set).find(|(_, grant)| grant.shard == shard) else {
        let why = format!("`{}` belongs to shard {shard}, which has no holder at the moment", key.escape_debug());
        return Err(Diagnostic::new(Code::NotFound, why).hint("the shard is moving; try again"));
    };
    match output.format() {
        Format::Json | Format::Jsonl => {
            let members = vec![ShardMember { grants: vec![grant.clone()], ..member.clone() }];
            output.json(&ShardSet { members, ..set.clone() });
        }
        Format::Name => output.line(&member.session),
        Format::Table | Format::Wide => output.table(COLUMNS, &[row(member, Some(grant))]),
    }
    Ok(())
}

/// Prints the holders after each change, until the user interrupts it or no node responds.
pub(super) async fn watch(name: &str, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    until_stopped(follow(name, frame)).await
}

async fn follow(name: &str, frame: &CommandFrame) -> Result<!, Diagnostic> {
    let (cluster, output) = (frame.cluster()?, &frame.output);
    let mut set = cluster.call(shards::GET.document(), name, &ShardsQuery::default()).await?;
    loop {
        output.watched(&set, print);
        let shown = set.clone();
        let query = ShardsQuery { after: Some(Revision(shown.revision)), wait: Some(LONG_POLL) };
        // A rebuilt cluster may have other members at the same revision.
        while (set.revision, &set.members) == (shown.revision, &shown.members) {
            let poll = || cluster.poll(shards::GET.document().request(name, &query), LONG_POLL);
            set = reconnecting(frame.timeout, output, poll).await?;
        }
    }
}

fn print(set: &Document<ShardSet>, output: &Output) {
    match output.format() {
        Format::Json | Format::Jsonl => output.json(set),
        Format::Name => set.members.iter().for_each(|member| output.line(&member.session)),
        Format::Table => output.table(MEMBER_COLUMNS, &Vec::from_iter(set.members.iter().map(member_row))),
        Format::Wide => output.table(COLUMNS, &rows(set)),
    }
}

fn member_row(ShardMember { session, value, is_draining, grants }: &ShardMember) -> Vec<String> {
    let moving = grants.iter().filter(|grant| grant.is_revoked).count();
    let state = match (is_draining, grants.is_empty()) {
        (true, _) => "draining",
        (false, true) => "waiting",
        (false, false) => "active",
    };
    vec![session.clone(), grants.len().to_string(), moving.to_string(), state.to_owned(), value.clone()]
}

/// Returns a row for each held shard, and then one for each member that holds none.
fn rows(set: &ShardSet) -> Vec<Vec<String>> {
    let mut held: Vec<_> = grants(set).collect();
    held.order_by_key(|(_, grant)| grant.shard);
    let waiting = set.members.iter().filter(|member| member.grants.is_empty()).map(|member| row(member, None));
    held.into_iter().map(|(member, grant)| row(member, Some(grant))).chain(waiting).collect()
}

fn grants(set: &ShardSet) -> impl Iterator<Item = (&ShardMember, &ShardGrant)> {
    set.members.iter().flat_map(|member| member.grants.iter().map(move |grant| (member, grant)))
}

fn row(member: &ShardMember, grant: Option<&ShardGrant>) -> Vec<String> {
    let state = grant.map_or("waiting", |grant| if grant.is_revoked { "moving" } else { "held" });
    let (shard, fence) = grant.map(|grant| (grant.shard, grant.fence)).unzip();
    vec![or_dash(shard), member.session.clone(), or_dash(fence), state.to_owned(), member.value.clone()]
}

const MEMBER_COLUMNS: &[&str] = &["SESSION", "SHARDS", "MOVING", "STATE", "VALUE"];
const COLUMNS: &[&str] = &["SHARD", "SESSION", "FENCE", "STATE", "VALUE"];
