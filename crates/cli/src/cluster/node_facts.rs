//! Helpers for commands that ask each node separately: which members to contact, at which HTTP address, and what a
//! node's response says about its clock and its epoch.

use std::net::SocketAddr;

use jiff::fmt::rfc2822::DateTimeParser;
use tenure_api::client::Reply;
use tenure_api::types::{Member, Part, Presence};
use tenure_protocol::sorting::OrderBy as _;

/// Returns the living nodes of the cluster. The nodes that store the log come first, because in a large cluster a
/// command asks only the first few.
pub fn contacts(members: &[Member]) -> Vec<&Member> {
    let is_here = |member: &&Member| {
        // Gossip also lists the nodes of other clusters with the same name. They have a `foreign_cluster`.
        member.state == Some(Presence::Alive) && member.foreign_cluster.as_ref().is_none_or(Option::is_none)
    };
    let mut alive: Vec<&Member> = members.iter().filter(is_here).collect();
    // `Part::Member` is the role of a node without the log, and false sorts first.
    alive.order_by_key(|member| member.role == Some(Part::Member));
    alive
}

/// Returns the HTTP address at which this machine reaches a node. Returns `None` if the node is on another machine and
/// serves HTTP only on loopback.
pub fn address(member: &Member) -> Option<String> {
    let link: SocketAddr = member.link.as_ref()?.parse().ok()?;
    let http: SocketAddr = member.http.as_ref()?.as_ref()?.parse().ok()?;
    if http.ip().is_unspecified() {
        return Some(SocketAddr::new(link.ip(), http.port()).to_string());
    }
    (!http.ip().is_loopback() || link.ip().is_loopback()).then(|| http.to_string())
}

/// Returns the time since a node entered its epoch, in seconds, from its response to `/metrics`.
pub fn epoch_age_s(metrics: &Reply) -> Option<i64> {
    let now = seconds(metrics.header("date")?)?;
    let text = String::from_utf8_lossy(&metrics.body);
    let since = text.lines().find_map(|line| line.strip_prefix(EPOCH_SINCE)?.trim().parse::<f64>().ok())?;
    Some(now.saturating_sub(since as i64))
}

/// The metric with the time at which a node entered its epoch, in seconds since 1970.
const EPOCH_SINCE: &str = "tenure_epoch_since_seconds ";

/// Returns the seconds since 1970 of a header `Date`.
fn seconds(date: &str) -> Option<i64> {
    DateTimeParser::new().parse_timestamp(date).ok().map(|time| time.as_second())
}
