//! `tenure context`: adds, chooses, lists and removes [saved contexts](crate::shell::contexts).
//!
//! A context stores the addresses and credentials of a cluster under a name, so that other commands need no flags for
//! them.

use serde_json::json;
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};

use crate::shell::contexts::{Contexts, SavedContext, path};
use crate::shell::credentials::SecretArgs;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// The verbs under `context`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Save a context, or replace an existing context of the same name
    ///
    /// Give the node addresses with --node, the token with --token-file, and the CA certificate with --ca. You can pass
    /// --secret in place of the token and the CA certificate. The first context that you save becomes the current
    /// context. The files given to --ca and --secret are read again for every command.
    Add {
        /// Name of the context
        name: String,
        #[command(flatten)]
        secret: SecretArgs,
    },
    /// Select the context for commands that are given no node addresses; without a name, clear the selection
    Use {
        /// Name of the context [default: none]
        name: Option<String>,
    },
    /// List the contexts
    Ls,
    /// Remove a context from this machine; its token stays valid
    Rm {
        /// Name of the context
        name: String,
    },
}

pub fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let path = path()?;
    let mut all = Contexts::read(&path)?;
    match verb {
        Verb::Add { name, secret } => {
            let context = given(frame, secret)?;
            // Finds mistakes in the credentials now and not with the next command.
            context.credentials()?;
            all.current.get_or_insert_with(|| name.clone());
            all.contexts.insert(name, context);
            all.write(&path)?;
        }
        Verb::Use { name } => {
            if let Some(name) = &name {
                all.get(name)?;
            }
            all.current = name;
            all.write(&path)?;
        }
        Verb::Ls => show(&all, frame),
        Verb::Rm { name } => {
            all.get(&name)?;
            all.contexts.remove(&name);
            let was_chosen = all.current.take_if(|current| *current == name).is_some();
            all.write(&path)?;
            if was_chosen {
                frame.output.note("no context is selected; select one with `tenure context use NAME`");
            }
        }
    }
    Ok(Exit::OK)
}

/// Returns a context with the nodes and the credentials that the user has given.
fn given(frame: &CommandFrame, secret: SecretArgs) -> Result<SavedContext, Diagnostic> {
    let nodes = frame.listed_nodes();
    if nodes.is_empty() {
        return Err(Diagnostic::new(Code::Usage, "a context needs the address of at least one node")
            .hint("add --node HOST:PORT"));
    }
    Cluster::checked(nodes.clone(), "--node")?;
    // A context with the cluster's secret needs no token.
    let token = frame.credentials.token()?.filter(|_| secret.secret.is_none());
    let token = token.map(|token| token.as_str().to_owned());
    let authority = frame.credentials.authority()?;
    // The path of the CA file is saved only if later commands can read it again, unlike `/dev/stdin`. It must also be
    // UTF-8, because the contexts are stored as text.
    let authority_file = frame.credentials.lasting_authority_file().filter(|file| file.to_str().is_some());
    let SecretArgs { secret, cluster } = secret;
    let secret = secret
        .map(std::path::absolute)
        .transpose()
        .map_err(|error| Diagnostic::new(Code::Config, format!("the path of the secret cannot be used: {error}")))?;
    let cluster = secret.is_some().then_some(cluster);
    Ok(SavedContext { nodes, token, authority, authority_file, secret, cluster })
}

fn show(all: &Contexts, frame: &CommandFrame) {
    let row = |(name, context): (&String, &SavedContext)| {
        let is_current = all.current.as_ref() == Some(name);
        json!({
            "name": name, "is_current": is_current, "nodes": context.nodes, "credentials": context.kind(),
        })
    };
    let rows: Vec<_> = all.contexts.iter().map(row).collect();
    let text = |row: &serde_json::Value, field: &str| row[field].as_str().unwrap_or_default().to_owned();
    let mut list = frame.output.list("contexts", &["CONTEXT", "CHOSEN", "NODES", "CREDENTIALS"]);
    list.page(
        &rows,
        |row| row["name"].as_str().unwrap_or_default(),
        |row| {
            let chosen = if row["is_current"] == true { "yes" } else { "-" };
            let nodes = all.contexts[&text(row, "name")].nodes.join(",");
            vec![text(row, "name"), chosen.to_owned(), nodes, text(row, "credentials")]
        },
    );
    list.end(json!({}));
}
