//! `tenure demo`: a real job on a real cluster whose master is killed and paused on purpose.
//!
//! Three nodes of this binary draw the frames of a zoom into the Mandelbrot set. At 40 % of the frames, the master is
//! killed with `kill -9`. At 75 %, the next master is frozen for seven seconds, so that it wakes up in its old epoch.
//! At the end, every frame is compared with the checksums in the source.
//!
//! `tenure demo lock-is-not-enough` shows something else on the same cluster: one task, two workers, and the ways to
//! prevent that the effect of the task happens twice.
//!
//! `run` handles Ctrl-C and the timeout. `demo` starts the nodes as child processes (`Processes`), and chooses the
//! story. For the Mandelbrot story, `render_job` calls `play` and prints the result. Throughout, `is_shown` is true if
//! the story is narrated in text, which is the case unless the output is JSON. `ready` is the time that the cluster
//! took to start.
//!
//! # Invariants
//!
//! * The exit code is 0 only if every check passed.
//! * No process is left behind, however the demo ends. The temporary directory is removed, too, except with `--keep`,
//!   after an error, and after `kill -9`.

mod checks;
mod faults;
mod job;
mod lock;
mod node_poller;
mod screen;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checks::DemoCheck;
use faults::{DemoFault, Failover, FaultInjector, Late};
use job::{JobProgress, RenderJob};
use node_poller::NodePoller;
use screen::Screen;
use serde_json::{Value, json};
use tenure_api::client::Cluster;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::types::millis;
use tenure_cli::shell::context::Context;
use tenure_cli::shell::exit::Exit;
use tenure_cli::shell::frame::CommandFrame as CliFrame;
use tenure_cli::shell::output::{Output, Paint};
use tenure_cli::shell::signals::Interrupts;
use tenure_harness::{Processes, Settings};
use tenure_protocol::sorting::CollectTree as _;
use tenure_render::{FRAMES, picture};
use tokio::sync::{mpsc, watch as tokio_watch};

use crate::process_table::table;

/// A story that the demo can show.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Show {
    /// Render a Mandelbrot zoom while the master is killed and its successor is frozen
    Render,
    /// Show why a lock alone does not prevent a task from taking effect twice, and what does prevent it
    LockIsNotEnough,
}

/// Flags of `demo`.
#[derive(Debug, clap::Args)]
pub struct Args {
    /// Demo to run
    #[arg(value_enum, default_value = "render", value_name = "STORY")]
    show: Show,
    /// Faults to inject during the `render` demo
    #[arg(long, value_enum, value_delimiter = ',', default_value = "kill,pause", value_name = "FAULT[,FAULT]")]
    faults: Vec<DemoFault>,
    /// After the demo, keep the cluster running until Ctrl-C, and keep its directory
    #[arg(long)]
    keep: bool,
    /// Print plain lines without a progress bar, for log files
    #[arg(long)]
    no_ui: bool,
    /// Directory in which the rendered picture is saved
    #[arg(long, default_value = "tenure-demo", value_name = "DIR")]
    out: PathBuf,
}

/// The result of the demo.
#[derive(Debug)]
struct DemoResult {
    checks: Vec<DemoCheck>,
    failovers: Vec<Failover>,
    ready: Duration,
    elapsed: Duration,
    picture: PathBuf,
}

/// Runs the command.
///
/// # Errors
///
/// If the cluster does not start, or breaks so that the job cannot continue.
pub(crate) async fn run(args: Args, frame: &CliFrame) -> Result<Exit, Diagnostic> {
    // A signal drops the work that is in progress, and the processes with it.
    let mut interrupts = Interrupts::listen();
    let mut expiry = std::pin::pin!(expiry(frame.timeout));
    let ended = tokio::select! {
        result = demo(&args, frame) => result,
        exit = interrupts.next() => Ok((exit, None)),
        () = &mut expiry => Err(Diagnostic::new(Code::Timeout, "stopped by --timeout before the demo had finished")),
    };
    if let Ok((_, Some(kept))) = &ended {
        frame.output.note(format!("the cluster stays up until Ctrl-C; logs and data in {}", kept.folder().display()));
        tokio::select! {
            _ = interrupts.next() => {}
            () = expiry => {}
        }
    }
    // Removes the context file through which other terminals find this cluster.
    Context::remove_own();
    ended.map(|(exit, _)| exit)
}

async fn expiry(timeout: Option<Duration>) {
    match timeout {
        Some(timeout) => tokio::time::sleep(timeout).await,
        None => std::future::pending().await,
    }
}

