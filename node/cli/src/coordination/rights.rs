//! `tenure lock`, `elect`, `sem`, `once`, `barrier`, `group`, `queue`, `right` and `counter`: locks and similar tools
//! for scripts.
//!
//! A command that runs under a right finds its fence in `TENURE_FENCE`. It is stopped before the right ends.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use api::client::{Cluster, Request, escape, pages};
use api::diagnostic::{Code, Diagnostic};
use api::parse;
use api::types::{
    Addition, Changed, Claim, ClaimState, Counter, Document, Encoding, Holder, NewClaim, NewItem, Right, RightRow,
};
use axum::http::Method;
use protocol::client::GuardPolicy;
use protocol::state::{RightId, RightKind};
use serde_json::json;
use tokio::time::Instant;

use crate::coordination::guardian::Variable;
use crate::coordination::held_session::{HeldSession, supervise};
use crate::coordination::item::Item;
use crate::shell::exit::Exit;
use crate::shell::frame::Frame;
use crate::shell::output::{Format, or_dash};
use crate::shell::value::{Short, Source, cell, shown};

/// The command that runs under a right or session, and the settings of the session.
#[derive(Debug, clap::Args)]
pub struct Under {
    /// Time after which the session and its right end if they are not renewed [default: 6s; 30s with the profile
    /// `wan`]
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    ttl: Option<Duration>,
    /// Time between SIGTERM and SIGKILL for the command if the right is about to be lost; at most a third of the TTL,
    /// less 100ms [default: a sixth of the TTL, at most 1s]
    #[arg(long, value_parser = parse::duration, value_name = "TIME")]
    grace: Option<Duration>,
    /// The command
    #[arg(last = true, required = true, value_name = "CMD")]
    pub(crate) command: Vec<OsString>,
}

impl Under {
    /// Opens the session. Also returns the time that the command has between SIGTERM and SIGKILL.
    pub(crate) async fn open(&self, cluster: &Cluster, label: &str) -> Result<(HeldSession, Duration), Diagnostic> {
        let session = HeldSession::open(cluster, self.ttl, label).await?;
        match grace_within(self.grace, session.ttl()) {
            Ok(grace) => Ok((session, grace)),
            Err(error) => {
                session.close().await;
                Err(error)
            }
        }
    }
}

/// Returns the time that a command has to end: `asked`, or the default. Fails if the session is too short for it. The
/// command is told to end this time and a margin before the session ends. It must not be told so only because a
/// renewal is a little late, and a session that is renewed in time always has more than half of its time left.
fn grace_within(asked: Option<Duration>, ttl: Duration) -> Result<Duration, Diagnostic> {
    let margin = GuardPolicy::COMMAND.margin;
    let most = (ttl / 3).saturating_sub(margin);
    let grace = asked.unwrap_or((ttl / 6).min(GRACE).min(most));
    if most.is_zero() {
        let why = format!("a session of {ttl:?} is too short to stop a command in time");
        return Err(Diagnostic::new(Code::Usage, why).hint("use --ttl=1s or more"));
    }
    if grace > most {
        let why = format!("a session of {ttl:?} is too short for a grace period of {grace:?}");
        let enough = grace.saturating_add(margin).saturating_mul(3);
        let hint = format!("use --grace={}ms or less, or --ttl={enough:?} or more", most.as_millis());
        return Err(Diagnostic::new(Code::Usage, why).hint(hint));
    }
    Ok(grace)
}

/// `tenure lock NAME -- CMD`
#[derive(Debug, clap::Args)]
pub struct LockArgs {
    /// The lock
    #[arg(value_parser = parse::name)]
    name: String,
    /// Wait until the lock is free, or at most for the given time, as in --wait=5s. Without a quorum, --timeout is
    /// added to this time
    #[arg(long, num_args = 0..=1, default_missing_value = "24000h", require_equals = true, value_parser = parse::duration, value_name = "TIME")]
    wait: Option<Duration>,
    /// Share the lock with other readers
    #[arg(long)]
    shared: bool,
    #[command(flatten)]
    under: Under,
}

/// `tenure elect NAME -- CMD`
#[derive(Debug, clap::Args)]
pub struct ElectArgs {
    /// The election
    #[arg(value_parser = parse::name)]
    name: String,
    /// Value shown to clients that observe the election [default: host name and process id]
    #[arg(long)]
    value: Option<String>,
    #[command(flatten)]
    under: Under,
}

