//! `tenure worker`: runs tasks with a program, lists the outside workers, and drains workers.

mod attempt;
mod exec;
mod link;
mod offer;
mod running;

use api::diagnostic::Diagnostic;
use api::tasks::workers;
use api::types::{Document, PageQuery, Worker};
use serde_json::json;

use self::exec::ExecArgs;
use crate::cluster::fleet::{self, Filter};
use crate::cluster::roster::Whom;
use crate::shell::exit::Exit;
use crate::shell::frame::Frame;
use crate::shell::output::Format;
use crate::tasks::drain;

/// The verbs under `worker`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// List the workers outside of the nodes, with their kinds and their load
    Ls(ListArgs),
    /// Run a program for every task of a kind
    ///
    /// The program gets the input of the task on stdin, and its stdout becomes the result. TENURE_TASK, TENURE_ATTEMPT
    /// and TENURE_FENCE name the attempt. What the program writes to the file TENURE_CHECKPOINT is there again when
    /// another attempt continues the task. The last line of the file TENURE_PROGRESS, such as `42% frame 42`, is shown
    /// with the task. An exit code other than 0 means that the attempt has failed.
    ///
    /// The program inherits all other variables, also TENURE_TOKEN. To keep the token from it, use --token-file instead.
    ///
    /// SIGTERM ends this command when its running tasks have ended.
    Exec(ExecArgs),
    /// Give a node or an outside worker no new tasks, and wait until those that it runs have ended
    ///
    /// A node then hands its outputs over. It stays drained when it restarts, and so do the outside workers there.
    ///
    /// Without --timeout, this waits as long as that takes.
    Drain(Whom),
    /// Give a drained node or outside worker tasks again
    Undrain(Whom),
}

/// Flags of `worker ls`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// List only the workers in one of these states, separated by commas
    #[arg(long, value_delimiter = ',', value_parser = fleet::WORKER_STATES)]
    state: Vec<String>,
    #[command(flatten)]
    filter: Filter,
}

pub async fn run(verb: Verb, frame: &Frame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Ls(args) => list(&args, frame).await,
        Verb::Exec(args) => exec::run(args, frame).await,
        Verb::Drain(Whom { node }) => drain::drain(&node, frame).await,
        Verb::Undrain(Whom { node }) => drain::undrain(&node, frame).await,
    }
}

async fn list(args: &ListArgs, frame: &Frame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let mut pages = cluster.pages(workers::LIST.rows(), PageQuery::default(), u32::MAX);
    // The counts come first, and need all workers. The cluster limits their number.
    let mut all: Vec<Document<Worker>> = Vec::new();
    while let Some(page) = pages.next().await? {
        all.extend(page.workers);
    }
    let rows: Vec<_> = all.iter().map(fleet::worker).collect();
    let selection = args.filter.select(rows, &args.state, fleet::is_for_person(&frame.output));
    let columns = COLUMNS.len() - usize::from(all.iter().all(|worker| worker.resources.is_empty()));
    selection.show("worker", &frame.output, |shown| {
        let mut list = frame.output.list("workers", &COLUMNS[..columns]);
        list.page(shown, |worker| &worker.id, |worker| cells(worker)[..columns].to_vec());
        list.end(json!({}));
    });
    if all.is_empty() && matches!(frame.output.format(), Format::Table | Format::Wide) {
        frame.output.note("no worker is connected; nodes run tasks, too, and `tenure node ls` lists them");
    }
    Ok(Exit::OK)
}

fn cells(worker: &Worker) -> Vec<String> {
    let Worker { id, name, label, kinds, slots, assigned, .. } = worker;
    let state = fleet::worker_state(worker);
    let mut shown = kinds[..kinds.len().min(KINDS_SHOWN)].join(", ");
    if kinds.len() > KINDS_SHOWN {
        shown.push_str(&format!(" and {} more", kinds.len() - KINDS_SHOWN));
    }
    let resources = fleet::resources(&worker.used, &worker.resources);
    vec![id.clone(), name.clone(), label.clone(), state.to_owned(), format!("{assigned}/{slots}"), shown, resources]
}

/// The columns of the table. The last one is shown only if a worker offers resources.
const COLUMNS: &[&str] = &["ID", "NAME", "NODE", "STATE", "RUNNING", "KINDS", "RESOURCES"];

/// The number of kinds in a row of the table.
const KINDS_SHOWN: usize = 3;