/// Plays the demo. Returns its verdict, and with `--keep` the running cluster.
async fn demo(args: &Args, frame: &CliFrame) -> Result<(Exit, Option<Processes>), Diagnostic> {
    let output = &frame.output;
    let is_shown = !output.is_json();
    let begin = Instant::now();
    let mut processes =
        Processes::start(Settings { allow_exec: true, ..Settings::new("demo", NODES)? }, TIMEOUT).await?;
    if args.keep {
        processes.keep_folder();
    }
    let ready = begin.elapsed();
    // If this fails, the demo continues, but other terminals do not find its cluster.
    let _ = Context::new("demo", processes.https()).save();
    if is_shown {
        introduce(&mut processes, ready, output).await;
    }
    let result = match args.show {
        Show::Render => render_job(args, &mut processes, output, is_shown, ready).await,
        Show::LockIsNotEnough => lock::play(&mut processes, output, is_shown, ready).await,
    };
    if result.is_err() && !args.keep {
        // The logs of the nodes show the reason. Without this, they would be removed with the directory.
        processes.keep_folder();
        output.note(format!("the nodes' logs are kept in {}", processes.folder().display()));
    }
    let passed = result?;
    if is_shown && passed && !args.keep {
        output.line("");
        output.line("Next:  tenure dev          start a cluster that runs until Ctrl-C");
        output.line("       tenure map --help   run your own commands on it");
    }
    Ok((if passed { Exit::OK } else { Exit::FAILED }, args.keep.then_some(processes)))
}

async fn introduce(processes: &mut Processes, ready: Duration, output: &Output) {
    let count = processes.len();
    output.line(format!("open http://{}/ui in a browser to watch", processes.http(0)));
    output.line(format!("tenure demo · {count} nodes on this machine · data in {}", processes.folder().display()));
    let (head, rows) = table(processes, output).await;
    output.table(&head, &rows);
    output.line(format!(
        "ready in {:.1} s      (in another terminal: tenure status · tenure node ls · tenure task ls)",
        ready.as_secs_f64()
    ));
}

/// Runs the job and prints its result. Returns true if all checks passed.
async fn render_job(
    args: &Args,
    processes: &mut Processes,
    output: &Output,
    is_shown: bool,
    ready: Duration,
) -> Result<bool, Diagnostic> {
    if is_shown {
        output.line("");
        output.line(format!("Job · render {FRAMES} frames of a Mandelbrot zoom, one task per frame"));
    }
    let screen = Screen::new(output, is_shown);
    let screen = if args.no_ui { screen.without_bar() } else { screen };
    let verdict = play(args, processes, screen, ready).await?;
    verdict.show(processes, output, is_shown);
    Ok(verdict.checks.iter().all(|check| check.pass))
}

/// Runs the job, causes the faults, and makes the checks.
async fn play(
    args: &Args,
    processes: &mut Processes,
    screen: Screen<'_>,
    ready: Duration,
) -> Result<DemoResult, Diagnostic> {
    let faults: BTreeSet<DemoFault> =
        args.faults.iter().copied().filter(|fault| *fault != DemoFault::None).collect_tree();
    // `https` returns the HTTP addresses of all nodes. A `patient` client keeps trying while they refuse.
    let cluster = Cluster::new(processes.https()).timeout(job::TIMEOUT).patient();
    // The poller records which nodes report that they lead, for each epoch.
    let poller = NodePoller::new((0..processes.len()).map(|index| processes.http(index)).collect());

    // Three futures run concurrently. `inject` submits the tasks and causes the faults, `collect` waits for the results
    // and publishes the progress, and `show` draws that progress.
    let (progress_sender, progress_receiver) = tokio_watch::channel(JobProgress::default());
    // This channel carries the frame number and the task id of each submitted task to `collect`.
    let (task_sender, task_receiver) = mpsc::channel(FRAMES as usize);
    let mut progress = progress_receiver.clone();
    let show = async {
        while progress.changed().await.is_ok() {
            let ended = progress.borrow_and_update().ended;
            screen.progress(ended);
        }
        Ok(())
    };
    // The injector finds the master through `watch`, and follows the progress through `open` to time its faults.
    let injector = FaultInjector { processes: &mut *processes, watch: &poller, open: progress_receiver };
    let inject = submit_and_inject(injector, &faults, RenderJob::new(cluster.clone()), task_sender, &screen);
    let collect = job::collect(cluster.clone(), task_receiver, progress_sender);
    let (results, (failovers, late), ()) = tokio::try_join!(collect, inject, show)?;
    screen.finish(u32::try_from(results.values().filter(|result| result.drawn.is_ok()).count()).unwrap_or(0));
    let elapsed = screen.elapsed();

    // Check the outcome, and save the frames as one picture.
    let mut checks = vec![checks::frames(&results), checks::results(&cluster, &results).await?];
    checks.extend(checks::late(&faults, late.as_ref()));
    checks.push(checks::states(processes).await);
    checks.push(checks::masters(&poller.leaders()));
    let frames: Vec<_> =
        (0..FRAMES).map(|number| results.get(&number).and_then(|result| result.drawn.clone().ok())).collect();
    let picture = save_picture(&args.out, &frames)?;
    Ok(DemoResult { checks, failovers, ready, elapsed, picture })
}

