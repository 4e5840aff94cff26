//! The parser for `tenure schedule import`. It reads a crontab as Debian's cron does, and `tests/cron` records how that
//! cron behaves for each rule. Some extensions come from cronie, the cron of Red Hat.
//!
//! A crontab is bytes, and need not be UTF-8.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;

use tenure_api::parse;

/// One job of a crontab.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct CronJob {
    /// The number of its line.
    pub(super) line: usize,
    /// The cron expression.
    pub(super) cron: String,
    /// The user, in a crontab of the system.
    pub(super) user: Option<String>,
    /// The text for the shell.
    pub(super) command: Vec<u8>,
    /// The standard input of the command: the text after the first `%`.
    pub(super) input: Option<Vec<u8>>,
    /// The variables that the lines above it set.
    pub(super) variables: BTreeMap<String, OsString>,
}

/// The content of a crontab.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Crontab {
    pub(super) jobs: Vec<CronJob>,
    /// The numbers of the lines that cannot become a schedule, each with the reason.
    pub(super) problems: Vec<(usize, String)>,
}

/// The two forms of a crontab.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum CrontabFormat {
    /// As `crontab -l` prints it.
    User,
    /// As `/etc/crontab`, with a user between the time fields and the command.
    System,
}

/// Reads a crontab. Variables count for the lines below them.
pub(super) fn read(text: &[u8], form: CrontabFormat) -> Crontab {
    let (mut crontab, mut variables) = (Crontab::default(), BTreeMap::new());
    for (line, text) in (1..).zip(text.split(|byte| *byte == b'\n')) {
        let text = text.strip_suffix(b"\r").unwrap_or(text).trim_ascii_start();
        if has_lines_after_cr(text) {
            crontab
                .problems
                .push((line, "it has lines that end with CR, and other lines end with LF; use only LF".to_owned()));
            continue;
        }
        if text.is_empty() || text.starts_with(b"#") {
            continue;
        }
        if text.contains(&0) {
            crontab.problems.push((line, "it contains a NUL byte".to_owned()));
        } else if let Some((name, value)) = variable(text) {
            variables.insert(name, value);
        } else {
            match job(line, text, form, &variables) {
                Ok(job) => crontab.jobs.push(job),
                Err(why) => crontab.problems.push((line, why)),
            }
        }
    }
    crontab
}

impl CronJob {
    /// Returns the value of a variable, unless it is empty.
    pub(super) fn variable(&self, name: &str) -> Option<&OsString> {
        self.variables.get(name).filter(|value| !value.is_empty())
    }

    /// Returns the time zone, if a line `CRON_TZ=` above the job sets one, as in cronie.
    pub(super) fn zone(&self) -> Option<String> {
        self.variable("CRON_TZ").map(|zone| zone.to_string_lossy().into_owned())
    }
}

/// Returns true if a job, a variable or a comment follows a CR within a line. Such a file mixes two kinds of line ends,
/// and the later entries would be lost silently. Any other CR is a part of its command.
fn has_lines_after_cr(line: &[u8]) -> bool {
    line.split(|byte| *byte == b'\r').skip(1).map(<[u8]>::trim_ascii_start).any(|rest| {
        rest.starts_with(b"# ")
            || variable(rest).is_some()
            || job(0, rest, CrontabFormat::User, &BTreeMap::new()).is_ok()
    })
}

/// Returns the name and the value of a line such as `PATH = "/bin:/usr/bin"`. A job never begins with a letter.
fn variable(line: &[u8]) -> Option<(String, OsString)> {
    let (name, value) = line.split_at(line.iter().position(|byte| *byte == b'=')?);
    let name = str::from_utf8(unquoted(name)).ok()?;
    let is_name = name.starts_with(|c: char| c.is_alphabetic() || c == '_') && !name.contains(char::is_whitespace);
    is_name.then(|| (name.to_owned(), OsString::from_vec(unquoted(&value[1..]).to_vec())))
}

fn unquoted(text: &[u8]) -> &[u8] {
    match text.trim_ascii() {
        [b'"', within @ .., b'"'] | [b'\'', within @ .., b'\''] => within,
        text => text,
    }
}

fn job(
    line: usize,
    text: &[u8],
    form: CrontabFormat,
    variables: &BTreeMap<String, OsString>,
) -> Result<CronJob, String> {
    // In cronie, a dash in front keeps a job out of the system's log.
    let mut rest = text.strip_prefix(b"-").unwrap_or(text);
    if rest.starts_with(b"@reboot") {
        return Err("`@reboot` cannot become a schedule; run this command from the service that starts the node".into());
    }
    // A shortcut such as `@daily` takes the place of the five time fields.
    let count = if rest.starts_with(b"@") { 1 } else { 5 };
    let fields: Option<Vec<String>> = (0..count).map(|_| take_word(&mut rest)).collect();
    let cron = fields.ok_or("there is no command after the five time fields")?.join(" ");
    parse::cron(&cron)?;
    let user =
        (form == CrontabFormat::System).then(|| take_word(&mut rest).ok_or("there is no command after the user name"));
    let (user, (command, input)) = (user.transpose()?, split(rest));
    let job = CronJob { line, cron, user, command, input, variables: variables.clone() };
    match job.zone() {
        Some(zone) if tenure_api::zones::find(&zone).is_none() => {
            Err(format!("`CRON_TZ={}` is not a time zone", zone.escape_debug()))
        }
        _ => Ok(job),
    }
}

