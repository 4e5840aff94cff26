//! The format of a user's crontab, as `crontab -l` prints it.

use std::collections::BTreeMap;

use api::parse;
use sdk::handler::exec::Exec;
use serde_json::json;
use sha2::{Digest as _, Sha256};

/// One job of a crontab.
#[derive(Debug, PartialEq)]
pub(super) struct Job {
    /// The number of its line.
    pub(super) line: usize,
    /// A name, made from the line. Only equal lines have equal names.
    pub(super) name: String,
    /// The cron expression.
    pub(super) cron: String,
    /// The time zone, if a line `CRON_TZ=` above the job sets one.
    pub(super) zone: Option<String>,
    pub(super) exec: Exec,
}

/// The content of a crontab.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Crontab {
    pub(super) jobs: Vec<Job>,
    /// Lines that cannot become a schedule, each with the reason.
    pub(super) problems: Vec<String>,
}

/// Reads a crontab. Variables count for the lines below them.
pub(super) fn read(text: &str) -> Crontab {
    let (mut crontab, mut variables) = (Crontab::default(), BTreeMap::new());
    for (line, text) in (1..).zip(text.lines()) {
        let text = text.trim();
        if text.is_empty() || text.starts_with('#') {
            continue;
        }
        if let Some((name, value)) = variable(text) {
            variables.insert(name, value);
            continue;
        }
        let zone = variables.get("CRON_TZ").cloned();
        match zone.as_deref().map_or(Ok(()), check_zone).and_then(|()| job(text, &variables)) {
            Ok((cron, exec)) => {
                let name = name_of(&cron, zone.as_deref(), &exec);
                crontab.jobs.push(Job { line, name, cron, zone, exec });
            }
            Err(why) => crontab.problems.push(format!("line {line}: {why}")),
        }
    }
    crontab
}

/// Returns the name and the value of a line such as `PATH = "/bin:/usr/bin"`. A job never begins with a letter.
fn variable(line: &str) -> Option<(String, String)> {
    let (name, value) = line.split_once('=')?;
    let name = unquoted(name.trim());
    let is_name = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    is_name.then(|| (name.to_owned(), unquoted(value.trim()).to_owned()))
}

fn unquoted(text: &str) -> &str {
    let within = |quote: char| text.strip_prefix(quote).and_then(|rest: &str| rest.strip_suffix(quote));
    within('"').or_else(|| within('\'')).unwrap_or(text)
}

fn job(line: &str, variables: &BTreeMap<String, String>) -> Result<(String, Exec), String> {
    if line.split_whitespace().next() == Some("@reboot") {
        return Err(
            "`@reboot` has no date, and nodes start at different times; start such a command with the node".into()
        );
    }
    let count = if line.starts_with('@') { 1 } else { 5 };
    let mut rest = line;
    let mut fields = Vec::new();
    for _ in 0..count {
        let (field, after) = rest.split_once(char::is_whitespace).ok_or("there is no command behind the date")?;
        fields.push(field);
        rest = after.trim_start();
    }
    let cron = fields.join(" ");
    parse::cron(&cron)?;
    let (command, stdin) = command(rest);
    // These variables are for cron itself. Commands also see SHELL and HOME.
    let is_for_command = |name: &str| !["CRON_TZ", "MAILTO", "MAILFROM"].contains(&name);
    let env = variables.iter().filter(|(name, _)| is_for_command(name));
    let env = env.map(|(name, value)| (name.clone(), value.clone())).collect();
    let shell = variables.get("SHELL").cloned().unwrap_or_else(|| "/bin/sh".to_owned());
    let folder = variables.get("HOME").map(Into::into);
    Ok((cron, Exec { command: vec![shell, "-c".to_owned(), command], stdin, folder, env, ..Exec::default() }))
}

/// Splits the text behind the date into the command and its input. The input begins after the first `%`, and each further
/// one is the end of a line. `\%` is a percent sign.
fn command(text: &str) -> (String, Option<String>) {
    let (mut command, mut stdin) = (String::new(), None::<String>);
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        let next = match c {
            '\\' if chars.peek() == Some(&'%') => chars.next().unwrap_or(c),
            '%' if stdin.is_none() => {
                stdin = Some(String::new());
                continue;
            }
            '%' => '\n',
            c => c,
        };
        stdin.as_mut().unwrap_or(&mut command).push(next);
    }
    (command.trim_end().to_owned(), stdin.map(|input| input + "\n"))
}

fn check_zone(zone: &str) -> Result<(), String> {
    api::zones::find(zone).map(drop).ok_or_else(|| format!("`CRON_TZ={}` is not a time zone", zone.escape_debug()))
}

