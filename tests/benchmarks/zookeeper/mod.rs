//! Benchmark that compares Tenure's ZooKeeper gateway with a real ZooKeeper ensemble, the *reference*.
//!
//! Both have three servers on this machine with their default settings, so both sync each write to the disk. The same
//! client measures both. Each row has three figures: `.tenure`, `.reference`, and `.ratio`, which says how many times
//! better Tenure is.
//!
//! | row | meaning |
//! |---|---|
//! | `create`, `set`, `get` with `.leader` or `.follower` | median time of one request at a time, at such a server |
//! | the same with `.per_s` | requests per second of two connections per server, each with 32 in flight |
//! | `mixed.per_s` | the same with `set` and `get` in turns on each connection |
//! | `get_old` | the same for a client with `readOnly`, whose reads may be stale, as in ZooKeeper |
//! | `watch` | median time from sending a write at one follower to the event at the other |
//! | `expiry` | time by which an ephemeral znode outlives the timeout of its silent session |
//! | `failover` | time from killing the leader to the next acknowledged write of a client of a follower |
//!
//! # Invariants
//!
//! * Both systems are measured in each round, in changing order. A figure is the median of the rounds.
//! * A first round of loads is not counted, because the JVM compiles its code meanwhile.

mod loads;
mod reference;
mod servers;

use std::time::Duration;

use tenure_api::diagnostic::Diagnostic;
use tenure_cli::shell::output::Output;
use tenure_lab::bench::figure::{Figure, median};

use self::loads::LoadOperation;
use self::servers::Servers;

/// The name, the unit and the value of each measurement of one system. A name occurs once for each round.
type FigureRows = Vec<(String, &'static str, f64)>;

/// Measures all figures.
pub(super) async fn measure(rounds: u32, length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    let mut both = [(Servers::tenure().await?, FigureRows::new()), (Servers::reference()?, FigureRows::new())];
    for (servers, _) in &mut both {
        measure_requests(servers, WARM_UP).await?;
    }
    for round in 0..rounds as usize {
        // The two systems take turns at going first.
        for index in [round % 2, 1 - round % 2] {
            let (servers, rows) = &mut both[index];
            rows.extend(measure_requests(servers, length).await?);
            output.note(format!("zookeeper.{} {}/{rounds}", SYSTEMS[index], round + 1));
        }
    }
    // These come last, because a JVM that was restarted is slow again.
    for round in 1..=rounds {
        for (servers, rows) in &mut both {
            rows.push(("expiry".into(), "ms", loads::expiry(&servers.roles().await?).await?));
            rows.push(("failover".into(), "ms", loads::failover(servers).await?));
        }
        output.note(format!("zookeeper.faults {round}/{rounds}"));
    }
    Ok(compare(&both.map(|(_, rows)| rows)))
}

async fn measure_requests(servers: &mut Servers, length: Duration) -> Result<FigureRows, Diagnostic> {
    let roles = servers.roles().await?;
    let mut rows = FigureRows::new();
    for (name, kind) in [("create", LoadOperation::Create), ("set", LoadOperation::Set), ("get", LoadOperation::Get)] {
        rows.push((format!("{name}.leader"), "ms", loads::latency(&roles.leader, kind, length).await?));
        rows.push((format!("{name}.follower"), "ms", loads::latency(&roles.followers[0], kind, length).await?));
        rows.push((format!("{name}.per_s"), "1/s", loads::rate(&roles, kind, length).await?));
    }
    rows.push(("mixed.per_s".into(), "1/s", loads::rate(&roles, LoadOperation::Mixed, length).await?));
    rows.push((
        "get_old.follower".into(),
        "ms",
        loads::latency(&roles.followers[0], LoadOperation::GetOld, length).await?,
    ));
    rows.push(("watch".into(), "ms", loads::watch(&roles, length).await?));
    Ok(rows)
}

/// Returns the medians of each row for both systems, and their ratio.
fn compare(both: &[FigureRows; 2]) -> Vec<Figure> {
    let mut figures: Vec<Figure> = Vec::new();
    for (index, (name, unit, _)) in both[0].iter().enumerate() {
        // Each name is handled at its first occurrence.
        if both[0][..index].iter().any(|(earlier, ..)| earlier == name) {
            continue;
        }
        let median_of = |rows: &FigureRows| median(rows.iter().filter(|row| row.0 == *name).map(|row| row.2).collect());
        let [ours, theirs] = both.each_ref().map(median_of);
        // Less is better for a time, and more for a rate. A ratio above 1 always favours Tenure.
        let ratio = if *unit == "ms" { theirs / ours } else { ours / theirs };
        let values = [(SYSTEMS[0], ours, *unit), (SYSTEMS[1], theirs, unit), ("ratio", ratio, "")];
        figures.extend(values.map(|(part, value, unit)| Figure::new(format!("zookeeper.{name}.{part}"), value, unit)));
    }
    figures
}

const SYSTEMS: [&str; 2] = ["tenure", "reference"];

/// The length of each load in the round that is not counted.
const WARM_UP: Duration = Duration::from_secs(4);
