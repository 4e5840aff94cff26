//! The settings that all subcommands share, and the choice of the cluster that a command contacts.
//!
//! Two sorts of file can name a cluster, so that the user needs no flags. A `SavedContext` has the nodes and
//! credentials that the user has saved under a name. A `Context` is written by `tenure dev` or `tenure demo`, for a
//! cluster that runs on this machine.

use std::path::PathBuf;
use std::time::Duration;

use tenure_api::client::{Cluster, Credentials};
use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;

use crate::shell::context::Context;
use crate::shell::contexts;
use crate::shell::contexts::SavedContext;
use crate::shell::credentials::CredentialArgs;
use crate::shell::output::Output;

/// Settings that all subcommands share: the output, the timeout and the nodes to contact.
#[derive(Clone, Debug)]
pub struct CommandFrame {
    /// The printer for results, notes and errors.
    pub output: Output,
    /// The value of `--timeout`, if it was given.
    pub timeout: Option<Duration>,
    /// The values of `--node`.
    pub nodes: Vec<String>,
    /// True if `--stale` was given.
    pub is_stale: bool,
    /// True if the last argument comes after `--`. It is then taken literally: for example, `-` does not mean stdin.
    pub is_last_literal: bool,
    /// The values of `--token-file`, `--ca` and `--context`.
    pub credentials: CredentialArgs,
}

impl CommandFrame {
    /// Returns the cluster to send requests to. A request gives up after `--timeout`, or after 10 seconds.
    ///
    /// # Errors
    ///
    /// If an address is invalid, or if the context or the credentials cannot be used.
    pub fn cluster(&self) -> Result<Cluster, Diagnostic> {
        let (cluster, saved) = self.find()?;
        let saved = saved.as_ref().map_or_else(|| Ok(Credentials::default()), SavedContext::credentials)?;
        // If the environment names a trace or an attempt, submitted tasks join that trace and become children of that
        // attempt.
        let cluster = cluster.with(self.credentials.add_to(saved)?).stale(self.is_stale).in_trace().in_task();
        Ok(match self.timeout {
            Some(timeout) => cluster.within(timeout),
            None => cluster,
        })
    }

    /// Returns the absolute path of the file with the CA certificate of the nodes, if other processes can read it, too.
    ///
    /// # Errors
    ///
    /// If an address is invalid, or if the context cannot be used.
    pub(crate) fn authority_file(&self) -> Result<Option<PathBuf>, Diagnostic> {
        // The file from the flags takes precedence, unless only this process can read it, like a pipe. The file of the
        // saved context counts only if it belongs to this user or to root.
        let saved = self.find()?.1.and_then(|saved| saved.own_authority_file().map(PathBuf::from));
        Ok(self.credentials.lasting_authority_file().or(saved))
    }

    /// Returns true if `--node` was given.
    pub fn names_nodes(&self) -> bool {
        !self.nodes.is_empty()
    }

    /// Returns the addresses of `--node`.
    pub(crate) fn listed_nodes(&self) -> Vec<String> {
        self.nodes.iter().flat_map(|text| listed(text)).collect()
    }

    /// Finds the nodes to contact. It tries these sources in order: `--node`, `TENURE_NODES`, a saved context (see
    /// [`contexts`]), a cluster on this machine (see [`Context`]), and the node of this machine.
    ///
    /// Also returns the saved context, for its credentials. If the user has named the nodes, they may belong to another
    /// cluster than the chosen context. So its credentials are then used only with `--context`.
    fn find(&self) -> Result<(Cluster, Option<SavedContext>), Diagnostic> {
        let name = self.credentials.context.as_deref();
        let (mut nodes, mut source) = (self.listed_nodes(), "--node");
        if nodes.is_empty() && name.is_none() {
            nodes = std::env::var("TENURE_NODES").map(|text| listed(&text)).unwrap_or_default();
            source = "TENURE_NODES";
        }
        let saved = if nodes.is_empty() || name.is_some() { contexts::find(name)? } else { None };
        if let Some(saved) = saved.as_ref().filter(|_| nodes.is_empty()) {
            (nodes, source) = (saved.nodes.clone(), "the context");
        }
        if !nodes.is_empty() {
            // `source` appears in the error for an invalid address. With `or_local`, a loopback address can also reach
            // a local HTTPS node through its Unix socket.
            return Ok((Cluster::checked(nodes, source)?.or_local(), saved));
        }
        let cluster = match Context::load()? {
            Some(context) if !context.nodes.is_empty() => Cluster::new(context.nodes),
            _ => Cluster::of_this_machine(),
        };
        Ok((cluster, saved))
    }
}

/// Splits a list of addresses.
fn listed(text: &str) -> Vec<String> {
    parse::list(text).map(str::to_owned).collect()
}
