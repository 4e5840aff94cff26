//! Runs many seeds in parallel.

use tenure_state::coverage::run_seeds;

use crate::options::Options;
use crate::run::{Report, run};

/// Runs all seeds and prints the totals. Panics if a seed has failed.
pub fn run_all(seeds: impl IntoIterator<Item = u64>, draw: impl Fn(u64) -> Options + Sync) {
    let outcomes = run_seeds(seeds, |seed| {
        let before = cpu_nanos();
        let report = run(seed, draw(seed), false)
            .inspect_err(|why| println!("seed {seed} {why}\n    {}{}", variable(&draw(seed)), replay(seed)));
        (seed, report, cpu_nanos().saturating_sub(before))
    });
    let (mut sum, mut failed, mut seconds) = (Report::default(), Vec::new(), 0.0_f64);
    for (seed, report, nanos) in &outcomes {
        match report {
            Ok(report) => sum.add(report),
            Err(_) => failed.push(seed),
        }
        seconds += *nanos as f64 / 1e9;
    }
    println!(
        "{} seeds, {:.0} simulated seconds, {} steps, {:.0} steps per CPU-second, {seconds:.1} CPU-seconds, {} violations",
        outcomes.len(),
        sum.nanos as f64 / 1e9,
        sum.steps,
        sum.steps as f64 / seconds.max(1e-9),
        failed.len()
    );
    println!("{sum:?}");
    assert!(failed.is_empty(), "these seeds failed: {failed:?}");
}

/// Returns the environment variable with which a replay draws such options.
fn variable(options: &Options) -> &'static str {
    match options {
        Options { files: Some(_), .. } => "TENURE_FILES=1 ",
        Options { has_jobs: true, .. } => "TENURE_JOBS=1 ",
        Options { workflows: Some(_), .. } => "TENURE_WORKFLOWS=1 ",
        Options { has_archive: true, .. } => "TENURE_ARCHIVE=1 ",
        Options { has_policies: true, .. } => "TENURE_POLICIES=1 ",
        Options { has_resources: true, .. } => "TENURE_RESOURCES=1 ",
        Options { has_prefetch: true, .. } => "TENURE_PREFETCH=1 ",
        Options { has_crowds: true, .. } => "TENURE_CROWDS=1 ",
        Options { heavy: Some(_), .. } => "TENURE_HEAVY=1 ",
        Options { zookeeper: Some(_), .. } => "TENURE_ZOOKEEPER=1 ",
        Options { actors: Some(_), .. } => "TENURE_ACTORS=1 ",
        Options { offers: 1.., .. } => "TENURE_OFFERS=1 ",
        _ => "",
    }
}

/// Returns the command that prints the events of a seed.
pub fn replay(seed: u64) -> String {
    format!("TENURE_SEED={seed} cargo test -p tenure-protocol --test cluster replay -- --nocapture")
}

/// Returns the CPU time of this thread, in seconds.
#[cfg(feature = "mutants")]
pub fn cpu_seconds() -> f64 {
    cpu_nanos() as f64 / 1e9
}

/// Returns the CPU time of this thread, in nanoseconds, or zero if the system does not report it.
fn cpu_nanos() -> u64 {
    let text = std::fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    text.split(' ').next().and_then(|number| number.parse().ok()).unwrap_or(0)
}

impl Report {
    fn add(&mut self, other: &Self) {
        self.nanos += other.nanos;
        self.steps += other.steps;
        self.trace ^= other.trace;
        self.committed += other.committed;
        self.tasks += other.tasks;
        self.leaders += other.leaders;
        self.taken_back += other.taken_back;
        self.lost += other.lost;
        self.answered += other.answered;
        self.unanswered += other.unanswered;
        self.unjudged += other.unjudged;
        self.grants += other.grants;
        self.worked += other.worked;
        self.watched += other.watched;
        self.purged += other.purged;
        self.filled += other.filled;
        self.frames += other.frames;
        self.locked += other.locked;
        self.replies += other.replies;
        self.woken += other.woken;
        self.undone += other.undone;
    }
}
