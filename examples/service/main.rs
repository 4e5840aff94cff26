//! A service that makes thumbnails, in three identical copies. One process is one copy: the application and a node of
//! Tenure.
//!
//! ```text
//! export TENURE_JOIN=127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403
//! TENURE_LISTEN=127.0.0.1:7401 TENURE_DATA=data-1 cargo run --example thumbnails   # and so on for 2 and 3
//! ```
//!
//! | what the service needs | what it uses |
//! |---|---|
//! | each thumbnail is recorded once, whichever copy dies | tasks with a key, and effects |
//! | at most two licences of the codec are in use | a semaphore, asked for by the handler |
//! | one copy removes scratch files | an election |
//! | all copies learn of a new size immediately | a watched key |
//! | everybody sees which copies run | a key that ends with its session |
//! | metrics of its own | an actor of its own, and `metrics` |

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusBuilder;
use ractor::{Actor, ActorProcessingErr, ActorRef, RpcReplyPort};
use tenure::kv::WatchEvent;
use tenure::prelude::*;
use tokio::signal::unix::{SignalKind, signal};

/// Counts the thumbnails of this copy.
struct Stats;

enum StatsMessage {
    Made,
    HowMany(RpcReplyPort<u64>),
}

// Tenure switches on ractor's feature `cluster`: every type of message needs this line.
impl ractor::Message for StatsMessage {}

impl Actor for Stats {
    type Msg = StatsMessage;
    type State = u64;
    type Arguments = ();

    async fn pre_start(&self, _: ActorRef<StatsMessage>, (): ()) -> Result<u64, ActorProcessingErr> {
        Ok(0)
    }

    async fn handle(
        &self,
        _: ActorRef<StatsMessage>,
        message: StatsMessage,
        made: &mut u64,
    ) -> Result<(), ActorProcessingErr> {
        match message {
            StatsMessage::Made => *made += 1,
            StatsMessage::HowMany(reply) => reply.send(*made)?,
        }
        Ok(())
    }
}

/// The task: its input is the number of a picture.
struct Thumbnail {
    size: Arc<AtomicU32>,
    stats: ActorRef<StatsMessage>,
}

impl TaskHandler for Thumbnail {
    const NAME: &'static str = "thumbnail";
    type Input = u32;
    type Output = String;

    async fn run(&self, cx: &TaskCx, picture: u32) -> Result<String, TaskError> {
        let client = cx.client();
        client.kv().put(format!("scratch/{picture}"), "half of it").await?;
        let licence = client.semaphore("codec", 2).acquire(1).await?;
        let size = self.size.load(Ordering::Relaxed);
        let made = licence.run(async { format!("{picture} at {size} px") }).await?;
        licence.release().await?;
        // Written with the result, or not at all: another attempt of this task cannot count it twice.
        cx.effects().put(format!("thumbnails/{picture}"), made.clone())?.add("thumbnails", 1)?;
        metrics::counter!("thumbnails_made_total").increment(1);
        self.stats.cast(StatsMessage::Made)?;
        Ok(made)
    }
}

/// Removes what handlers left in `scratch/`, as long as this copy leads.
async fn clean_up(client: &Client, session: &Session, name: &str) -> Result<(), Error> {
    loop {
        let leadership = client.election("cleaner").campaign(name.to_owned()).session(session).await?;
        let kv = client.kv();
        let clean = async {
            loop {
                for (picture, _) in kv.list("scratch/").await?.entries {
                    let thumbnail = picture.replace("scratch/", "thumbnails/");
                    if kv.get(thumbnail).await?.is_some() {
                        kv.delete(picture).await?;
                    }
                }
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        match leadership.run(clean).await {
            Ok(done) => return done,
            Err(lost) => eprintln!("{name} leads no more: {lost}"),
        }
    }
}

/// Watches the configured size of thumbnails, and shows it beside the name of this copy.
async fn follow(client: &Client, session: &Session, name: &str, size: &AtomicU32) -> Result<(), Error> {
    let here = format!("copies/{name}");
    client.kv().put(here.as_str(), "").ephemeral(session).await?;
    let mut watch = client.kv().watch("config/size").with_snapshot().await?;
    while let Some(event) = watch.next().await.transpose()? {
        let values = match event {
            WatchEvent::Snapshot(page) => page.entries.into_iter().map(|(_, value)| value).collect(),
            WatchEvent::Put { value, .. } => vec![value],
            _ => Vec::new(),
        };
        for value in values {
            if let Ok(pixels) = String::from_utf8_lossy(&value.value).parse() {
                size.store(pixels, Ordering::Relaxed);
                client.kv().put(here.as_str(), value.value).ephemeral(session).await?;
            }
        }
    }
    Ok(())
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    tracing_subscriber::fmt()
        .with_env_filter("info,ractor=warn,ractor_cluster=error,tenure_membership=error")
        .with_writer(std::io::stderr)
        .init();
    let recorder = PrometheusBuilder::new().install_recorder()?;

    let size = Arc::new(AtomicU32::new(64));
    let (stats, _) = Actor::spawn(None, Stats, ()).await?;
    let node = Node::builder("thumbnails")
        .configure_from_env()
        .slots(4)
        .register(Thumbnail { size: size.clone(), stats: stats.clone() })
        .start()
        .await?;
    node.ready().await;

    let (client, name) = (node.client(), node.name().to_owned());
    // If this process dies, a node on the same machine notices that and ends its session. Without such a node, the
    // session expires after this many seconds.
    let seconds = std::env::var("SESSION_SECONDS").map_or(Ok(10), |seconds| seconds.parse())?;
    let session = client.session(Duration::from_secs(seconds)).label(&name).await?;
    let mut stop = signal(SignalKind::terminate())?;
    tokio::select! {
        failed = clean_up(&client, &session, &name) => failed?,
        failed = follow(&client, &session, &name, &size) => failed?,
        _ = stop.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    session.close().await?;
    node.shutdown(Duration::from_secs(5)).await;

    let figures = recorder.render();
    let has = |name| figures.lines().any(|line: &str| line.starts_with(name));
    println!("made {}", ractor::call!(stats, StatsMessage::HowMany)?);
    println!("figures of the service: {}, of Tenure: {}", has("thumbnails_made_total"), has("tenure_epoch"));
    Ok(())
}