/// `tenure sem NAME LIMIT -- CMD`
#[derive(Debug, clap::Args)]
pub struct SemArgs {
    /// The semaphore
    #[arg(value_parser = parse::name)]
    name: String,
    /// Total number of permits
    limit: u32,
    /// Number of permits to take
    #[arg(short = 'n', long, default_value_t = 1)]
    count: u32,
    #[command(flatten)]
    under: Under,
}

/// `tenure once KEY -- CMD`
#[derive(Debug, clap::Args)]
pub struct OnceArgs {
    /// Name of the work that is to be done once
    #[arg(value_parser = parse::name)]
    key: String,
    #[command(flatten)]
    under: Under,
}

/// `tenure barrier NAME PARTIES`
#[derive(Debug, clap::Args)]
pub struct BarrierArgs {
    /// The barrier
    #[arg(value_parser = parse::name)]
    name: String,
    /// Number of clients that it waits for
    parties: u32,
}

/// The verbs under `group`.
#[derive(Debug, clap::Subcommand)]
pub enum GroupVerb {
    /// Join a group while a command runs
    Join {
        /// The group
        #[arg(value_parser = parse::name)]
        name: String,
        /// Value shown to clients that list the group
        #[arg(long, default_value = "", hide_default_value = true)]
        value: String,
        #[command(flatten)]
        under: Under,
    },
    /// List the members of a group
    #[command(alias = "list")]
    Ls {
        /// The group
        #[arg(value_parser = parse::name)]
        name: String,
    },
}

/// The verbs under `queue`.
#[derive(Debug, clap::Subcommand)]
pub enum QueueVerb {
    /// Add an item
    Push {
        /// The queue
        #[arg(value_parser = parse::name)]
        name: String,
        /// The item, taken literally: `-` does not mean stdin here
        #[arg(required_unless_present = "file", conflicts_with = "file")]
        value: Option<OsString>,
        /// Read the item from this file, `-` for stdin
        #[arg(short, long, value_name = "FILE")]
        file: Option<PathBuf>,
        /// Items with a higher priority come first
        #[arg(long, default_value_t = 0, allow_negative_numbers = true)]
        priority: i32,
    },
    /// Run a command for the first item; if there is none, wait for one
    ///
    /// --timeout does not limit this wait. The item is removed if the command exits with 0, and returns to its place
    /// if not. TENURE_ITEM_FILE names a file with the item. TENURE_ITEM holds the item itself, unless it contains NUL
    /// or is longer than 128 KiB.
    Pop {
        /// The queue
        #[arg(value_parser = parse::name)]
        name: String,
        #[command(flatten)]
        under: Under,
    },
}

/// The verbs under `right`.
#[derive(Debug, clap::Subcommand)]
pub enum RightVerb {
    /// List the rights that are in use: locks, elections, semaphores, groups, barriers, once, queues
    #[command(alias = "list")]
    Ls {
        /// Only rights of this kind
        kind: Option<RightKind>,
        /// Only rights after this one, such as `lock stock`
        #[arg(long, value_name = "RIGHT")]
        after: Option<RightId>,
        /// Maximum number of rights to list [default: all]
        #[arg(long, default_value_t = u32::MAX, hide_default_value = true)]
        limit: u32,
    },
    /// Show the holders of a right
    #[command(alias = "get")]
    Show {
        /// The kind of the right
        kind: RightKind,
        /// The name of the right
        #[arg(value_parser = parse::name)]
        name: String,
    },
}

/// The verbs under `counter`.
#[derive(Debug, clap::Subcommand)]
pub enum CounterVerb {
    /// Add to a counter, and print its new value
    Add {
        /// The counter
        #[arg(value_parser = parse::name)]
        name: String,
        /// The number to add
        #[arg(default_value_t = 1, allow_negative_numbers = true)]
        by: i64,
        /// Add nothing if this key was used within the last hour
        #[arg(long, value_name = "KEY")]
        once: Option<String>,
    },
    /// Print a counter
    Get {
        /// The counter
        #[arg(value_parser = parse::name)]
        name: String,
    },
    /// Remove a counter
    #[command(aliases = ["del", "delete", "remove"])]
    Rm {
        /// The counter
        #[arg(value_parser = parse::name)]
        name: String,
    },
}

