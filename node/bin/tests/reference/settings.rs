//! `docs/reference/settings.md`, from the flags of `tenure node` and the profiles.

use std::time::Duration;

use clap::{Arg, Args as _, Command};
use tenure_protocol::profile::Profile;

use super::flags::Flag;
use super::markdown::{Markdown, code, table};
use super::{check, names_in_code, read};
use crate::help::headings;
use crate::node::StartArgs;

#[test]
fn the_page_matches_the_code() {
    check(PAGE, &[("settings", settings()), ("profiles", profiles())]);

    let (page, mut missing) = (read(PAGE), names_in_code("TENURE_"));
    missing.retain(|variable| !page.contains(&code(variable)));
    assert!(missing.is_empty(), "describe these variables in {PAGE}: {missing:?}");
}

/// Returns the flags with which a node starts.
pub(super) fn flags() -> Vec<Arg> {
    let mut node = StartArgs::augment_args(Command::new("node")).disable_help_flag(true);
    node.build();
    node.get_arguments().filter(|arg| !arg.is_hide_set()).cloned().collect()
}

fn settings() -> String {
    let (mut page, mut flags) = (Markdown::default(), flags());
    for (title, _) in headings::SUBJECTS {
        let is_meant = |arg: &mut Arg| headings::heading_of(arg) == Some(title);
        page.heading(3, title);
        page.table(
            ["key, flag, environment variable", "meaning", "default"],
            flags.extract_if(.., is_meant).map(|arg| row(&arg)),
        );
    }
    let left: Vec<&str> = flags.iter().map(key).collect();
    assert!(left.is_empty(), "add these settings to a subject: {left:?}");
    page.finish()
}

fn row(arg: &Arg) -> [String; 3] {
    let Flag { spelling, default, variable, meaning } = Flag::new(arg);
    let key = if key(arg) == "config" { "(no key)".to_owned() } else { format!("**{}**", key(arg)) };
    let default = if arg.get_action().takes_values() { default } else { code(false) };
    [format!("{key}<br>{spelling}<br>{variable}"), meaning, default]
}

fn key(arg: &Arg) -> &str {
    arg.get_long().expect("a setting has a long flag")
}

fn profiles() -> String {
    let [dev, lan, wan] = [Profile::DEV, Profile::LAN, Profile::WAN].map(timers);
    let rows = dev.into_iter().zip(lan).zip(wan).map(|(((name, dev, meaning), (_, lan, _)), (_, wan, _))| {
        [name.to_owned(), format!("{dev:?}"), format!("{lan:?}"), format!("{wan:?}"), meaning.to_owned()]
    });
    table(["timer", "`dev`", "`lan`", "`wan`", "meaning"], rows)
}

/// Returns the name, the value and the meaning of each timer.
fn timers(profile: Profile) -> [(&'static str, Duration, &'static str); 6] {
    let Profile { heartbeat, promise, election_timeout, session, renewal } = profile;
    [
        ("heartbeat", heartbeat, "The interval at which the master contacts each voter."),
        ("promise", promise, "After hearing from the master, a voter refuses to vote for another node for this long."),
        (
            "election timeout",
            election_timeout,
            "A voter starts an election if it hears nothing from the master for one to two times this duration.",
        ),
        ("node session", session, "A node that has not renewed its session for this long loses its running tasks."),
        ("renewal", renewal, "The interval at which a node renews its session."),
        (
            "application session",
            profile.application_session(),
            "The default time to live of the session that holds the locks of a Rust application.",
        ),
    ]
}

const PAGE: &str = "settings.md";
