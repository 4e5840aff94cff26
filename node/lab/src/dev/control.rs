//! `tenure dev --control`: faults that a test in any language orders on stdin.
//!
//! Each line is one order, and gets one line of JSON on stdout when it is carried out. It has `"ok":true`, or
//! `"ok":false` and an `error`. Only the process that has started `tenure dev` can write to its stdin.

use std::io::{BufRead as _, Read as _};

use api::diagnostic::{Code, Diagnostic};
use harness::Processes;
use serde_json::json;
use tokio::sync::mpsc;

use super::START_TIMEOUT;
use super::supervisor::Supervisor;

#[derive(Debug, PartialEq, Eq)]
enum Order {
    Kill(usize),
    Shutdown(usize),
    Restart(usize),
    Pause(usize),
    Resume(usize),
    Partition(Vec<Vec<usize>>),
    Heal,
    Recover,
}

/// Carries out orders until stdin ends.
pub(super) async fn run(supervisor: &mut Supervisor<'_>) -> Result<(), Diagnostic> {
    let mut lines = read_lines();
    while let Some(line) = supervisor.watch_until(lines.recv()).await? {
        let outcome = match Order::parse(&line, supervisor.processes.len()) {
            Ok(order) => order.carry_out(supervisor.processes).await,
            Err(why) => Err(Diagnostic::new(Code::Usage, why)),
        };
        supervisor.output.json_line(match outcome {
            Ok(()) => json!({ "ok": true }),
            Err(error) => json!({ "ok": false, "error": error.message }),
        });
    }
    Ok(())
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

impl Order {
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
            _ => Err(format!(
                "{line:?} is not an order; use `kill`, `shutdown`, `restart`, `pause` or `resume` with a node, \
                 `partition n1 | n2 n3`, `heal` or `recover`"
            )),
        }
    }

    async fn carry_out(self, processes: &mut Processes) -> Result<(), Diagnostic> {
        match self {
            Self::Kill(index) => processes.kill(index),
            Self::Shutdown(index) => drop(processes.shut_down(index, START_TIMEOUT).await),
            Self::Restart(index) => {
                processes.shut_down(index, START_TIMEOUT).await;
                processes.restart(index)?;
                processes.started(index, START_TIMEOUT).await?;
            }
            Self::Pause(index) => processes.pause(index),
            Self::Resume(index) => processes.resume(index),
            Self::Partition(groups) => processes.partition(&Vec::from_iter(groups.iter().map(Vec::as_slice)))?,
            Self::Heal => processes.heal()?,
            Self::Recover => {
                processes.recover()?;
                processes.ready(START_TIMEOUT).await?;
            }
        }
        Ok(())
    }
}

/// The longest line, in bytes. A partition of 50 nodes needs 200.
const LINE_MAX: u64 = 4096;

#[cfg(test)]
mod tests {
    use protocol::split_mix;

    use super::*;

    #[test]
    fn orders_name_existing_nodes() {
        assert_eq!(Order::parse("freeze n3", 3), Ok(Order::Pause(2)));
        assert_eq!(Order::parse("partition n1|n2  n3", 3), Ok(Order::Partition(vec![vec![0], vec![1, 2]])));
        for line in
            ["kill", "kill n0", "kill n4", "kill n1 n2", "partition n1", "partition n1 | n1", "heal n1", "explode"]
        {
            assert!(Order::parse(line, 3).is_err(), "{line}");
        }
    }

    #[test]
    fn no_line_gives_an_order_for_a_missing_node() {
        let words = ["kill", "partition", "heal", " ", " ", "|", "n", "0", "1", "3", "n1", "n2", "é", "-"];
        for mut seed in 0..20_000 {
            let mut draw = |bound| split_mix::next(&mut seed) as usize % bound;
            let line: String = (0..draw(7)).map(|_| words[draw(words.len())]).collect();
            match Order::parse(&line, 2) {
                Ok(Order::Kill(index)) => assert!(index < 2, "{line}"),
                Ok(Order::Partition(groups)) => assert!(groups.concat().iter().all(|index| *index < 2), "{line}"),
                _ => {}
            }
        }
    }
}
