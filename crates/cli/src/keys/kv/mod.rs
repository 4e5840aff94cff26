//! `tenure kv`: reads and writes keys.
//!
//! `put`, `cas` and `del` each build a request, and `write` adds the condition on the key's revision and sends it. `ls`
//! and `txn` are in the module `many`. The `CommandFrame` carries the global flags: it provides the client of the
//! cluster, and the printer for the output.

mod many;
mod watch;

use std::ffi::OsString;
use std::path::PathBuf;

use serde_json::json;
use tenure_api::client::Request;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::keys::kv;
use tenure_api::parse;
use tenure_api::types::{Document, PutQuery, WrittenKey, encoded};

use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;
use crate::shell::value::{ByteSource, ShortForms};

/// The verbs under `kv`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Print the value of a key
    Get {
        /// Key to read
        key: String,
    },
    /// Set a key, and print its revision (only the number if stdout is not a terminal)
    #[command(alias = "set")]
    Put {
        /// Key to set
        key: String,
        /// New value; `-` reads it from stdin, except after `--`
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        value: Option<OsString>,
        /// Read the value from this file, `-` for stdin
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Set the key only if it is at this revision
        #[arg(long, visible_alias = "if-revision", value_name = "REVISION", conflicts_with = "if_absent")]
        if_version: Option<u64>,
        /// Set the key only if it does not exist
        #[arg(long)]
        if_absent: bool,
        /// Remove the key when this session ends
        #[arg(long, value_name = "SESSION")]
        session: Option<String>,
        /// Remove the key after this long, such as 30s
        #[arg(long, value_name = "TIME")]
        ttl: Option<String>,
        /// Append the revision to the key's name, and print the resulting name
        #[arg(long, conflicts_with_all = ["if_version", "if_absent"])]
        seq: bool,
    },
    /// Remove a key
    #[command(visible_alias = "rm")]
    Del {
        /// Key to remove
        key: String,
        /// Remove the key only if it is at this revision
        #[arg(long, visible_alias = "if-revision", value_name = "REVISION")]
        if_version: Option<u64>,
    },
    /// Compare and swap: set a key only if it is at the given revision, and print the new revision
    Cas {
        /// Key to set
        key: String,
        /// Expected revision of the key; 0 means that the key must not exist
        revision: u64,
        /// New value; `-` reads it from stdin, except after `--`
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        value: Option<OsString>,
        /// Read the value from this file, `-` for stdin
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
    },
    /// List keys
    Ls(many::Ls),
    /// Print changes to keys as they happen
    Watch(watch::WatchArgs),
    /// Read and write several keys in one atomic transaction; exits with 6 if a condition does not hold
    Txn {
        /// File with the transaction as JSON, or `-` for stdin. For example: {"when": [{"key": "a", "revision": 7}],
        /// "then": [{"put": "a", "value": "1"}], "or_else": []}
        file: PathBuf,
    },
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Get { key } => get(&key, frame).await,
        Verb::Put { key, value, file, if_version, if_absent, session, ttl, seq } => {
            let expect =
                if if_absent { ExpectArg::Revision(0) } else { if_version.map_or(ExpectArg::Any, ExpectArg::Revision) };
            let ttl =
                ttl.as_deref().map(parse::duration).transpose().map_err(|why| Diagnostic::new(Code::Usage, why))?;
            let request =
                kv::PUT.request(&key, &(PutQuery { session, ttl, seq }, read_value(value, file, frame)?.into()));
            write(&key, expect, request, frame).await
        }
        Verb::Ls(args) => many::list(args, frame).await,
        Verb::Watch(args) => watch::watch(args, frame).await,
        Verb::Txn { file } => many::transact(&file, frame).await,
        Verb::Cas { key, revision, value, file } => {
            let request = kv::PUT.at(&key).bytes(read_value(value, file, frame)?);
            write(&key, ExpectArg::Revision(revision), request, frame).await
        }
        Verb::Del { key, if_version } => {
            let expect = if_version.map_or(ExpectArg::Any, ExpectArg::Revision);
            write(&key, expect, kv::DELETE.at(&key), frame).await
        }
    }
}

/// The condition of a write.
#[derive(Clone, Copy)]
enum ExpectArg {
    Any,
    /// The expected revision. Zero: the key must not exist.
    Revision(u64),
}

async fn get(key: &str, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let reply = frame.cluster()?.send(kv::GET.at(key)).await?;
    match frame.output.format() {
        Format::Json | Format::Jsonl => {
            let revision: Option<u64> = reply.header("x-revision").and_then(|text| text.parse().ok());
            let (value, encoding) = encoded(&reply.body);
            let document = json!({ "key": key, "revision": revision, "value": value, "value_encoding": encoding });
            frame.output.json(document);
        }
        Format::Name => frame.output.line(key),
        Format::Table | Format::Wide => {
            frame.output.bytes(&reply.body);
            // A pipe gets only the value.
            if frame.output.has_terminal() && !reply.body.ends_with(b"\n") {
                frame.output.bytes(b"\n");
            }
        }
    }
    Ok(Exit::OK)
}

async fn write(
    key: &str,
    expect: ExpectArg,
    request: Request<WrittenKey>,
    frame: &CommandFrame,
) -> Result<Exit, Diagnostic> {
    if key.is_empty() {
        return Err(Diagnostic::new(Code::Usage, "a key must not be empty"));
    }
    let request = match expect {
        ExpectArg::Any => request,
        ExpectArg::Revision(0) => request.header("if-none-match", "*"),
        ExpectArg::Revision(revision) => request.header("if-match", &revision.to_string()),
    };
    // The random idempotency key lets the client retry the write at another node without applying it twice.
    let answer: Document<WrittenKey> = frame.cluster()?.send(request.with_random_key()).await?.json()?;
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.json(answer),
        Format::Name => frame.output.line(&answer.key),
        // With `--seq`, the cluster has chosen the name of the key.
        Format::Table | Format::Wide if answer.key != key => frame.output.line(&answer.key),
        Format::Table | Format::Wide => frame.output.revision(answer.revision),
    }
    Ok(Exit::OK)
}

/// Returns the value for a key from the argument, the file or stdin.
fn read_value(word: Option<OsString>, file: Option<PathBuf>, frame: &CommandFrame) -> Result<Vec<u8>, Diagnostic> {
    // The short form `-` means stdin, except after `--`, where the argument is taken literally.
    let short = if frame.is_last_literal { ShortForms::None } else { ShortForms::Stdin };
    ByteSource::of(word.as_deref(), file.as_deref(), short).map_or(Ok(Vec::new()), ByteSource::read)
}
