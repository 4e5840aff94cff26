//! Tips for subcommands that do not exist: the words of other tools, and our own in the wrong place.

use clap::Command;

/// Returns the tips for an unknown subcommand. `before` has the arguments between `tenure` and it.
pub(super) fn tips(tenure: &Command, before: &[String], word: &str) -> Vec<String> {
    let (mut command, mut path) = (tenure, String::new());
    for name in before {
        if let Some(inner) = command.find_subcommand(name) {
            (command, path) = (inner, format!("{path}{} ", inner.get_name()));
        }
    }
    let guess = format!("{path}{word}");
    let known = GUESSES.iter().filter(|(guesses, ..)| guesses.split(", ").any(|known| known == guess));
    let tips: Vec<String> = known.map(|(_, purpose, line)| format!("to {purpose}, use '{line}'")).collect();
    let owners = command.get_subcommands().filter(|inner| inner.find_subcommand(word).is_some());
    let places: Vec<String> = owners.map(|inner| format!("'tenure {path}{} {word}'", inner.get_name())).collect();
    if tips.is_empty() && !places.is_empty() { vec![format!("use {}", places.join(" or "))] } else { tips }
}

/// Guesses, their likely purpose, and the command for it. A guess in several rows gets several tips.
pub(super) const GUESSES: &[(&str, &str, &str)] = &[
    ("exec, srun, start, task run, task exec", "run a command and wait for it", "tenure run -- COMMAND"),
    ("sbatch, qsub, task submit, task add, task create", "submit a command", "tenure submit exec -- COMMAND"),
    ("parallel, xargs, batch", "run a command for each line", "tenure map -- COMMAND {}"),
    ("ls, list, tasks, squeue, qstat, task ps", "list waiting and running tasks", "tenure ps"),
    ("sacct, failed, task failed", "list failures", "tenure task history --state failed"),
    ("inspect, describe, task status, task info, task inspect, task describe", "show a task", "tenure task get TASK"),
    ("find, search, task find, task search", "find a task by its once key", "tenure task get KEY"),
    ("find, search, task find, task search", "find it by its command", "tenure ps --all --command TEXT"),
    ("why, task why, task explain", "learn why a task waits", "tenure explain TASK"),
    ("tail, output, task tail, task attach, task output", "follow a log", "tenure logs --follow --tail 10 TASK"),
    ("result, task result, task output", "print the result of a task", "tenure task wait TASK"),
    ("kill, stop, abort, scancel, qdel", "stop a task", "tenure cancel TASK"),
    ("task kill, task stop, task abort, task rm, task remove, task delete", "stop a task", "tenure task cancel TASK"),
    ("task rm, task remove, task delete", "remove an ended task for good", "tenure task erase TASK"),
    ("rerun, task rerun, task restart", "run a failed task again", "tenure task replay TASK"),
    ("jobs, ls, list", "list the jobs", "tenure job ls"),
    ("job add, job create, job run, job start, job submit", "start a job", "tenure map --job NAME -- COMMAND {}"),
    ("job status, job info, job inspect, job describe", "show a job", "tenure job get NAME"),
    ("job follow, job watch, job output, job results", "print the outputs of a job", "tenure job attach NAME"),
    ("kill, stop, job kill, job stop, job abort", "stop a job", "tenure job cancel NAME"),
    ("job stop, job suspend, job hold, task pause", "let the tasks of a job wait", "tenure job pause NAME"),
    ("task pause", "let the tasks of a kind wait", "tenure kind pause KIND"),
    ("job unpause, job release", "end the pause of a job", "tenure job resume NAME"),
    ("job edit, job update, job priority, renice", "change a job", "tenure job set NAME --priority 5"),
    ("cron, schedule create, schedule new", "add a schedule", "tenure schedule add NAME --cron @daily -- COMMAND"),
    ("cron, crontab, schedules", "list the schedules", "tenure schedule ls"),
    ("crontab", "take over a crontab", "tenure schedule import FILE"),
    ("schedule edit, schedule update, schedule change", "change a schedule", "tenure schedule set NAME --cron @daily"),
    ("schedule status, schedule history, schedule runs", "show the last runs", "tenure schedule get NAME"),
    ("schedule stop, schedule disable, schedule cancel", "prevent further runs", "tenure schedule pause NAME"),
    ("schedule start, schedule enable, schedule unpause", "end its pause", "tenure schedule resume NAME"),
    ("schedule start, schedule trigger", "run it now", "tenure schedule run NAME"),
    ("start, up, init", "start a cluster on this machine", "tenure dev"),
    ("serve, server, agent, node start, node run", "learn how to run a node", "tenure help node"),
    ("info, health, cluster", "show the state of the cluster", "tenure status"),
    ("nodes, sinfo, ls, list, node status", "list the nodes", "tenure node ls"),
    ("cordon, node cordon, node stop", "empty a node before you stop its process", "tenure node drain NODE"),
    ("uncordon, node uncordon, node resume", "give a node tasks again", "tenure node undrain NODE"),
];