pub async fn lock(args: LockArgs, frame: &Frame) -> Result<Exit, Diagnostic> {
    let wait = args.wait.unwrap_or_default();
    let claim = NewClaim { shared: args.shared, value: myself(), ..NewClaim::default() };
    let result = run_under(frame, path("locks", &args.name), claim, wait, args.under, &Ending::Release).await;
    result.map_err(|error| match error.code {
        Code::Held => error.hint("`tenure right ls lock` shows the holder; --wait waits until the lock is free"),
        _ => error,
    })
}

pub async fn elect(args: ElectArgs, frame: &Frame) -> Result<Exit, Diagnostic> {
    let claim = NewClaim { value: args.value.unwrap_or_else(myself), ..NewClaim::default() };
    run_under(frame, path("elections", &args.name), claim, FOREVER, args.under, &Ending::Release).await
}

pub async fn sem(args: SemArgs, frame: &Frame) -> Result<Exit, Diagnostic> {
    let (count, limit) = (Some(args.count), Some(args.limit));
    let claim = NewClaim { count, limit, value: myself(), ..NewClaim::default() };
    run_under(frame, path("semaphores", &args.name), claim, FOREVER, args.under, &Ending::Release).await
}

pub async fn once(args: OnceArgs, frame: &Frame) -> Result<Exit, Diagnostic> {
    // The library records the same outcome for work that returns nothing.
    let done = Ending::Settle("null");
    let claim = NewClaim { value: myself(), ..NewClaim::default() };
    run_under(frame, path("once", &args.key), claim, FOREVER, args.under, &done).await
}

pub async fn group(verb: GroupVerb, frame: &Frame) -> Result<Exit, Diagnostic> {
    match verb {
        GroupVerb::Join { name, value, under } => {
            let claim = NewClaim { value, ..NewClaim::default() };
            run_under(frame, path("groups", &name), claim, FOREVER, under, &Ending::Release).await
        }
        GroupVerb::Ls { name } => {
            show_holders(frame, pages::holders(&frame.cluster()?, &path("groups", &name)).await?);
            Ok(Exit::OK)
        }
    }
}

pub async fn right(verb: RightVerb, frame: &Frame) -> Result<Exit, Diagnostic> {
    match verb {
        RightVerb::Ls { kind, after, limit } => list(frame, kind, after, limit).await,
        RightVerb::Show { kind, name } => {
            let right = pages::holders(&frame.cluster()?, &path(api::types::word_of(kind), &name)).await?;
            if right.revision == 0 {
                let why = format!("no client holds or waits for the {kind} `{}`", name.escape_debug());
                return Err(Diagnostic::new(Code::NotFound, why).hint("`tenure right ls` lists the rights in use"));
            }
            show_holders(frame, right);
            Ok(Exit::OK)
        }
    }
}

async fn list(frame: &Frame, kind: Option<RightKind>, after: Option<RightId>, limit: u32) -> Result<Exit, Diagnostic> {
    let path = kind.map_or("/v1/rights?".to_owned(), |kind| format!("/v1/rights?kind={kind}"));
    let after = after.map(|right| right.to_string());
    let columns = &["KIND", "NAME", "HOLDERS", "SESSION", "FENCE", "WAITING", "ITEMS", "SETTLED"];
    let mut list = frame.output.list("rights", columns);
    let show = |page: Vec<Document<RightRow>>| list.page(&page, |right| &right.right, |right| row(right));
    pages::each_page(&frame.cluster()?, &path, after, limit, show).await?;
    list.end(json!({}));
    Ok(Exit::OK)
}

fn row(right: &RightRow) -> Vec<String> {
    vec![
        right.kind.to_string(),
        right.name.clone(),
        right.holders.to_string(),
        or_dash(right.session.as_ref()),
        or_dash(right.fence),
        right.waiting.to_string(),
        right.items.to_string(),
        right.settled.to_string(),
    ]
}

