//! `tenure worker`: runs tasks with Python or another program, lists the external workers, and drains workers.

mod attempt;
mod exec;
mod link;
mod offer;
mod python;
mod running;
mod temporary_files;

use serde_json::json;
use tenure_api::diagnostic::Diagnostic;
use tenure_api::tasks::workers;
use tenure_api::types::{Document, PageQuery, Worker};

use self::exec::ExecArgs;
use self::python::PythonArgs;
use crate::cluster::fleet::{self, FleetFilterArgs};
use crate::cluster::roster::Whom;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::output::Format;
use crate::shell::words::PYTHON_VERB;
use crate::tasks::drain;

/// The verbs under `worker`.
#[derive(Debug, clap::Subcommand)]
pub enum Verb {
    /// Run the tasks of Python modules; `tenure worker jobs.py` is the short form
    ///
    /// The worker uses the active Python environment, which needs the package `tenure`. By default, it runs each task
    /// in a process of its own, and one process for each CPU core.
    ///
    /// `tenure worker MODULE --help` lists the worker's options.
    #[command(name = PYTHON_VERB)]
    Python(PythonArgs),
    /// List the external workers with their task types and their load
    Ls(ListArgs),
    /// Act as an external worker that runs a program for each task of a type
    ///
    /// The program receives the input of the task on stdin, and its stdout becomes the result. An exit code other than
    /// 0 fails the attempt.
    ///
    /// The environment variables TENURE_TASK, TENURE_ATTEMPT and TENURE_FENCE hold the task ID, the attempt and its
    /// fencing token. Anything that the program writes to the file named by TENURE_CHECKPOINT is restored for the next
    /// attempt of the task. The last line of the file named by TENURE_PROGRESS, such as `42% frame 42`, is shown with
    /// the task.
    ///
    /// The program inherits all other environment variables, including TENURE_TOKEN. To hide the token from the
    /// program, pass it with --token-file instead.
    ///
    /// After SIGTERM, the worker waits for its running tasks to finish, and then exits.
    Exec(ExecArgs),
    /// Stop assigning tasks to a node or an external worker, and wait until its running tasks have finished
    ///
    /// A node then transfers its stored task outputs to other nodes. It stays drained after a restart. External workers
    /// that are connected to the node keep receiving tasks, unless they cannot move to another node.
    ///
    /// Without --timeout, this command waits indefinitely.
    Drain(Whom),
    /// Assign tasks to a drained node or external worker again
    Undrain(Whom),
}

/// Flags of `worker ls`.
#[derive(Debug, clap::Args)]
pub struct ListArgs {
    /// List only the workers in one of these states, separated by commas
    #[arg(long, value_delimiter = ',', value_parser = fleet::WORKER_STATES)]
    state: Vec<String>,
    #[command(flatten)]
    filter: FleetFilterArgs,
}

pub(crate) async fn run(verb: Verb, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    match verb {
        Verb::Python(args) => python::run(args, frame),
        Verb::Ls(args) => list(&args, frame).await,
        Verb::Exec(args) => exec::run(args, frame).await,
        Verb::Drain(Whom { node }) => drain::drain(&node, frame).await,
        Verb::Undrain(Whom { node }) => drain::undrain(&node, frame).await,
    }
}

async fn list(args: &ListArgs, frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let cluster = frame.cluster()?;
    let mut pages = cluster.pages(workers::LIST.rows(), PageQuery::default(), u32::MAX);
    // All workers are read before anything is printed, because the output begins with their counts. The cluster limits
    // their number.
    let mut all: Vec<Document<Worker>> = Vec::new();
    while let Some(page) = pages.next().await? {
        all.extend(page.workers);
    }
    let rows: Vec<_> = all.iter().map(fleet::worker).collect();
    let selection = args.filter.select(rows, &args.state, fleet::is_for_person(&frame.output));
    let column_count = COLUMNS.len() - usize::from(all.iter().all(|worker| worker.resources.is_empty()));
    selection.show("worker", &frame.output, |shown| {
        let mut list = frame.output.list("workers", &COLUMNS[..column_count]);
        list.page(shown, |worker| &worker.id, |worker| cells(worker)[..column_count].to_vec());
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

/// The number of task types in a row of the table.
const KINDS_SHOWN: usize = 3;
