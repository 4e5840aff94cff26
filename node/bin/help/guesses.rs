//! Tips for subcommands and flags that do not exist: names that users know from other tools, such as `sbatch`, and
//! Tenure's own subcommands at the wrong level.
//!
//! When the command line cannot be parsed, the unknown word is treated as the user's *guess*, and is looked up in the
//! tables below. For example, `tenure sbatch` gets the tip to use `tenure submit exec -- COMMAND`.

use clap::Command;
use tenure_api::client::DEFAULT_NODE;

/// Returns the tips for an unknown subcommand. `before` has the arguments between `tenure` and it.
pub(super) fn tips(tenure: &Command, before: &[String], word: &str) -> Vec<String> {
    let (command, path) = innermost(tenure, before);
    if let Some(tip) = tip_for_other_program(&path, word) {
        return vec![tip];
    }
    let tips = tips_from(GUESSES, &format!("{path}{word}"));
    // The word may exist one level further down, as `replay` does under `tenure task`.
    let parents = command.get_subcommands().filter(|inner| inner.find_subcommand(word).is_some());
    let full_commands: Vec<String> =
        parents.map(|inner| format!("'tenure {path}{} {word}'", inner.get_name())).collect();
    if tips.is_empty() && !full_commands.is_empty() {
        vec![format!("use {}", full_commands.join(" or "))]
    } else {
        tips
    }
}

/// Returns a tip if the guess needs a program other than `tenure`: Python or a browser.
fn tip_for_other_program(path: &str, word: &str) -> Option<String> {
    match (path, word) {
        ("", "deploy-schedules") | ("schedule ", "deploy") => {
            Some("to deploy schedules from Python code, use 'python3 -m tenure deploy-schedules MODULE'".into())
        }
        ("", "ui" | "web" | "dashboard") => Some(format!(
            "every node serves the web UI, by default at http://{DEFAULT_NODE}/ui; 'tenure node ls' shows the HTTP \
             address of each node"
        )),
        _ => None,
    }
}

/// Returns the tips for an unexpected argument. `words` has all arguments after `tenure`.
pub(super) fn argument_tips(tenure: &Command, words: &[String], argument: &str) -> Vec<String> {
    let (command, path) = innermost(tenure, words);
    let name = if argument.starts_with('-') { argument.trim_start_matches('-') } else { "VALUE" };
    let exists = |flag: &str| command.get_arguments().any(|it| it.get_long() == Some(flag));
    let flags = SPELLINGS.iter().filter(|(guesses, flag)| guesses.split(", ").any(|it| it == name) && exists(flag));
    let mut tips = tips_from(ARGUMENTS, &format!("{path}{name}"));
    tips.extend(flags.map(|(_, flag)| format!("use '--{flag}'")));
    tips
}

/// Returns the subcommand that the words name, and its path with a blank after each name.
fn innermost<'a>(tenure: &'a Command, words: &[String]) -> (&'a Command, String) {
    let (mut command, mut path) = (tenure, String::new());
    for name in words {
        if let Some(inner) = command.find_subcommand(name) {
            (command, path) = (inner, format!("{path}{} ", inner.get_name()));
        }
    }
    (command, path)
}

/// Returns a tip for each row of `table` that lists this guess.
fn tips_from(table: &[(&str, &str, &str)], guess: &str) -> Vec<String> {
    let rows = table.iter().filter(|(guesses, ..)| guesses.split(", ").any(|known| known == guess));
    rows.map(|(_, purpose, line)| format!("to {purpose}, use '{line}'")).collect()
}

/// The names that other tools give to a flag, and its name here. A row applies to each command that has this flag.
pub(super) const SPELLINGS: &[(&str, &str)] = &[
    ("depends-on", "after"),
    ("eta", "at"),
    ("time-limit", "attempt-timeout"),
    ("max-retry-delay", "backoff-max"),
    ("cpus-per-task", "cpus"),
    ("dryrun", "dry-run"),
    ("interval", "every"),
    ("chdir, cwd, directory", "folder"),
    ("gpus-per-task", "gpus"),
    ("countdown", "in"),
    ("arg-file", "input"),
    ("job-name", "job"),
    ("at-once, max-procs", "jobs"),
    ("mem", "memory"),
    ("on-failure-type", "on-failure-kind"),
    ("input", "payload"),
    ("basefile, transferfile", "send"),
    ("header", "task-header"),
];

/// Guessed arguments, in the form of [`GUESSES`]. A flag has no dashes here, and `VALUE` is any other argument.
pub(super) const ARGUMENTS: &[(&str, &str, &str)] = &[
    ("run d, run detach", "submit a command without waiting", "tenure submit exec -- COMMAND"),
    ("run e", "set an environment variable", "tenure run --env NAME=VALUE -- COMMAND"),
    ("run i, run pty", "run a command, which gets piped input but no terminal", "tenure run -- COMMAND"),
    ("run t", "limit the time", "tenure run --timeout 10m -- COMMAND"),
    ("run c, run gres", "request CPUs or GPUs", "tenure run --cpus 4 --gpus 1 -- COMMAND"),
    ("run w, run nodelist", "choose the node", "tenure run --needs name=NODE -- COMMAND"),
    ("run w", "choose the directory", "tenure run --folder /data -- COMMAND"),
    ("run N, run ntasks, run array, submit array", "run a command for each line", "tenure map -- COMMAND {}"),
    ("ps failed, ps filter, task ls failed", "list the tasks in a state", "tenure ps --state failed"),
    ("worker reload, worker processes, worker slots", "run Python tasks", "tenure worker jobs.py"),
    ("elect l, elect listen, elect observe", "see who leads", "tenure right show election NAME --watch"),
    ("schedule add VALUE", "give a schedule and a command", "tenure schedule add NAME --cron @daily -- COMMAND"),
    ("schedule set VALUE", "change the scheduled times", "tenure schedule set NAME --cron @daily"),
    ("schedule set VALUE", "change the command", "tenure schedule set NAME -- COMMAND"),
];

