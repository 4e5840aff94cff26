//! Counts the side effects of a fault: healthy nodes that are wrongly declared dead, and unnecessary elections.
//!
//! The part `faults` of the fleet benchmark injects one fault after another, such as killing some workers. Each fault
//! is a *phase*. A node is *healthy* if the benchmark has not frozen, killed or stopped it, and is identified by the
//! index of its process. A *log* here is a node's text output.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};
use std::path::Path;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_lab::bench::figure::Figure;
use tenure_state::WorkerView;

use super::cluster::Fleet;

/// The state of a cluster at the start of a phase, and the deaths that were reported since.
pub(super) struct PhaseBaseline {
    epoch: u64,
    /// The last known session of each node.
    sessions: BTreeMap<usize, WorkerView>,
    /// The number of bytes of each node's log that have been read.
    read_bytes: BTreeMap<usize, u64>,
    /// The ids of the nodes that a healthy node has reported as dead.
    reported: BTreeSet<String>,
}

impl PhaseBaseline {
    /// Begins the first phase.
    pub(super) async fn watch(fleet: &Fleet) -> Result<Self, Diagnostic> {
        let (epoch, sessions) = (fleet.epoch().await?, fleet.sessions().await?);
        Ok(Self { epoch, sessions, read_bytes: BTreeMap::new(), reported: BTreeSet::new() })
    }

    /// Ends a phase, returns its figures, and begins the next one. `elections` is the number of elections that the
    /// phase's fault makes necessary.
    pub(super) async fn count(&mut self, fleet: &Fleet, name: &str, elections: u64) -> Result<[Figure; 2], Diagnostic> {
        let (epoch, sessions) = (fleet.epoch().await?, fleet.sessions().await?);
        self.read_logs(fleet)?;
        let seemed_dead = |index: &&usize| {
            let Some(now) = sessions.get(*index) else { return true };
            self.reported.contains(&now.node.to_string())
                || self.sessions.get(*index).is_some_and(|before| before.session != now.session)
        };
        let deaths = fleet.healthy.iter().filter(seemed_dead).count();
        let epochs = epoch.saturating_sub(self.epoch + elections);
        self.epoch = epoch;
        self.sessions.extend(sessions);
        self.reported.clear();
        Ok([
            Figure::new(format!("{name}.false_deaths"), deaths as f64, ""),
            Figure::new(format!("{name}.needless_epochs"), epochs as f64, ""),
        ])
    }

    /// Returns true if one of these nodes was reported as dead in this phase.
    pub(super) fn is_any_reported(&mut self, fleet: &Fleet, nodes: &[usize]) -> Result<bool, Diagnostic> {
        self.read_logs(fleet)?;
        let mut views = nodes.iter().filter_map(|index| self.sessions.get(index));
        Ok(views.any(|view| self.reported.contains(&view.node.to_string())))
    }

    /// Reads the logs, because a list of members does not show a death that the node has refuted.
    fn read_logs(&mut self, fleet: &Fleet) -> Result<(), Diagnostic> {
        for &index in &fleet.healthy {
            let log = fleet.rig.own()?.log(index);
            let text = read_lines(&log, self.read_bytes.entry(index).or_default())
                .map_err(|error| Diagnostic::new(Code::Fatal, format!("cannot read {}: {error}", log.display())))?;
            self.reported.extend(text.lines().filter_map(dead_node).map(str::to_owned));
        }
        Ok(())
    }
}

/// Returns the complete lines after `position`, and advances it.
fn read_lines(path: &Path, position: &mut u64) -> io::Result<String> {
    let (mut file, mut bytes) = (File::open(path)?, Vec::new());
    file.seek(SeekFrom::Start(*position))?;
    file.read_to_end(&mut bytes)?;
    let end = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |last| last + 1);
    *position += end as u64;
    Ok(String::from_utf8_lossy(&bytes[..end]).into_owned())
}

/// Returns the id of the node whose death a line of a log reports.
fn dead_node(line: &str) -> Option<&str> {
    let (_, fields) = line.split_once("does not answer any more")?;
    // A node id has 16 hexadecimal digits.
    fields.split(|letter: char| !letter.is_ascii_hexdigit()).find(|word| word.len() == 16)
}
