//! `tenure members --watch`: changes among the members, as the contacted node sees them.
//!
//! A node keeps no history of its view. So the list is read repeatedly, from any node that responds, and compared with
//! the previous list.
//!
//! # Invariants
//!
//! * The printed changes lead from the previous list to the new one. A state that lasted only for a moment may be
//!   missing.
//! * Nodes may have different views. If a different node responds than before, the differences are printed as changes.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;
use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::cluster::status;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{Document, Member, Part, Presence};

use super::{Args, failure, show};
use crate::cluster::fleet;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint};
use crate::shell::signals::until_stopped;

/// Prints changes until the user interrupts it, the reader closes the pipe, or no node has answered for as long as
/// `--timeout` says.
pub(super) async fn run(args: &Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    until_stopped(follow(args, frame)).await
}

async fn follow(args: &Args, frame: &CommandFrame) -> Result<!, Diagnostic> {
    let (output, cluster) = (&frame.output, frame.cluster()?);
    let mut known = list(&cluster).await?;
    if output.is_json() {
        output.json_line(json!({ "event": "snapshot", "members": known }));
    } else {
        show(&args.select(&known, output), output);
    }
    // The addresses have worked once, so from here on a refused connection is retried: the node may be restarting.
    let cluster = cluster.patient();
    loop {
        tokio::time::sleep(fleet::pause(PAUSE, known.len())).await;
        let now = list(&cluster).await?;
        for change in changes(&known, &now) {
            print_change(&change, output);
        }
        known = now;
    }
}

async fn list(cluster: &Cluster) -> Result<Vec<Document<Member>>, Diagnostic> {
    Ok(cluster.fetch(status::MEMBERS.rows().at(())).await?.members)
}

/// A change of one member, named like the library's `MemberEvent`.
#[derive(Clone, Debug, PartialEq, Serialize)]
struct MemberChange {
    event: &'static str,
    /// The description for people.
    #[serde(skip)]
    what: String,
    /// The member in the new list, or in the old list if the new one does not contain it.
    #[serde(flatten)]
    member: Document<Member>,
}

/// Returns the changes between two lists, in the order of the lists.
fn changes(before: &[Document<Member>], now: &[Document<Member>]) -> Vec<MemberChange> {
    let mut earlier: BTreeMap<&str, &Document<Member>> =
        before.iter().map(|member| (member.node.as_str(), member)).collect();
    let mut all = Vec::new();
    for member in now {
        all.extend(member_changes(earlier.remove(member.node.as_str()), member));
    }
    let gone = before.iter().filter(|member| earlier.contains_key(member.node.as_str()));
    all.extend(gone.map(|member| MemberChange {
        event: "forgotten",
        what: "is no longer listed".into(),
        member: member.clone(),
    }));
    all
}

/// Returns the changes of one member: first its presence, then everything else.
fn member_changes(before: Option<&Document<Member>>, now: &Document<Member>) -> Vec<MemberChange> {
    let change = |event, what: &str| MemberChange { event, what: what.into(), member: now.clone() };

    // Presence. A node gets a new incarnation when it restarts.
    let has_same_incarnation = before.is_some_and(|before| before.incarnation == now.incarnation);
    let presence_change = || match now.state {
        Some(Presence::Alive) if before.is_none() => change("up", "is alive"),
        Some(Presence::Alive) if has_same_incarnation => change("up", "answers again"),
        Some(Presence::Alive) => change("up", "has restarted"),
        Some(Presence::Suspect) => change("suspect", "missed a probe"),
        Some(Presence::Left) => change("left", "left the cluster"),
        _ => change("down", "does not answer"),
    };
    let is_present_as_before = has_same_incarnation && before.is_some_and(|before| before.state == now.state);
    let mut changes: Vec<MemberChange> = (!is_present_as_before).then(presence_change).into_iter().collect();
    let Some(before) = before else { return changes };

    // The role, the HTTP address and the name share one event.
    let mut descriptions = Vec::new();
    if let Some(role) = now.role.as_ref().filter(|_| before.role != now.role) {
        descriptions.push(format!("is now {role}"));
    }
    // If a node is known only through its session, its HTTP address is unknown.
    if let Some(Some(http)) = now.http.as_ref().filter(|_| before.http != now.http) {
        descriptions.push(format!("now serves HTTP at {http}"));
    }
    if before.label != now.label {
        descriptions.push(format!("was renamed from {}", before.label));
    }
    if !descriptions.is_empty() {
        changes.push(change("changed", &descriptions.join(", ")));
    }

    // `failing` names a task type whose tasks keep failing on the node, so that the master sends it fewer of them.
    match (&before.failing, &now.failing) {
        (None, Some(Some(failing))) => changes.push(change("failing", &failure(failing))),
        // A null and a missing field are both parsed as `None`. So this shows that the task type has stopped failing
        // only if the node has a session, because a node without one never has the field.
        (Some(_), None) if now.session.is_some() => {
            changes.push(change("changed", "gets as many tasks as the other nodes again"))
        }
        _ => {}
    }
    changes
}

