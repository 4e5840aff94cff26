//! Benchmark of a cluster with a secret while its nodes reject traffic from strangers, which are processes without that
//! secret.
//!
//! The nodes get 50,000 datagrams per second: random ones, repeated ones, and ones with a changed bit. In each round
//! they also get 1,000 connections that never finish a handshake.
//!
//! | figure | meaning |
//! |---|---|
//! | `strangers.write.p50.ratio`, `p99.ratio` | time of a write meanwhile, divided by that without: the median of all rounds |
//! | `strangers.datagrams.per_s` | datagrams that were really sent |
//! | `strangers.epochs` | new epochs in all rounds |
//! | `strangers.rss_growth` | the greatest growth of a node's memory while the connections are open |
//! | `strangers.closed` | time until the nodes have closed all connections of a round |
//! | `strangers.rejoin` | time from the restart of a follower until it is ready, among new such connections |
//!
//! # Invariants
//!
//! * All traffic goes to the nodes that this benchmark has started, on loopback, and ends with it.

use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_cli::shell::output::Output;
use tenure_security::{Keyring, KeyringFiles, Seal};
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpSocket, TcpStream};

use super::figure::{Figure, median, median_and_max};
use super::rig::{CLUSTER, Rig};
use super::usage::Memory;
use super::{SLOTS_FEW, kv, secure};

/// Measures all figures. Each round has a calm part and a disturbed one, each of this `length`.
pub(super) async fn measure(rounds: u32, length: Duration, output: &Output) -> Result<Vec<Figure>, Diagnostic> {
    tenure_sdk::os::open_files::raise();
    let (_folder, secret) = secure::new_secret()?;
    let mut rig = Rig::with(SLOTS_FEW, Some(&secret), None).await?;
    let (nodes, first_epoch) = (rig.own()?.links(), epoch(&rig).await?);
    let (mut ratios, mut rates, mut growth) = ([Vec::new(), Vec::new()], Vec::new(), 0.0_f64);
    let (mut closed, mut rejoined) = (Vec::new(), Vec::new());
    for round in 1..=rounds {
        let calm = kv::writes(&rig, 1, length).await?;
        let before = Memory::of(rig.own()?);
        let silent = connect_silently(&nodes).await.map_err(failed)?;
        growth = growth.max(before.growth_mib(rig.own()?));
        let (closing, flood) = (tokio::spawn(until_closed(silent)), Flood::start(&nodes, secret.clone())?);
        let disturbed = kv::writes(&rig, 1, length).await?;
        rates.push(flood.end().await?);
        closed.push(closing.await.map_err(failed)?);
        for (ratios, part) in ratios.iter_mut().zip(PERCENTILES) {
            ratios.push(latency(&disturbed, part) / latency(&calm, part));
        }
        rejoined.push(rejoin(&mut rig, &nodes).await?);
        output.note(format!("strangers {round}/{rounds}"));
    }
    let ratio = |(ratios, part)| Figure::new(format!("strangers.write.{part}.ratio"), median(ratios), "");
    let mut figures: Vec<Figure> = ratios.into_iter().zip(PERCENTILES).map(ratio).collect();
    figures.push(Figure::new("strangers.datagrams.per_s", median(rates), "1/s"));
    figures.push(Figure::new("strangers.epochs", (epoch(&rig).await? - first_epoch) as f64, ""));
    figures.push(Figure::new("strangers.rss_growth", growth, "MiB"));
    figures.extend(median_and_max("strangers.closed", &closed));
    figures.extend(median_and_max("strangers.rejoin", &rejoined));
    Ok(figures)
}

/// A thread that sends invalid datagrams until this is dropped.
struct Flood {
    is_over: Arc<AtomicBool>,
    rate: tokio::task::JoinHandle<io::Result<f64>>,
}

impl Flood {
    fn start(nodes: &[SocketAddr], secret: PathBuf) -> Result<Self, Diagnostic> {
        // A real datagram of the cluster, as it could have been recorded.
        let keyring = Keyring::open(CLUSTER, KeyringFiles { secret, tls: None }).map_err(failed)?;
        let recorded = Seal::new(keyring, rand::random()).seal(&[0; 100]);
        let (is_over, nodes) = (Arc::new(AtomicBool::new(false)), nodes.to_vec());
        let end = is_over.clone();
        Ok(Self { is_over, rate: tokio::task::spawn_blocking(move || send(&recorded, &nodes, &end)) })
    }

