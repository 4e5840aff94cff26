//! The nodes of a cluster of child processes, as one table.

use tenure_cli::shell::output::{Output, Paint};
use tenure_harness::Processes;

/// Returns the column headings and the rows of the table: the addresses of each node, and its role and state at this
/// moment.
pub(crate) async fn table(processes: &mut Processes, output: &Output) -> (Vec<&'static str>, Vec<Vec<String>>) {
    let mut rows = Vec::with_capacity(processes.len());
    for index in 0..processes.len() {
        let status = processes.status(index).await;
        let (role, state) = match &status {
            Some(status) if status.master.as_ref() == Some(&status.node) => {
                (output.paint(Paint::Good, &format!("{} master", output.symbol("★"))), true)
            }
            Some(status) => (status.part.to_string(), true),
            None => ("-".to_owned(), processes.is_alive(index)),
        };
        let state = match (state, status.is_some()) {
            (true, true) => output.paint(Paint::Good, &format!("{} alive", output.symbol("●"))),
            (true, false) => output.paint(Paint::Odd, &format!("{} no answer", output.symbol("○"))),
            (false, _) => output.paint(Paint::Bad, &format!("{} ended", output.symbol("✕"))),
        };
        rows.push(vec![
            processes.label(index).to_owned(),
            processes.pid(index).map_or("-".to_owned(), |pid| pid.to_string()),
            processes.link(index).to_string(),
            processes.http(index).to_string(),
            role,
            state,
        ]);
    }
    (vec!["NODE", "PID", "LISTEN", "HTTP", "ROLE", "STATE"], rows)
}