/// Removes the first word and the blanks after it, and returns the word. Returns `None` if nothing follows it.
fn take_word(text: &mut &[u8]) -> Option<String> {
    let (word, rest) = text.split_at(text.iter().position(u8::is_ascii_whitespace)?);
    *text = Some(rest.trim_ascii_start()).filter(|rest| !rest.is_empty())?;
    Some(String::from_utf8_lossy(word).into_owned())
}

/// Splits the text after the time fields into the command and its input, which begins after the first `%`. In the
/// command, `\%` is a percent sign, and `\\` is one backslash.
fn split(mut text: &[u8]) -> (Vec<u8>, Option<Vec<u8>>) {
    let mut command = Vec::new();
    loop {
        text = match text {
            [] | [b'%'] => return (command, None),
            [b'%', rest @ ..] => return (command, Some(input(rest))),
            [b'\\', byte @ (b'%' | b'\\'), rest @ ..] | [byte, rest @ ..] => {
                command.push(*byte);
                rest
            }
        };
    }
}

/// Returns the input of a command. Each `%` ends a line, `\%` is a percent sign, and a final newline is added if it is
/// missing.
fn input(mut text: &[u8]) -> Vec<u8> {
    let mut input = Vec::new();
    loop {
        let (byte, rest) = match text {
            [] => break,
            [b'\\', b'%', rest @ ..] => (b'%', rest),
            [b'%', rest @ ..] => (b'\n', rest),
            [byte, rest @ ..] => (*byte, rest),
        };
        input.push(byte);
        text = rest;
    }
    input.extend((!input.ends_with(b"\n")).then_some(b'\n'));
    input
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const CRONTAB: &str = r#"
# Edit this file to introduce tasks to be run by cron.
SHELL=/bin/bash
PATH = "/usr/local/bin:/usr/bin"

# m h  dom mon dow   command
0 5 * * 1	tar -zcf /var/backups/home.tgz /home/
  */10 8-18 * jan-mar Mon-Fri  LANG=C /opt/jobs/sync.sh >/dev/null 2>&1
CRON_TZ=Europe/Berlin
@daily /opt/jobs/sync.sh %first%second 100\%
@reboot /opt/jobs/agent
61 * * * * date
0 0 * *
CRON_TZ=Europe/Berln
@daily date
"#;

    #[test]
    fn a_crontab_is_read_as_people_have_it() {
        let Crontab { jobs, problems } = read(CRONTAB.replace('\n', "\r\n").as_bytes(), CrontabFormat::User);
        let dates: Vec<_> = jobs.iter().map(|job| (job.line, job.cron.as_str(), job.zone())).collect();
        let berlin = Some("Europe/Berlin".to_owned());
        assert_eq!(dates, [(7, "0 5 * * 1", None), (8, "*/10 8-18 * jan-mar Mon-Fri", None), (10, "@daily", berlin)]);
        assert_eq!(jobs[0].command, b"tar -zcf /var/backups/home.tgz /home/");
        assert_eq!(jobs[0].variables["PATH"], "/usr/local/bin:/usr/bin");
        assert_eq!(jobs[1].command, b"LANG=C /opt/jobs/sync.sh >/dev/null 2>&1");
        assert_eq!(jobs[2].input.as_deref(), Some(&b"first\nsecond 100%\n"[..]));
        let expected = [(11, "`@reboot`"), (12, "`61`"), (13, "there is no command"), (15, "`CRON_TZ=Europe/Berln`")];
        assert_eq!(problems.len(), expected.len(), "{problems:?}");
        for ((line, why), (expected, beginning)) in problems.iter().zip(expected) {
            assert!(*line == expected && why.starts_with(beginning), "{line}: {why}");
        }
    }

    #[test]
    fn a_crontab_of_the_system_names_users() {
        let Crontab { jobs, problems } =
            read(b"17 *\t* * *\troot\tcd / && run-parts x\n@daily www-data \n", CrontabFormat::System);
        assert_eq!((jobs[0].user.as_deref(), &jobs[0].command[..]), (Some("root"), &b"cd / && run-parts x"[..]));
        assert_eq!(problems, [(2, "there is no command after the user name".to_owned())]);
    }

    #[test]
    fn any_line_is_read_and_a_command_without_special_bytes_is_unchanged() {
        let pieces: [&[u8]; 12] = [b"* ", b"1", b" ", b"%", b"\\", b"=", b"\"", b"\xff", b"@", b"-", b"a", b"\0"];
        let mut random = StdRng::seed_from_u64(1);
        for _ in 0..5_000 {
            let count = random.random_range(0..16);
            let text: Vec<u8> = (0..count).flat_map(|_| *pieces.choose(&mut random).unwrap()).copied().collect();
            let Crontab { jobs, problems } = read(&text, CrontabFormat::System);
            assert!(jobs.len() + problems.len() <= 1, "{text:?}");
            let command = [b"x", &text[..]].concat();
            if !text.iter().any(|byte| b"%\\\0".contains(byte)) {
                assert_eq!(read(&[b"@daily ", &command[..]].concat(), CrontabFormat::User).jobs[0].command, command);
            }
        }
    }

    #[test]
    fn no_job_is_lost_behind_a_cr() {
        let of_file = |text: &str| read(&parse::lines_of_file(text.as_bytes()), CrontabFormat::User);
        assert_eq!(of_file(&CRONTAB.replace('\n', "\r")), of_file(CRONTAB));
        for mixed in ["# jobs\r@daily a\n", "@daily a\r@daily b\r\n", "A=1\rB=2\n"] {
            assert!(of_file(mixed).problems[0].1.contains("end with CR"), "{mixed:?}");
        }
        assert_eq!(of_file("@daily tr -d '\r'\n").jobs[0].command, b"tr -d '\r'");
    }
}