/// Returns the name for the schedule of a job: that of its program, and a hash of the job. So another job with the same
/// program never replaces it, whatever the file and its place in it.
fn name_of(cron: &str, zone: Option<&str>, exec: &Exec) -> String {
    let command = exec.command.last().map_or("", String::as_str);
    let program = command.split_whitespace().find(|word| !word.contains('=')).unwrap_or_default();
    let program = program.rsplit('/').next().unwrap_or_default();
    let program: String = program.chars().filter(|c| c.is_alphanumeric() || "-_.".contains(*c)).take(40).collect();
    let program = if program.is_empty() { "crontab" } else { &program };
    // Variables such as PATH are left out, so that a change of them replaces the schedule.
    let hash = Sha256::digest(json!([cron, zone, command, exec.stdin, exec.env.get("HOME")]).to_string());
    format!("{program}-{:02x}{:02x}{:02x}", hash[0], hash[1], hash[2])
}

#[cfg(test)]
mod tests {
    use super::*;

    const CRONTAB: &str = r#"
# Edit this file to introduce tasks to be run by cron.
SHELL=/bin/bash
PATH = "/usr/local/bin:/usr/bin"
MAILTO=ops@example.org

# m h  dom mon dow   command
0 5 * * 1	tar -zcf /var/backups/home.tgz /home/
  */10 8-18 * jan-mar Mon-Fri  LANG=C /opt/jobs/sync.sh --all >/dev/null 2>&1
CRON_TZ=Europe/Berlin
@daily /opt/jobs/sync.sh %first%second 100\%
@reboot /opt/jobs/agent
61 * * * * date
0 0 * *
"#;

    #[test]
    fn a_crontab_is_read_as_people_have_it() {
        let Crontab { jobs, problems } = read(CRONTAB);
        let shown =
            |job: &Job| (job.line, job.name[..job.name.len() - 7].to_owned(), job.cron.clone(), job.zone.clone());
        let berlin = Some("Europe/Berlin".to_owned());
        assert_eq!(
            jobs.iter().map(shown).collect::<Vec<_>>(),
            [
                (8, "tar".into(), "0 5 * * 1".into(), None),
                (9, "sync.sh".into(), "*/10 8-18 * jan-mar Mon-Fri".into(), None),
                (11, "sync.sh".into(), "@daily".into(), berlin),
            ]
        );
        assert_eq!(jobs[0].exec.command, ["/bin/bash", "-c", "tar -zcf /var/backups/home.tgz /home/"]);
        let variables = [("PATH", "/usr/local/bin:/usr/bin"), ("SHELL", "/bin/bash")];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        assert_eq!(jobs[0].exec.env, BTreeMap::from(variables));
        assert_eq!(jobs[1].exec.command[2], "LANG=C /opt/jobs/sync.sh --all >/dev/null 2>&1");
        assert_eq!(jobs[2].exec.command[2], "/opt/jobs/sync.sh");
        assert_eq!(jobs[2].exec.stdin.as_deref(), Some("first\nsecond 100%\n"));
        let expected = ["line 12: `@reboot`", "line 13: `61`", "line 14: there is no command"];
        assert_eq!(problems.len(), expected.len(), "{problems:?}");
        for (problem, beginning) in problems.iter().zip(expected) {
            assert!(problem.starts_with(beginning), "{problem}");
        }
    }

    #[test]
    fn a_name_depends_on_the_job_and_not_on_its_place() {
        let names = |text| read(text).jobs.into_iter().map(|job| job.name).collect::<Vec<_>>();
        let both = names("@daily cd /a && ./backup\n@daily cd /b && ./report");
        assert_ne!(both[0], both[1]);
        assert_eq!(names("PATH=/bin\n@daily cd /b && ./report"), both[1..]);
    }

    #[test]
    fn a_misspelt_time_zone_is_found_before_anything_is_added() {
        assert_eq!(
            read("CRON_TZ=Europe/Berln\n@daily date").problems,
            ["line 2: `CRON_TZ=Europe/Berln` is not a time zone"]
        );
    }

    #[test]
    fn a_command_runs_in_the_home_folder_and_sees_it() {
        let job = read("HOME=/srv/app\n@daily $HOME/bin/clean").jobs.remove(0);
        assert_eq!(job.exec.folder.as_deref(), Some(std::path::Path::new("/srv/app")));
        assert_eq!(job.exec.env.get("HOME").map(String::as_str), Some("/srv/app"));
    }
}
