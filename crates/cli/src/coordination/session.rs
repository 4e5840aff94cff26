//! `tenure session`: the sessions of clients, which own keys, locks and other primitives.

use serde_json::json;
use tenure_api::coordination::sessions;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::types::{Session, SessionsQuery};

use crate::coordination::held_session::supervise;
use crate::coordination::rights::under::Under;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::{Format, or_dash};
use crate::shell::times;

/// The verbs under `session`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List client sessions, oldest first
    ///
    /// A session of kind `owner` owns keys, locks and other primitives. A session of kind `requests` numbers the
    /// requests of a node or a program, so that each request is executed only once.
    Ls {
        /// List only the sessions after this id
        #[arg(long, value_name = "SESSION")]
        after: Option<String>,
        /// Maximum number of sessions to list [default: all]
        #[arg(long, default_value_t = u32::MAX, hide_default_value = true)]
        limit: u32,
    },
    /// Run a command in a new session, which ends when the command exits
    ///
    /// The environment variable TENURE_SESSION holds the id of the session.
    Open {
        /// Label under which the session is listed
        #[arg(long, default_value = "session open")]
        label: String,
        #[command(flatten)]
        under: Under,
    },
    /// End a session, and release everything that it owns
    #[command(aliases = ["end", "rm"])]
    Kill {
        /// Id of the session, such as s42
        session: String,
    },
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Ls { after, limit } => list(after, limit, frame).await,
        Verb::Open { label, under } => open(&label, &under, frame).await,
        Verb::Kill { session } => {
            let ended = frame.cluster()?.fetch(sessions::END.document().at(&session)).await?;
            match frame.output.format() {
                Format::Json | Format::Jsonl => frame.output.json(ended),
                Format::Name => frame.output.line(session),
                Format::Table | Format::Wide => frame.output.line(format!("{session} has ended")),
            }
            Ok(Exit::OK)
        }
    }
}

async fn open(label: &str, under: &Under, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (mut session, grace) = under.open(&frame.cluster()?, label).await?;
    let environment = [("TENURE_SESSION", Some(session.id().into()))];
    let result = supervise(&mut session, None, &under.command, &environment, grace).await;
    session.release(&result, &frame.output).await;
    result
}

async fn list(after: Option<String>, limit: u32, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let columns = &["SESSION", "KIND", "LABEL", "TTL", "LEFT", "KEYS", "CLAIMS", "HOST", "PROCESS"];
    let mut list = frame.output.list("sessions", columns);
    let cluster = frame.cluster()?;
    let mut pages = cluster.pages(sessions::LIST.rows(), SessionsQuery { after, limit: None }, limit);
    while let Some(page) = pages.next().await? {
        list.page(&page.sessions, |session| &session.session, |session| row(session));
    }
    list.end(json!({}));
    Ok(Exit::OK)
}

fn row(session: &Session) -> Vec<String> {
    vec![
        session.session.clone(),
        session.kind.to_string(),
        session.label.clone(),
        times::exact(session.ttl_ms),
        times::rounded(session.left_ms),
        session.keys.to_string(),
        session.claims.to_string(),
        or_dash(session.host_label.as_ref()),
        or_dash(session.process.as_ref()),
    ]
}
