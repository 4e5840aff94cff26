//! `tenure dev --control`: a test in any language injects faults by writing commands to stdin.
//!
//! Each line is one command, and gets one line of JSON on stdout when it is carried out. It has `"ok":true`, or
//! `"ok":false` and an `error`, and the `warnings` since the previous reply. The command `chaos` also prints a line
//! with an `event` for each step of its schedule.
//! Only the process that has started `tenure dev` can write to its stdin.
//!
//! The `Testbed` is the cluster of processes under test, and its `timeline` records the faults. The schedule of `chaos`
//! is a seeded sequence of faults.

use std::io::{BufRead as _, Read as _};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};

use clap::ValueEnum as _;
use serde_json::{Value, json};
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::millis;
use tenure_cli::shell::output::Output;
use tenure_harness::Testbed;
use tenure_harness::chaos::{InjectedFault, Target as _};
use tokio::sync::mpsc;

use super::chaos::{ChaosSettings, FaultName};

#[derive(Debug, PartialEq, Eq)]
enum ControlCommand {
    Kill(usize),
    Shutdown(usize),
    Restart(usize),
    Pause(usize),
    Resume(usize),
    Partition(Vec<Vec<usize>>),
    Heal,
    Recover,
    Chaos(ChaosSettings),
    /// Shuts down the program under test. The testbed runs one copy of that program beside each node.
    End,
}

/// Carries out commands until stdin ends. Sets `prints_events` during a `chaos` command, which makes the testbed's
/// timeline print its events on stdout, too.
///
/// If a program fails between two commands, the cluster keeps running, and the next `recover`, `chaos` or `end` reports
/// it.
pub(super) async fn run(testbed: &mut Testbed, prints_events: &AtomicBool, output: &Output) {
    let mut lines = read_lines();
    loop {
        let line = tokio::select! {
            line = lines.recv() => line,
            Err(error) = testbed.wait(Duration::MAX) => {
                output.warning(&error.message);
                lines.recv().await
            }
        };
        let Some(line) = line else { return };
        let command =
            ControlCommand::parse(&line, testbed.processes.len()).map_err(|why| Diagnostic::new(Code::Usage, why));
        let is_chaos = matches!(command, Ok(ControlCommand::Chaos(_)));
        let earlier_faults = testbed.timeline.faults().len();
        testbed.timeline.note(format_args!("order: {line}"));
        prints_events.store(is_chaos, Ordering::Relaxed);
        let mut reply = match async { command?.carry_out(testbed).await }.await {
            Ok(()) => json!({ "ok": true }),
            Err(error) => json!({ "ok": false, "error": error.message, "causes": error.causes }),
        };
        prints_events.store(false, Ordering::Relaxed);
        reply["warnings"] = testbed.timeline.take_warnings().into();
        if is_chaos {
            reply["situations"] = testbed.timeline.situations().iter().map(|situation| situation.name()).collect();
            reply["faults"] = testbed.timeline.faults()[earlier_faults..].iter().map(describe).collect();
        }
        output.json_line(reply);
    }
}

fn describe(fault: &InjectedFault) -> Value {
    let unix_ms =
        |at: Instant| millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(at.elapsed()));
    json!({
        "fault": FaultName::of(fault.fault),
        "nodes": tenure_harness::chaos::names(&fault.nodes).split(' ').collect::<Vec<_>>(),
        "is_crash": fault.fault.is_crash(),
        "began_ms": unix_ms(fault.began),
        "undone_ms": fault.undone.map(unix_ms),
        "ended_ms": fault.ended.map(unix_ms),
    })
}

fn read_lines() -> mpsc::Receiver<String> {
    let (sender, lines) = mpsc::channel(1);
    std::thread::spawn(move || {
        let (mut stdin, mut line) = (std::io::stdin().lock(), Vec::new());
        while (&mut stdin).take(LINE_MAX).read_until(b'\n', &mut line).is_ok_and(|length| length > 0) {
            let text = String::from_utf8_lossy(&std::mem::take(&mut line)).trim().to_owned();
            if !text.is_empty() && sender.blocking_send(text).is_err() {
                return;
            }
        }
    });
    lines
}

