//! The ledger: a file in which the workers note each run of a step, and each place at which one of them was killed.
//!
//! A worker kills itself the first time that it reaches such a place. The ledger tells its successor to continue there.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;

use nix::sys::signal::{Signal, raise};
use tenure::prelude::*;

/// Stands in for a call of another system, and adds to a counter. The first run dies before its step is stored.
pub async fn work(step: &StepCx, counter: &str) -> Result<(), TaskError> {
    note(&format!("ran {}", step.once_key()))?;
    step.effects().add(counter, 1)?;
    crash_once(&format!("killed in {}", step.once_key()))
}

/// Kills the first worker that gets past this step.
pub fn crash_after(cx: &TaskCx, step: &str) -> Result<(), TaskError> {
    crash_once(&format!("killed after {}", cx.once_key_of(step)))
}

/// Prints the ledger in this directory, and checks that no stored step ran again. Returns the number of distinct
/// idempotency keys with which steps ran.
pub fn check(folder: &Path) -> io::Result<usize> {
    let ledger = fs::read_to_string(folder.join(FILE))?;
    print!("{ledger}");
    let (mut keys, mut stored) = (BTreeSet::new(), BTreeSet::<&str>::new());
    for line in ledger.lines() {
        stored.extend(line.strip_prefix("killed after "));
        if let Some(key) = line.strip_prefix("ran ") {
            assert!(!stored.contains(key), "the stored step {key} ran again");
            keys.insert(key);
        }
    }
    Ok(keys.len())
}

fn crash_once(line: &str) -> Result<(), TaskError> {
    if !fs::read_to_string(FILE).is_ok_and(|ledger| ledger.lines().any(|known| known == line)) {
        note(line)?;
        raise(Signal::SIGKILL)?;
    }
    Ok(())
}

/// Appends a line with one write, so that a kill cannot cut it.
fn note(line: &str) -> io::Result<()> {
    File::options().create(true).append(true).open(FILE)?.write_all(format!("{line}\n").as_bytes())
}

/// The name of the ledger in the directory of the workers.
const FILE: &str = "ledger";