/// Prints the holders of a right.
fn show_holders(frame: &Frame, right: Right<Document<Holder>>) {
    match frame.output.format() {
        Format::Json => frame.output.json(right),
        Format::Jsonl => right.holders.into_iter().for_each(|holder| frame.output.json(holder)),
        Format::Name => right.holders.iter().for_each(|holder| frame.output.line(&holder.session)),
        Format::Table | Format::Wide => {
            let row = |holder: &Document<Holder>| {
                let value = cell(holder.value.as_deref(), holder.value_encoding.as_ref());
                vec![holder.session.clone(), holder.fence.to_string(), value]
            };
            let rows: Vec<Vec<String>> = right.holders.iter().map(row).collect();
            frame.output.table(&["SESSION", "FENCE", "VALUE"], &rows);
            if right.waiting > 0 {
                frame.output.note(format!("waiting clients: {}", right.waiting));
            }
        }
    }
}

pub async fn queue(verb: QueueVerb, frame: &Frame) -> Result<Exit, Diagnostic> {
    match verb {
        QueueVerb::Push { name, value, file, priority } => {
            let item =
                Source::of(value.as_deref(), file.as_deref(), Short::None).map_or(Ok(Vec::new()), Source::read)?;
            let request = Request::post(format!("{}/items", path("queues", &name))).json(&new_item(&item, priority));
            let pushed: Document<Changed> = frame.cluster()?.send(request).await?.json()?;
            match frame.output.format() {
                Format::Json | Format::Jsonl => frame.output.json(pushed),
                Format::Name => frame.output.line(pushed.revision.to_string()),
                Format::Table | Format::Wide => frame.output.revision(pushed.revision),
            }
            Ok(Exit::OK)
        }
        QueueVerb::Pop { name, under } => {
            run_under(frame, path("queues", &name), NewClaim::default(), FOREVER, under, &Ending::Settle("")).await
        }
    }
}

/// Returns the request for a new item. Text has no encoding there, because nodes of the first release refuse
/// that field.
fn new_item(item: &[u8], priority: i32) -> NewItem {
    let (value, encoding) = shown(item);
    let value_encoding = encoding.filter(|encoding| *encoding != Encoding::Utf8);
    NewItem { value: value.unwrap_or_default(), value_encoding, priority }
}

pub async fn counter(verb: CounterVerb, frame: &Frame) -> Result<Exit, Diagnostic> {
    let request = match verb {
        CounterVerb::Add { name, by, once } => {
            let addition = Addition { by, once };
            let request = Request::post(path("counters", &name)).json(&addition);
            if addition.once.is_some() { request.repeatable() } else { request }
        }
        CounterVerb::Get { name } => Request::get(path("counters", &name)),
        CounterVerb::Rm { name } => {
            let request = Request::new(Method::DELETE, path("counters", &name));
            let removed: Document<Changed> = frame.cluster()?.send(request).await?.json()?;
            if frame.output.is_json() {
                frame.output.json(removed);
            }
            return Ok(Exit::OK);
        }
    };
    let counter: Document<Counter> = frame.cluster()?.send(request).await?.json()?;
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.json(counter),
        Format::Name | Format::Table | Format::Wide => frame.output.line(counter.value.to_string()),
    }
    Ok(Exit::OK)
}

pub async fn barrier(args: BarrierArgs, frame: &Frame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let session = HeldSession::open(&cluster, None, "barrier").await?;
    let claim = NewClaim { parties: Some(args.parties), value: myself(), ..NewClaim::default() };
    let patience = frame.timeout.unwrap_or(FOREVER);
    let passed =
        granted(&cluster, &session, &path("barriers", &args.name), claim, Instant::now() + patience.min(FOREVER)).await;
    session.close().await;
    let passed = passed.map_err(|error| match (error.code, frame.timeout) {
        (Code::Held, Some(timeout)) => {
            let why = format!("the barrier `{}` has not opened within {timeout:?}", args.name.escape_debug());
            Diagnostic::new(Code::Timeout, why)
                .hint("this client no longer waits; run the command again, with a longer --timeout")
        }
        _ => error,
    })?;
    match frame.output.format() {
        Format::Json | Format::Jsonl => frame.output.json(passed),
        _ => frame.output.line(if passed.leads == Some(true) { "leads" } else { "passed" }),
    }
    Ok(Exit::OK)
}

