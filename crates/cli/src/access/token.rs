//! `tenure token`: the tokens of HTTP clients.

use std::time::Duration;

use serde_json::json;
use tenure_api::access::tokens;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::types::{NewToken, Token, millis};
use tenure_protocol::access::ClientRole;

use crate::access::secret::protect_stdout;
use crate::shell::credentials::SecretArgs;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;
use crate::shell::times;

/// The verbs under `token`. They need the role `admin`, or the secret of the cluster.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Create an access token and print it; the token cannot be shown again
    ///
    /// To create the first token of a cluster, use --secret, or connect to a local node that serves plain HTTP or a
    /// Unix socket. If you redirect the output to a file, the file is made readable only by its owner.
    New {
        /// Name under which the token is listed and revoked
        name: String,
        /// Role that the token grants: `observer` can read, `submitter` can also submit tasks and change keys,
        /// `operator` can also run commands and change the voters, and `admin` can also create tokens and backups;
        /// `backup` can only read and save backups
        #[arg(long, value_name = "ROLE")]
        role: ClientRole,
        /// Restrict the token to keys, task types and other names that begin with this prefix [default: all names]
        #[arg(long, default_value = "", hide_default_value = true, value_name = "PREFIX")]
        prefix: String,
        /// Time after which the token expires [default: never]
        #[arg(long, value_parser = parse::duration, value_name = "TIME")]
        ttl: Option<Duration>,
        #[command(flatten)]
        secret: SecretArgs,
    },
    /// List the tokens, without their secret values
    Ls {
        #[command(flatten)]
        secret: SecretArgs,
    },
    /// Revoke a token. Nodes that can reach a majority reject it immediately; other nodes may still allow stale reads
    #[command(alias = "rm")]
    Revoke {
        /// Name of the token
        name: String,
        #[command(flatten)]
        secret: SecretArgs,
    },
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::New { name, role, prefix, ttl, secret } => {
            let ttl_ms = ttl.map(millis);
            create(NewToken { name, role: role.to_string(), prefix, ttl_ms }, &secret, frame).await?;
        }
        Verb::Ls { secret } => {
            let all = cluster(frame, &secret)?.fetch(tokens::LIST.rows().at(())).await?;
            let mut list = frame.output.list("tokens", &["TOKEN", "ROLE", "PREFIX", "EXPIRES"]);
            list.page(&all.tokens, |token| &token.name, |token| cells(token));
            list.end(json!({}));
        }
        Verb::Revoke { name, secret } => {
            let revoked = cluster(frame, &secret)?.fetch(tokens::REVOKE.document().at(&name)).await?;
            if frame.output.is_json() {
                frame.output.json(revoked);
            } else {
                frame.output.note(format!("{name} is revoked"));
            }
        }
    }
    Ok(Exit::OK)
}

/// Creates a token and prints it. With `-o json`, the document also has its name.
async fn create(new: NewToken, secret: &SecretArgs, frame: &CommandFrame) -> Result<(), Diagnostic> {
    let cluster = cluster(frame, secret)?;
    // If stdout is a file, make it private. This comes first, so that a failure does not leave behind a token that was
    // created but never printed.
    protect_stdout()?;
    let created = cluster.call(tokens::CREATE, (), &new).await?;
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.json(created),
        Format::Table | Format::Wide | Format::Name => frame.output.line(&created.token),
    }
    Ok(())
}

/// Returns the cluster. If the user has given its secret, no token is needed.
fn cluster(frame: &CommandFrame, secret: &SecretArgs) -> Result<Cluster, Diagnostic> {
    let cluster = frame.cluster()?;
    Ok(match frame.credentials.with_secret(secret)? {
        Some(credentials) => cluster.with(credentials),
        None => cluster,
    })
}

fn cells(token: &Token) -> Vec<String> {
    let expires = match token.left_ms {
        None => "never".to_owned(),
        Some(0) => "expired".to_owned(),
        Some(left) => format!("in {}", times::rounded(left)),
    };
    let prefix = if token.prefix.is_empty() { "-" } else { &token.prefix };
    vec![token.name.clone(), token.role.clone(), prefix.to_owned(), expires]
}
