//! `tenure status --watch`: the status of the contacted node, printed again when it changes.
//!
//! # Invariants
//!
//! * On a terminal, the whole status stays up to date. A pipe gets a line only if the master, the voters, the readiness
//!   or the number of tasks has changed, because the log and the lease change all the time.

use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::{ClusterProblems, Document, Member, Status};

use super::{lines, read_members};
use crate::cluster::{fleet, problems};
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::live_screen::{can_redraw, replace};
use crate::shell::output::{Format, Output, or_dash};
use crate::shell::signals::until_stopped;

/// Prints the status until the user interrupts it, the reader closes the pipe, or no node has answered for as long as
/// `--timeout` says.
pub(super) async fn run(frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    until_stopped(follow(frame)).await
}

async fn follow(frame: &CommandFrame) -> Result<!, Diagnostic> {
    let (output, mut cluster) = (&frame.output, frame.cluster()?);
    let redraws = matches!(output.format(), Format::Table | Format::Wide) && can_redraw();
    let (mut drawn_lines, mut last_line, mut pause) = (0, None, PAUSE);
    loop {
        let (document, node) = super::status(&cluster).await?;
        // The addresses have worked once, so from here on a refused connection is retried: the node may be restarting.
        cluster = cluster.patient();
        let status: &Status = &document;
        if redraws {
            let (known_problems, members) = tokio::join!(problems::read(&node), read_members(&node));
            pause = fleet::pause(PAUSE, members.len());
            drawn_lines = replace(drawn_lines, &all_lines(status, &members, &known_problems, output))
                .map_err(|error| Diagnostic::new(Code::Internal, format!("cannot write to the terminal: {error}")))?;
        } else {
            let is_name = output.format() == Format::Name;
            let line = if is_name { or_dash(status.master.as_ref()) } else { in_a_line(status) };
            if last_line.as_ref() != Some(&line) {
                if output.is_json() {
                    output.json_line(&document)
                } else {
                    output.line(&line)
                }
                last_line = Some(line);
            }
        }
        tokio::time::sleep(pause).await;
    }
}

/// Returns the status with the reason why there is no master, which `tenure status` prints as an error.
fn all_lines(
    status: &Status,
    members: &[Member],
    known_problems: &Document<ClusterProblems>,
    output: &Output,
) -> Vec<String> {
    let mut lines = lines(status, members, Some(known_problems), output);
    if let Some(wait) = &status.waits_for {
        lines.push(String::new());
        lines.push(wait.why.clone());
        lines.extend(wait.causes.iter().chain(&wait.hint).map(|text| format!("  {text}")));
    }
    lines
}

/// Returns the status as one line, without the values that change all the time, such as the log position.
fn in_a_line(status: &Status) -> String {
    let master = match (&status.master_label, &status.waits_for) {
        (Some(master), None) => format!("master {master}"),
        (_, Some(wait)) => format!("no master: {}", wait.why),
        (None, None) => "no master".to_owned(),
    };
    let mut line = format!("{}  {master}  epoch {}  {} voters", status.label, status.epoch, status.voters.len());
    if let Some(tasks) = &status.tasks {
        line.push_str(&format!("  {} waiting  {} running", tasks.pending, tasks.assigned));
    }
    if let (Some(check), None) = (status.unready.first(), &status.waits_for) {
        line.push_str(&format!("  not ready: {}", check.why));
    }
    line
}

/// Shortest pause between two requests.
const PAUSE: Duration = Duration::from_millis(500);

#[cfg(test)]
mod tests {
    use tenure_api::types::{Counts, Unready, WaitsFor};

    use super::*;

    #[test]
    fn a_line_tells_what_matters_and_nothing_that_always_changes() {
        let status = Status {
            label: "n1".into(),
            master_label: Some("n2".into()),
            epoch: 3,
            voters: vec!["a".into(), "b".into(), "c".into()],
            tasks: Some(Counts { pending: 4, assigned: 1, ..Counts::default() }),
            ..Status::default()
        };
        let line = in_a_line(&status);
        assert_eq!(line, "n1  master n2  epoch 3  3 voters  4 waiting  1 running");
        assert_eq!(in_a_line(&Status { commit: 7, applied: 7, lease_ms: 80, ..status.clone() }), line);
        let unready = vec![Unready { check: "disk".into(), why: "slow".into(), causes: vec![], hint: None }];
        assert_eq!(in_a_line(&Status { unready, ..status.clone() }), format!("{line}  not ready: slow"));
        let why = WaitsFor { why: "no quorum".into(), ..WaitsFor::default() };
        let without_master = Status { waits_for: Some(why), tasks: None, ..status };
        assert_eq!(in_a_line(&without_master), "n1  no master: no quorum  epoch 3  3 voters");
    }
}
