//! `tenure shards`: runs a command for each shard that this client holds, and shows sets of shards.
//!
//! For example, three machines each run `tenure shards orders --count 8 -- ./consume`. The cluster divides the eight
//! shards among these three *members*, and each member runs one `./consume` for each shard that it holds.
//!
//! | module | subject |
//! |---|---|
//! | `holder` | decides which commands must run, from the member's grants |
//! | `runner` | starts, restarts and stops the command of one shard |
//! | `shard_session` | the member's requests to the cluster |
//! | `view` | prints the sets and their holders, if no command is given |

mod holder;
mod runner;
mod shard_session;
mod view;

use tenure_api::diagnostic::Diagnostic;
use tenure_api::parse;
use tenure_api::types::NewShardMember;
use tenure_state::bounds::MAX_SHARDS;

use super::rights::claim::myself;
use super::rights::under::Under;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;

/// `tenure shards [NAME [--watch | --key KEY | --count N -- CMD]]`
#[derive(Debug, clap::Args)]
#[command(
    after_help = NOTES,
    mut_arg("ttl", |flag| flag.requires("command")),
    mut_arg("grace", |flag| flag.requires("command").help(GRACE)),
    mut_arg("command", |words| words.required(false).requires_all(["name", "count"]))
)]
pub struct Args {
    /// Name of the shard set; without a command, list its members, or its shards with `-o wide` [default: list all sets]
    #[arg(value_parser = parse::name)]
    name: Option<String>,
    /// Number of shards; must be the same for all members
    #[arg(long, value_name = "N", requires = "command")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_SHARDS)))]
    count: Option<u32>,
    /// Value shown to clients that look up the holder of a shard, such as an address [default: HOST:PID]
    #[arg(long, requires = "command")]
    value: Option<String>,
    /// Show the holders again after each change
    #[arg(short, long, requires = "name", conflicts_with_all = ["command", "count", "value", "ttl", "grace"])]
    watch: bool,
    /// Show only the holder of the shard to which this key belongs, such as the key of a sharded actor
    #[arg(long, requires = "name", conflicts_with_all = ["command", "count", "value", "ttl", "grace", "watch"])]
    key: Option<String>,
    #[command(flatten)]
    under: Under,
}

pub(crate) async fn run(args: Args, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let Some(name) = &args.name else { return view::list(frame).await };
    match args.count {
        Some(count) => {
            let new = NewShardMember { count, value: args.value.unwrap_or_else(myself) };
            holder::run(name, &new, &args.under, frame).await
        }
        None if args.watch => view::watch(name, frame).await,
        None => view::show(name, args.key.as_deref(), frame).await,
    }
}

const GRACE: &str = "Time between SIGTERM and SIGKILL for a command whose shard moves or is about to be lost; at most \
                     a third of the TTL minus 100ms [default: a sixth of the TTL, at most 1s]";

const NOTES: &str = "\
Each command receives the environment variables TENURE_SHARD (counted from 0), TENURE_SHARDS, TENURE_FENCE (the \
fencing token) and TENURE_SESSION. It has no stdin. A shard moves to another client only after its command has exited. \
A command that exits on its own is restarted after a delay.

Ctrl-C, SIGTERM, SIGHUP or SIGQUIT stops the commands, releases their shards and exits with 0. A second signal, other \
than SIGHUP, kills the commands. Only SIGUSR1, SIGUSR2 and SIGWINCH are forwarded to the commands. \
The exit code is 75 if the session is lost, and 2 if the command's program does not exist or cannot be executed.";