/// Each row has guesses, their likely purpose, and the command for it. The guesses are separated by commas, and each is
/// the words that a user typed after `tenure`. A guess in several rows gets several tips.
pub(super) const GUESSES: &[(&str, &str, &str)] = &[
    ("exec, srun, start, task run, task exec", "run a command and wait for it", "tenure run -- COMMAND"),
    ("sbatch, qsub, task submit, task add, task create", "submit a command", "tenure submit exec -- COMMAND"),
    ("parallel, xargs, batch", "run a command for each line", "tenure map -- COMMAND {}"),
    ("ls, list, get, tasks, squeue, qstat, task ps", "list waiting and running tasks", "tenure ps"),
    ("sacct, failed, task failed", "list failures", "tenure task history --state failed"),
    ("inspect, describe, task status, task info, task inspect, task describe", "show a task", "tenure task get TASK"),
    ("find, search, task find, task search", "look up an idempotency key", "tenure task get KEY"),
    ("find, search, task find, task search", "search by command", "tenure ps --all --command TEXT"),
    ("get", "show a task", "tenure task get TASK"),
    ("get", "read a key", "tenure kv get KEY"),
    ("why, task why, task explain", "see why a task is waiting", "tenure explain TASK"),
    ("tail, output, task tail, task attach, task output", "follow a log", "tenure logs --follow --tail 10 TASK"),
    ("result, task result, task output", "print the result of a task", "tenure task wait TASK"),
    ("kill, stop, abort, scancel, qdel", "stop a task", "tenure cancel TASK"),
    ("task kill, task stop, task abort, task rm, task remove, task delete", "stop a task", "tenure task cancel TASK"),
    ("task rm, task remove, task delete", "delete a finished task permanently", "tenure task erase TASK"),
    ("rerun, task rerun, task restart", "run a failed task again", "tenure task replay TASK"),
    ("jobs, ls, list, get", "list the jobs", "tenure job ls"),
    ("job add, job create, job run, job start, job submit", "start a job", "tenure map --job NAME -- COMMAND {}"),
    ("job status, job info, job inspect, job describe", "show a job", "tenure job get NAME"),
    ("job follow, job watch, job output, job results", "print the outputs of a job", "tenure job attach NAME"),
    ("kill, stop, job kill, job stop, job abort", "stop a job", "tenure job cancel NAME"),
    ("job stop, job suspend, job hold, task pause", "pause a job", "tenure job pause NAME"),
    ("task pause", "pause a task type", "tenure kind pause KIND"),
    ("job unpause, job release", "resume a paused job", "tenure job resume NAME"),
    ("job edit, job update, job priority, renice", "change a job", "tenure job set NAME --priority 5"),
    ("cron, schedule create, schedule new", "add a schedule", "tenure schedule add NAME --cron @daily -- COMMAND"),
    ("cron, crontab, schedules", "list the schedules", "tenure schedule ls"),
    ("crontab", "import a crontab", "tenure schedule import FILE"),
    ("schedule edit, schedule update, schedule change", "change a schedule", "tenure schedule set NAME --cron @daily"),
    ("schedule status, schedule history, schedule runs", "show the last runs", "tenure schedule get NAME"),
    ("schedule stop, schedule disable, schedule cancel, schedule suspend", "pause it", "tenure schedule pause NAME"),
    ("schedule start, schedule enable, schedule unpause", "resume it", "tenure schedule resume NAME"),
    ("schedule start, schedule trigger", "run it now", "tenure schedule run NAME"),
    ("start, up, init", "start a cluster on this machine", "tenure dev"),
    ("serve, server, agent, node start, node run", "see how to run a node", "tenure help node"),
    ("info, health, cluster", "show the state of the cluster", "tenure status"),
    ("leader", "show the master, which is the Raft leader", "tenure master show"),
    ("leader", "elect a leader among your own processes", "tenure elect NAME -- COMMAND"),
    ("election, elections", "elect a leader among your own processes", "tenure elect NAME -- COMMAND"),
    ("election, elections", "list the elections", "tenure right ls election"),
    ("leader, election, elections", "see which of them leads", "tenure right show election NAME"),
    ("nodes, sinfo, ls, list, get, node status", "list the nodes", "tenure node ls"),
    ("cordon, node cordon, node stop", "drain a node before you stop its process", "tenure node drain NODE"),
    ("uncordon, node uncordon, node resume", "let a node receive tasks again", "tenure node undrain NODE"),
];