/// The end of a right after its command has succeeded.
enum Ending {
    /// Release the right to the next in line.
    Release,
    /// Settle the right with this outcome: the work is done for good.
    Settle(&'static str),
}

async fn run_under(
    frame: &Frame,
    path: String,
    claim: NewClaim,
    wait: Duration,
    under: Under,
    ending: &Ending,
) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let (mut session, grace) = under.open(&cluster, &path).await?;
    let end = Instant::now() + wait.min(FOREVER);
    let mut granted = self::granted(&cluster, &session, &path, claim.clone(), end).await;
    // An unanswered claim may be in the line. It ends with its session, so after the session is closed it is safe to
    // claim again or to give up.
    while let Some(error) = granted.as_ref().err().filter(|error| error.maybe_applied).cloned() {
        session.close().await;
        if Instant::now() >= end + cluster.patience() {
            return Err(error.maybe_applied(false));
        }
        session = under.open(&cluster, &path).await?.0;
        granted = self::granted(&cluster, &session, &path, claim.clone(), end).await;
    }
    let result = match granted {
        Ok(grant) if grant.state == ClaimState::Settled => {
            frame.output.note("already done: the command was not run");
            Ok(Exit::OK)
        }
        Ok(grant) => {
            let command = (under.command.as_slice(), grace);
            run_granted(frame, &cluster, &mut session, &path, &grant, command, ending).await
        }
        Err(error) if error.code == Code::Settled => {
            frame.output.note("already done: the command was not run");
            Ok(Exit::OK)
        }
        Err(error) => Err(error),
    };
    session.close().await;
    result
}

async fn run_granted(
    frame: &Frame,
    cluster: &Cluster,
    session: &mut HeldSession,
    path: &str,
    grant: &Claim,
    (command, grace): (&[OsString], Duration),
    ending: &Ending,
) -> Result<Exit, Diagnostic> {
    let item = Item::of(grant)?;
    if let Some(why) = item.as_ref().and_then(Item::without_file) {
        frame.output.note(format!("{why}; the command finds it in TENURE_ITEM only"));
    }
    let fence = grant.fence.map(|fence| fence.to_string().into());
    let mut environment: Vec<Variable> = vec![("TENURE_FENCE", fence), ("TENURE_SESSION", Some(session.id().into()))];
    environment.extend(item.iter().flat_map(Item::environment));
    let place = format!("{path}/claims/{}", grant.claim);
    let exit = supervise(session, Some(&place), command, &environment, grace).await?;
    if exit == Exit::OK
        && let Ending::Settle(outcome) = ending
    {
        settle(cluster, session, &place, outcome).await?;
    }
    Ok(exit)
}

/// Records that the work of a right is done. If an answer is lost, it tries again as long as the right lives.
async fn settle(
    cluster: &Cluster,
    session: &HeldSession,
    place: &str,
    outcome: &'static str,
) -> Result<(), Diagnostic> {
    // Each try is a request of its own, so that it is known whether one of them got no answer.
    let cluster = cluster.clone().timeout(SETTLE);
    let request = Request::post(format!("{place}/settle?session={}", session.id())).bytes(outcome);
    let mut is_open = false;
    loop {
        let settled = tokio::select! {
            settled = cluster.send(request.clone()) => settled,
            () = session.lost() => return Err(unrecorded()),
        };
        match settled {
            Ok(_) => return Ok(()),
            // The claim has ended. If its session lives, an earlier try without an answer has settled the claim,
            // unless another client released it in the session's name.
            Err(error) if error.code == Code::Fenced => match session.lives().await {
                Ok(true) if is_open => return Ok(()),
                Ok(_) => return Err(unrecorded()),
                Err(_) => {}
            },
            Err(error) if error.code.is_retryable() => is_open |= error.maybe_applied,
            Err(error) => return Err(error),
        }
        tokio::time::sleep(PAUSE).await;
    }
}

fn unrecorded() -> Diagnostic {
    let why = "the command succeeded, but its right ended before the cluster confirmed the result";
    Diagnostic::new(Code::Lost, why).hint("another client may do the same work again")
}

