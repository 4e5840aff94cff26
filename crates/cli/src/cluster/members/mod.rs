//! `tenure node ls` and `tenure members`: the nodes, as the contacted node sees them.
//!
//! The module `fleet` has the filters that the lists of nodes and workers share. Its `RowSelection` holds the rows that
//! remain, and may shorten a long list for a person at a terminal. A `Document<Member>` is a parsed row together with
//! its original JSON.

mod watch;

use serde_json::json;
use tenure_api::cluster::status;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{Document, Failing, Member, Part, Presence};

use crate::cluster::fleet::{self, FleetFilterArgs, RowSelection};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, Output, Paint, or_dash};
use crate::shell::times;

/// Flags of `members`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// After the list, print changes as they happen; with `-o json`, one object per line
    #[arg(long, conflicts_with_all = ["state", "name", "label"])]
    watch: bool,
    /// List only the nodes in one of these states, separated by commas; `down` is a synonym for `unreachable`
    #[arg(long, value_delimiter = ',', value_parser = fleet::node_state())]
    state: Vec<String>,
    #[command(flatten)]
    filter: FleetFilterArgs,
}

impl Args {
    fn select<'a>(&self, members: &'a [Document<Member>], output: &Output) -> RowSelection<'a, Document<Member>> {
        self.filter.select(fleet::nodes(members), &self.state, fleet::is_for_person(output))
    }
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    if args.watch {
        return watch::run(&args, frame).await;
    }
    // `rows` and `document` keep the JSON of each row and of the whole response, so `-o json` prints unknown fields,
    // too.
    let answer = frame.cluster()?.fetch(status::MEMBERS.rows().document().at(())).await?;
    let selection = args.select(&answer.members, &frame.output);
    if frame.output.format() == Format::Json {
        let mut document = answer.json.clone();
        if let Some(members) = document.get_mut("members") {
            *members = json!(selection.items);
        }
        frame.output.json(document);
    } else {
        show(&selection, &frame.output);
    }
    Ok(Exit::OK)
}

fn show(selection: &RowSelection<'_, Document<Member>>, output: &Output) {
    selection.show("node", output, |members| show_rows(members, output));
}

/// Prints the rows in the chosen format. A table is followed by notes about drained nodes, and about nodes on which a
/// task type keeps failing.
fn show_rows(members: &[&Document<Member>], output: &Output) {
    match output.format() {
        Format::Json | Format::Jsonl => members.iter().for_each(|member| output.json(member)),
        Format::Name => members.iter().for_each(|member| output.line(&member.node)),
        Format::Table | Format::Wide => {
            let is_wide = output.format() == Format::Wide;
            let mut headers = vec!["NAME", "NODE", "BUILD", "LISTEN", "HTTP", "ROLE", "STATE", "TASKS"];
            if is_wide {
                headers.extend(["RTT", "INCARNATION", "SESSION", "KINDS"]);
            }
            let shows_resources = is_wide || members.iter().any(|member| !member.used.is_empty());
            headers.extend(shows_resources.then_some("RESOURCES"));

            let rows: Vec<Vec<String>> = members
                .iter()
                .map(|member| {
                    let role = if member.foreign_cluster.is_some() {
                        output.paint(Paint::Odd, "other cluster")
                    } else if member.role == Some(Part::Master) {
                        output.paint(Paint::Good, &format!("{} master", output.symbol("★")))
                    } else {
                        or_dash(member.role.as_ref())
                    };
                    let role = if member.never_votes { format!("{role} (never-vote)") } else { role };

                    let (paint, symbol) = match member.state {
                        Some(Presence::Alive) => (Paint::Good, "●"),
                        Some(Presence::Suspect) => (Paint::Odd, "○"),
                        _ => (Paint::Bad, "✕"),
                    };
                    let state = or_dash(member.state.as_ref());

                    let mut row = vec![
                        member.label.clone(),
                        member.node.clone(),
                        or_dash(member.build.as_ref()),
                        or_dash(member.link.as_ref()),
                        // The outer `None` means unknown, and the inner one that the node serves no HTTP.
                        or_dash(member.http.clone().flatten()),
                        role,
                        output.paint(paint, &format!("{} {state}", output.symbol(symbol))),
                        format!("{}/{}", or_dash(member.assigned), or_dash(member.slots)),
                    ];
                    if is_wide {
                        let kinds: Vec<&str> = member.kinds.iter().map(String::as_str).collect();
                        row.extend([
                            or_dash(member.rtt_ms.flatten().map(|rtt| format!("{rtt:.2} ms"))),
                            member.incarnation.to_string(),
                            or_dash(member.session.as_ref()),
                            kinds.join(","),
                        ]);
                    }
                    row.extend(shows_resources.then(|| fleet::resources(&member.used, &member.resources)));
                    row
                })
                .collect();
            output.table(&headers, &rows);

            for member in members.iter().filter(|member| member.is_drained) {
                output.note(format!(
                    "{} is drained: run `tenure worker undrain` to let it receive tasks again",
                    member.label
                ));
            }
            for member in members {
                // The outer `None` means that the node has no session, and the inner one that nothing fails there.
                if let Some(Some(failing)) = &member.failing {
                    output.note(format!("{} {}", member.label, failure(failing)));
                }
            }
        }
    }
}

/// Returns a message that says which task type fails on a node, since when, and why.
fn failure(failing: &Failing) -> String {
    let since = failing.for_ms.flatten().map_or(String::new(), |ms| format!(" for {}", times::rounded(ms)));
    let separator = if failing.last_failure.is_empty() { "" } else { "; last failure: " };
    format!(
        "is avoided by some tasks of type `{}`: they have failed there{since} and succeed elsewhere{separator}{}",
        failing.kind, failing.last_failure
    )
}
