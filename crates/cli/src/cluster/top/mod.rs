//! `tenure top`: a view of the cluster that stays up to date.
//!
//! On a terminal, `follow` reads the cluster repeatedly, and sends updates to `live`, which draws them and handles the
//! keyboard. So the keys work even while no node responds. Without a terminal, the view is printed once.
//!
//! Each read gives `NodeDocuments`, the nodes' JSON responses. They are parsed into a `ClusterSnapshot`, which is
//! unrelated to the snapshots of the log. The `TopView` turns that into lines, and holds the user's selection.

mod snapshot;
mod view;

use std::io;
use std::pin::pin;
use std::time::Duration;

use snapshot::{ClusterSnapshot, NodeDocuments, epoch_age};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_api::tasks::task;
use tenure_protocol::TaskId;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use view::TopView;

use crate::cluster::fleet;
use crate::shell::exit::Exit;
use crate::shell::frame::CommandFrame;
use crate::shell::live_screen;
use crate::shell::live_screen::{KeyPress, LiveScreen};
use crate::shell::output::{Format, Output};
use crate::shell::signals::{arrival, interrupted};
use crate::tasks::explain;

/// An update for the view.
#[derive(Debug)]
enum ViewUpdate {
    Snapshot(Box<ClusterSnapshot>),
    /// The time since an epoch began.
    Age {
        epoch: u64,
        age: Duration,
    },
    /// No node responds, for this reason.
    Unreachable(Diagnostic),
    /// The explanation of a task, or the reason why there is none.
    Explained(Vec<String>),
}

pub(crate) async fn run(frame: &CommandFrame) -> Result<Exit, Diagnostic> {
    let (output, cluster) = (&frame.output, frame.cluster()?);
    let answers = NodeDocuments::read(&cluster).await?;
    match output.format() {
        Format::Json | Format::Jsonl => output.json(answers.document()),
        Format::Table | Format::Wide if live_screen::is_possible() => {
            return live(ClusterSnapshot::new(answers)?, cluster, output).await;
        }
        format => {
            let first = ClusterSnapshot::new(answers)?;
            if format == Format::Name {
                first.running.iter().for_each(|task| output.line(&task.id));
            } else {
                let epoch = first.status.epoch;
                let mut view = TopView::new(first);
                view.set_age(epoch, epoch_age(&cluster, epoch).await);
                view.lines(None, output).iter().for_each(|line| output.line(line));
            }
        }
    }
    Ok(Exit::OK)
}

/// Shows the view until the user ends it.
async fn live(first: ClusterSnapshot, cluster: Cluster, output: &Output) -> Result<Exit, Diagnostic> {
    let terminal_error =
        |error: io::Error| Diagnostic::new(Code::Internal, format!("cannot use the terminal: {error}"));
    let mut interrupted = pin!(interrupted());
    let mut resized = signal(SignalKind::window_change()).ok();
    let (sender, mut incoming) = mpsc::channel(16);
    let mut following = pin!(follow(cluster.clone().also(first.addresses()), sender.clone()));
    let mut view = TopView::new(first);
    let screen = LiveScreen::open().map_err(terminal_error)?;
    let mut keys = live_screen::keys();
    loop {
        screen.draw(&view.lines(Some(live_screen::rows()), output)).map_err(terminal_error)?;
        let key = tokio::select! {
            exit = &mut interrupted => return Ok(exit),
            never = &mut following => match never {},
            Some(update) = incoming.recv() => {
                view.take(update);
                continue;
            }
            () = arrival(&mut resized) => continue,
            key = keys.recv() => key,
        };
        match key {
            None | Some(KeyPress::Char('q')) => return Ok(Exit::OK),
            // Enter asks the cluster to explain the state of the selected task.
            Some(KeyPress::Enter) if !view.is_explaining() => {
                if let Some(task) = view.selected().and_then(|task| parse::task(task).ok()) {
                    let nodes = cluster.clone().also(view.snapshot().addresses());
                    tokio::spawn(explain_task(task, nodes, output.clone(), sender.clone()));
                }
            }
            Some(key) => view.press(key),
        }
    }
}

/// Reads the cluster again and again.
async fn follow(mut cluster: Cluster, updates: mpsc::Sender<ViewUpdate>) -> ! {
    let (mut known_epoch, mut pause) = (None, PAUSE);
    loop {
        let next = match NodeDocuments::read(&cluster).await.and_then(ClusterSnapshot::new) {
            Ok(snapshot) => {
                // Remember further addresses, because the cluster may outlive the nodes that the user has named.
                if cluster.nodes().len() < NODES_MAX {
                    cluster = cluster.also(snapshot.addresses());
                }
                // A large cluster is read less often.
                pause = fleet::pause(PAUSE, snapshot.members.len());
                ViewUpdate::Snapshot(Box::new(snapshot))
            }
            Err(error) => ViewUpdate::Unreachable(error),
        };
        let epoch = if let ViewUpdate::Snapshot(snapshot) = &next { Some(snapshot.status.epoch) } else { None };
        // Sending cannot fail, because `live` holds the receiver for as long as it polls this future.
        let _ = updates.send(next).await;
        // The age of an epoch needs a separate request, so it is fetched only once for each epoch.
        if let Some(epoch) = epoch.filter(|_| epoch != known_epoch) {
            known_epoch = Some(epoch);
            if let Some(age) = epoch_age(&cluster, epoch).await {
                let _ = updates.send(ViewUpdate::Age { epoch, age }).await;
            }
        }
        tokio::time::sleep(pause).await;
    }
}

async fn explain_task(task: TaskId, cluster: Cluster, output: Output, updates: mpsc::Sender<ViewUpdate>) {
    let lines = match cluster.fetch(task::EXPLAIN.at(&task)).await {
        Ok(explained) => explain::lines(&explained.explanation, &output),
        Err(error) => vec![error.message],
    };
    // The view may have ended.
    let _ = updates.send(ViewUpdate::Explained(lines)).await;
}

/// Shortest pause between two reads of the cluster.
const PAUSE: Duration = Duration::from_secs(1);

/// Approximate maximum number of addresses to contact.
const NODES_MAX: usize = 32;