impl ControlCommand {
    fn parse(line: &str, nodes: usize) -> Result<Self, String> {
        let node = |name: &str| {
            let number = name.strip_prefix('n').and_then(|number| number.parse::<usize>().ok());
            let index = number.filter(|number| (1..=nodes).contains(number)).map(|number| number - 1);
            index.ok_or_else(|| format!("{name:?} is not a node; the nodes are n1 to n{nodes}"))
        };
        let (verb, rest) = line.split_once(' ').map_or((line, ""), |(verb, rest)| (verb, rest.trim()));
        match (verb, rest) {
            ("kill", name) => node(name).map(Self::Kill),
            ("shutdown" | "stop", name) => node(name).map(Self::Shutdown),
            ("restart", name) => node(name).map(Self::Restart),
            ("pause" | "freeze", name) => node(name).map(Self::Pause),
            ("resume", name) => node(name).map(Self::Resume),
            ("partition", groups) if groups.contains('|') => {
                let groups = groups.split('|').map(|group| group.split_whitespace().map(node).collect());
                let groups: Vec<Vec<usize>> = groups.collect::<Result<_, _>>()?;
                let named = groups.concat();
                match named.iter().enumerate().find(|(at, node)| named[..*at].contains(node)) {
                    Some((_, node)) => Err(format!("n{} is named twice; a node can be in only one group", node + 1)),
                    None => Ok(Self::Partition(groups)),
                }
            }
            ("heal", "") => Ok(Self::Heal),
            ("recover", "") => Ok(Self::Recover),
            ("end", "") => Ok(Self::End),
            ("chaos", settings) => parse_chaos_settings(settings).map(Self::Chaos),
            _ => Err(format!(
                "{line:?} is not an order; use `kill`, `shutdown`, `restart`, `pause` or `resume` with a node, \
                 `partition n1 | n2 n3`, `heal`, `recover`, `chaos DURATION SEED` or `end`"
            )),
        }
    }

    async fn carry_out(self, testbed: &mut Testbed) -> Result<(), Diagnostic> {
        match self {
            Self::Kill(index) => testbed.kill(&[index]),
            Self::Shutdown(index) => testbed.shutdown(index).await?,
            Self::Restart(index) => testbed.restart(index).await?,
            Self::Pause(index) => testbed.pause(index),
            Self::Resume(index) => testbed.resume(index),
            Self::Partition(groups) => testbed.partition(&Vec::from_iter(groups.iter().map(Vec::as_slice)))?,
            Self::Heal => testbed.heal()?,
            Self::Recover => testbed.recover().await?,
            Self::End => testbed.shut_down_copies().await?,
            Self::Chaos(chaos) => {
                chaos.check_faults(testbed)?;
                chaos.run(testbed).await?;
            }
        }
        Ok(())
    }
}

/// Parses `DURATION SEED FAULT…`.
fn parse_chaos_settings(settings: &str) -> Result<ChaosSettings, String> {
    let mut words = settings.split_whitespace();
    let (duration, seed) = words.next().zip(words.next()).ok_or("use `chaos DURATION SEED`, such as `chaos 30s 7`")?;
    let fault = |word| FaultName::from_str(word, false).map_err(|_| format!("{word:?} is not a fault"));
    Ok(ChaosSettings {
        duration: tenure_api::parse::duration(duration)?,
        seed: seed.parse().map_err(|_| format!("the seed {seed:?} is not a number"))?,
        faults: words.map(fault).collect::<Result<_, _>>()?,
    })
}

/// The longest line, in bytes. A partition of 50 nodes needs 200.
const LINE_MAX: u64 = 4096;

#[cfg(test)]
mod tests {
    use tenure_protocol::split_mix;

    use super::*;

    #[test]
    fn orders_name_existing_nodes() {
        assert_eq!(ControlCommand::parse("freeze n3", 3), Ok(ControlCommand::Pause(2)));
        assert_eq!(
            ControlCommand::parse("partition n1|n2  n3", 3),
            Ok(ControlCommand::Partition(vec![vec![0], vec![1, 2]]))
        );
        let chaos = ChaosSettings { duration: Duration::from_secs(30), seed: 7, faults: vec![FaultName::KillAll] };
        assert_eq!(ControlCommand::parse("chaos 30s 7 kill-all", 3), Ok(ControlCommand::Chaos(chaos)));
        for line in [
            "chaos 30s",
            "chaos 30s 7 fire",
            "kill",
            "kill n0",
            "kill n4",
            "kill n1 n2",
            "partition n1",
            "partition n1 | n1",
            "heal n1",
            "explode",
        ] {
            assert!(ControlCommand::parse(line, 3).is_err(), "{line}");
        }
    }

    #[test]
    fn no_line_gives_an_order_for_a_missing_node() {
        let words =
            ["kill", "partition", "heal", "chaos", "1s", " ", " ", "|", "n", "0", "1", "3", "n1", "n2", "é", "-"];
        for mut seed in 0..20_000 {
            let mut draw = |bound| split_mix::next(&mut seed) as usize % bound;
            let line: String = (0..draw(7)).map(|_| words[draw(words.len())]).collect();
            match ControlCommand::parse(&line, 2) {
                Ok(ControlCommand::Kill(index)) => assert!(index < 2, "{line}"),
                Ok(ControlCommand::Partition(groups)) => {
                    assert!(groups.concat().iter().all(|index| *index < 2), "{line}")
                }
                _ => {}
            }
        }
    }
}