/// Claims a right, and waits in line until `end`. If there is no time to wait, the claim does not join the line.
async fn granted(
    cluster: &Cluster,
    session: &HeldSession,
    path: &str,
    claim: NewClaim,
    end: Instant,
) -> Result<Document<Claim>, Diagnostic> {
    let claim = NewClaim { session: session.id().to_owned(), stay: Instant::now() < end, ..claim };
    let mut claim: Document<Claim> = cluster.send(Request::post(path).json(&claim)).await?.json()?;
    let place = format!("{path}/claims/{}", claim.claim);
    let mut unanswered = None;
    while claim.state == ClaimState::Waiting {
        let left = end.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return Err(unanswered.unwrap_or_else(|| Diagnostic::new(Code::Held, "another client holds the right")));
        }
        let turn = left.min(TURN);
        let request = Request::get(format!("{place}?wait={}ms", turn.as_millis())).waits(turn);
        let cluster = cluster.waiting(turn);
        let reply = tokio::select! {
            reply = cluster.send(request) => reply,
            () = session.lost() => return Err(out_of_line(session, unanswered)),
        };
        match reply {
            Ok(reply) => (claim, unanswered) = (reply.json()?, None),
            // The claim keeps its place in line as long as its session lives.
            Err(error) if error.code.is_retryable() => {
                unanswered = Some(error);
                tokio::time::sleep(PAUSE).await;
            }
            Err(error) => return Err(error),
        }
    }
    if claim.state == ClaimState::Gone {
        return Err(Diagnostic::new(Code::Lost, "the claim ended before the right was granted"));
    }
    Ok(claim)
}

/// Returns the error for a session that ended while its claim waited in line. The claim held nothing yet, so if the
/// cluster did not answer, that is the error to report.
fn out_of_line(session: &HeldSession, unanswered: Option<Diagnostic>) -> Diagnostic {
    if session.is_ended() {
        return Diagnostic::new(Code::Lost, "the session ended before the right was granted");
    }
    unanswered.unwrap_or_else(|| {
        let why = "no quorum: the session was not renewed in time, so its waiting claim is lost";
        Diagnostic::new(Code::NoQuorum, why).hint("try again later; `tenure status` shows what the cluster waits for")
    })
}

fn path(kind: &str, name: &str) -> String {
    format!("/v1/{kind}/{}", escape(name))
}

/// Returns the value that is shown beside a claim: the host name and the id of this process.
fn myself() -> String {
    let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    format!("{}:{}", host.trim(), std::process::id())
}

/// A wait without a practical limit.
const FOREVER: Duration = Duration::from_secs(1000 * 24 * 3600);

/// Pause before an unanswered request is sent again.
const PAUSE: Duration = Duration::from_millis(100);

/// Time limit for the answer to one try to settle.
const SETTLE: Duration = Duration::from_secs(3);

/// Time that one request for the state of a claim waits at the node.
const TURN: Duration = Duration::from_secs(20);

/// Default time that a command has to end. It is less if the session is short.
const GRACE: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Calls `grace_within` with milliseconds.
    fn grace(asked: Option<u64>, ttl: u64) -> Result<u128, Code> {
        let granted = grace_within(asked.map(Duration::from_millis), Duration::from_millis(ttl));
        granted.map(|grace| grace.as_millis()).map_err(|error| error.code)
    }

    #[test]
    fn only_items_that_are_not_text_name_their_encoding() {
        let sent = |item: &[u8]| serde_json::to_value(new_item(item, 1)).unwrap();
        assert_eq!(sent(b"a"), serde_json::json!({ "value": "a", "priority": 1 }));
        assert_eq!(sent(b"\xff"), serde_json::json!({ "value": "/w==", "value_encoding": "base64", "priority": 1 }));
    }

    #[test]
    fn a_command_has_as_long_to_end_as_its_session_allows() {
        assert_eq!(grace(None, 60_000), Ok(1_000));
        assert_eq!(grace(None, 3_000), Ok(500));
        assert_eq!(grace(None, 400), Ok(33), "it is told to end with a third of the time left at the earliest");
        assert_eq!(grace(None, 200), Err(Code::Usage));
        assert_eq!(grace(Some(0), 200), Err(Code::Usage));
        assert_eq!(grace(Some(1_900), 6_000), Ok(1_900));
        assert_eq!(grace(Some(1_901), 6_000), Err(Code::Usage));
        let ages = grace_within(Some(Duration::from_secs(10_000_000_000_000_000_000)), Duration::from_secs(6));
        assert_eq!(ages.map_err(|error| error.code), Err(Code::Usage));
    }
}