    /// Returns the number of datagrams per second.
    async fn end(mut self) -> Result<f64, Diagnostic> {
        self.is_over.store(true, Ordering::Relaxed);
        (&mut self.rate).await.map_err(failed)?.map_err(failed)
    }
}

impl Drop for Flood {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
    }
}

fn send(recorded: &[u8], nodes: &[SocketAddr], is_over: &AtomicBool) -> io::Result<f64> {
    let (socket, begin, mut sent) = (UdpSocket::bind("127.0.0.1:0")?, Instant::now(), 0);
    while !is_over.load(Ordering::Relaxed) {
        if sent as f64 > begin.elapsed().as_secs_f64() * DATAGRAMS_PER_S {
            std::thread::sleep(Duration::from_micros(500));
            continue;
        }
        let mut datagram = recorded.to_vec();
        // Each node gets in turn a random datagram, the recorded one with a flipped bit, and the recorded one as it is.
        match sent / nodes.len() % 3 {
            0 => rand::fill(&mut datagram[..]),
            1 => datagram[rand::random_range(0..recorded.len())] ^= 1 << rand::random_range(0..8),
            _ => {}
        }
        socket.send_to(&datagram, nodes[sent % nodes.len()])?;
        sent += 1;
    }
    Ok(sent as f64 / begin.elapsed().as_secs_f64())
}

/// Opens connections from many loopback addresses. Each sends nothing, or only the beginning of a long message.
async fn connect_silently(nodes: &[SocketAddr]) -> io::Result<Vec<TcpStream>> {
    // Nothing, the header of a TLS record of 16 KiB, and bytes that read as a huge length.
    let beginnings: [&[u8]; 3] = [&[], &[0x16, 3, 1, 0x40, 0], &[0x7f, 0xff, 0xff, 0xff, 0x7f, 0xff, 0xff, 0xff]];
    let mut streams = Vec::new();
    for (number, host) in (2..100).cycle().take(CONNECTIONS).enumerate() {
        let socket = TcpSocket::new_v4()?;
        socket.bind(SocketAddr::from(([127, 0, 0, host], 0)))?;
        let mut stream = socket.connect(nodes[number % nodes.len()]).await?;
        // The node may have closed it already.
        let _ = stream.write_all(beginnings[number / nodes.len() % 3]).await;
        streams.push(stream);
    }
    Ok(streams)
}

/// Returns the time until the other side has closed all connections, or a minute.
async fn until_closed(streams: Vec<TcpStream>) -> Duration {
    let begin = Instant::now();
    let ends =
        streams.into_iter().map(|mut stream| async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await });
    let _ = tokio::time::timeout(TIMEOUT, join_all(ends)).await;
    begin.elapsed()
}

/// Restarts a follower while the other nodes have silent connections. Returns the time until it is ready.
async fn rejoin(rig: &mut Rig, nodes: &[SocketAddr]) -> Result<Duration, Diagnostic> {
    let follower = (rig.master().await? + 1) % nodes.len();
    let _silent = connect_silently(nodes).await.map_err(failed)?;
    let processes = rig.own_mut()?;
    processes.kill(follower);
    let begin = Instant::now();
    processes.restart(follower)?;
    processes.ready(TIMEOUT).await?;
    Ok(begin.elapsed())
}

async fn epoch(rig: &Rig) -> Result<u64, Diagnostic> {
    let status = rig.own()?.status(rig.master().await?).await;
    status.map(|status| status.epoch).ok_or_else(|| failed("the master does not answer"))
}

fn latency(figures: &[Figure], part: &str) -> f64 {
    figures.iter().find(|figure| figure.name.ends_with(part)).map_or(f64::NAN, |figure| figure.value)
}

fn failed(why: impl std::fmt::Display) -> Diagnostic {
    Diagnostic::new(Code::Internal, format!("the benchmark cannot continue: {why}"))
}

/// The percentiles of the latency that are compared.
const PERCENTILES: [&str; 2] = ["p50", "p99"];

const DATAGRAMS_PER_S: f64 = 50_000.0;

const CONNECTIONS: usize = 1_000;

const TIMEOUT: Duration = Duration::from_secs(60);