fn print_change(change: &MemberChange, output: &Output) {
    let MemberChange { event, what, member } = change;
    match output.format() {
        Format::Json | Format::Jsonl => output.json_line(change),
        Format::Name => output.line(&member.node),
        Format::Table | Format::Wide => {
            let (paint, symbol) = match *event {
                "up" => (Paint::Good, "●"),
                "suspect" | "failing" => (Paint::Odd, "○"),
                "down" => (Paint::Bad, "✕"),
                _ if member.role == Some(Part::Master) => (Paint::Good, "★"),
                _ => (Paint::Dim, "·"),
            };
            let symbol = output.paint(paint, output.symbol(symbol));
            output.line(format!("{symbol} {} {what}", member.label));
        }
    }
}

/// Shortest pause between two requests for the list.
const PAUSE: Duration = Duration::from_millis(200);

#[cfg(test)]
mod tests {
    use tenure_api::types::Failing;

    use super::*;

    fn member(node: &str, state: Presence, incarnation: u64, role: Part) -> Member {
        let (role, state) = (Some(role), Some(state));
        Member { node: node.into(), label: node.into(), state, incarnation, role, ..Member::default() }
    }

    /// Returns the members as a node sends them.
    fn sent<const N: usize>(members: [Member; N]) -> [Document<Member>; N] {
        members.map(|member| serde_json::from_value(json!(member)).unwrap())
    }

    #[test]
    fn every_difference_has_a_word_and_what_comes_and_goes_with_every_answer_has_none() {
        let before = sent([
            member("a", Presence::Alive, 1, Part::Master),
            member("b", Presence::Alive, 1, Part::Voter),
            member("c", Presence::Unreachable, 1, Part::Voter),
            member("d", Presence::Suspect, 1, Part::Member),
            member("e", Presence::Unreachable, 1, Part::Member),
        ]);
        let master =
            Member { assigned: Some(3), rtt_ms: Some(Some(0.2)), ..member("b", Presence::Alive, 1, Part::Master) };
        let now = sent([
            member("a", Presence::Suspect, 1, Part::Voter),
            master.clone(),
            member("c", Presence::Alive, 2, Part::Voter),
            member("d", Presence::Alive, 1, Part::Voter),
            member("f", Presence::Alive, 1, Part::Member),
        ]);
        let descriptions: Vec<String> = changes(&before, &now)
            .into_iter()
            .map(|MemberChange { event, what, member }| format!("{event}: {} {what}", member.label))
            .collect();
        assert_eq!(
            descriptions,
            [
                "suspect: a missed a probe",
                "changed: a is now voter",
                "changed: b is now master",
                "up: c has restarted",
                "up: d answers again",
                "changed: d is now voter",
                "up: f is alive",
                "forgotten: e is no longer listed",
            ]
        );
        let events = |before: &[Document<Member>], now: &[Document<Member>]| -> Vec<&'static str> {
            changes(before, now).into_iter().map(|change| change.event).collect()
        };
        let well =
            sent([Member { rtt_ms: Some(Some(0.9)), session: Some("s7".into()), failing: Some(None), ..master }]);
        assert_eq!(changes(&now[1..2], &well), []);
        let failing =
            Failing { kind: "exec".into(), since_ms: 1000, last_failure: "no such file".into(), for_ms: Some(None) };
        let failing = sent([Member { failing: Some(Some(failing)), ..well[0].clone().into_answer() }]);
        assert_eq!((events(&well, &failing), events(&failing, &well)), (vec!["failing"], vec!["changed"]));
        let gone =
            sent([member("c", Presence::Left, 2, Part::Voter), member("d", Presence::Unreachable, 1, Part::Voter)]);
        assert_eq!(events(&now[2..4], &gone), ["left", "down"]);
    }

    #[test]
    fn a_change_is_printed_with_everything_that_the_node_sent() {
        let sent = json!({ "node": "a", "state": "alive", "colour": "blue" });
        let member: Document<Member> = serde_json::from_value(sent).unwrap();
        let printed = json!(member_changes(None, &member));
        assert_eq!(printed, json!([{ "event": "up", "node": "a", "state": "alive", "colour": "blue" }]));
    }
}