/// Submits the tasks, passes their ids to `tasks`, and causes the faults. Returns the failovers, and the late result
/// that the cluster has refused after the pause.
async fn submit_and_inject(
    mut injector: FaultInjector<'_>,
    faults: &BTreeSet<DemoFault>,
    mut job: RenderJob,
    tasks: mpsc::Sender<(u32, String)>,
    screen: &Screen<'_>,
) -> Result<(Vec<Failover>, Option<Late>), Diagnostic> {
    let (mut failovers, mut late) = (Vec::new(), None);
    // The last quarter of the frames is submitted only when the killed node is back. On a fast machine, no frame would
    // otherwise be left for the pause.
    send_all(job.submit(FRAMES * 3 / 4).await?, &tasks).await;
    if faults.contains(&DemoFault::Kill) {
        // `until` waits until this many frames are done.
        injector.until(FRAMES * 2 / 5).await?;
        failovers.push(injector.kill(screen).await?);
    }
    // `submit` takes at most this many further frames, so this submits the rest.
    send_all(job.submit(FRAMES).await?, &tasks).await;
    drop(tasks);
    if faults.contains(&DemoFault::Pause) {
        injector.until(FRAMES * 3 / 4).await?;
        let (failover, refused) = injector.pause(screen).await?;
        failovers.push(failover);
        late = Some(refused);
    }
    Ok((failovers, late))
}

async fn send_all(submitted: Vec<(u32, String)>, tasks: &mpsc::Sender<(u32, String)>) {
    for task in submitted {
        // The receiver is closed only if the wait for results has failed, which is reported there.
        let _ = tasks.send(task).await;
    }
}

fn save_picture(folder: &Path, frames: &[Option<tenure_render::RenderedFrame>]) -> Result<PathBuf, Diagnostic> {
    let path = folder.join("contact-sheet.png");
    std::fs::create_dir_all(folder).and_then(|()| std::fs::write(&path, picture::contact_sheet(frames))).map_err(
        |error| {
            Diagnostic::new(Code::Config, format!("cannot write {}: {error}", path.display()))
                .hint("choose another directory with --out")
        },
    )?;
    Ok(path)
}

impl DemoResult {
    fn show(&self, processes: &Processes, output: &Output, is_shown: bool) {
        if output.is_json() {
            output.json(self.to_json(processes));
            return;
        }
        if is_shown {
            output.line("");
            output.line("Checks");
        }
        for check in &self.checks {
            let (paint, symbol) = if check.pass { (Paint::Good, "✓") } else { (Paint::Bad, "✕") };
            output.line(format!("  {} {}", output.paint(paint, output.symbol(symbol)), check.text));
        }
        output.line(format!("Picture  {}", self.picture.display()));
    }

    fn to_json(&self, processes: &Processes) -> Value {
        let label = |index: usize| processes.label(index).to_owned();
        let checks: Vec<Value> = self
            .checks
            .iter()
            .map(|check| json!({ "name": check.name, "pass": check.pass, "text": check.text }))
            .collect();
        let failovers: Vec<Value> = self.failovers.iter().map(|failover| failover.to_json(label)).collect();
        json!({
            "pass": self.checks.iter().all(|check| check.pass),
            "frames": FRAMES,
            "ready_ms": millis(self.ready),
            "elapsed_ms": millis(self.elapsed),
            "checks": checks,
            "failovers": failovers,
            "picture": self.picture.display().to_string(),
        })
    }
}

const NODES: usize = 3;

/// Time limit for the start of the cluster, long enough for a busy machine.
const TIMEOUT: Duration = Duration::from_secs(30);
