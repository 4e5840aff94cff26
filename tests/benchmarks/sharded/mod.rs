//! Benchmark of sharded actors, beside plain ractor_cluster and durable actors in the same run. It needs Linux.
//!
//! This process is a node that hosts no actors, so every call crosses a link. Two more processes are the other nodes,
//! and a fourth is the server of plain ractor_cluster. All messages and replies have 64 bytes.

mod audience;
pub(super) mod echo;

use std::error::Error;
use std::net::TcpListener;
use std::time::{Duration, Instant};

use echo::{CALLERS, DurableEcho, ECHOES, GROUP, Message};
use futures_util::{StreamExt as _, TryStreamExt as _, future, stream};
use ractor::{Actor, ActorRef, call, cast};
use tenure::Node;
use tenure_cli::shell::output::ms;
use tenure_lab::bench::figure::{Figure, median};

use crate::helper::HelperProcess;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// Measures calls, a flood, failovers and idle actors, or else the cost of subscribers.
pub(super) async fn measure(subscribers: bool) -> Outcome<Vec<Figure>> {
    let home = tempfile::tempdir()?;
    std::env::set_current_dir(&home)?;
    let ports = [free_port()?, free_port()?, free_port()?, free_port()?];
    let addresses = Vec::from_iter(ports[..3].iter().map(|port| format!("127.0.0.1:{port}")));
    let start_host = |index: usize| {
        let mut arguments = vec![index.to_string()];
        arguments.extend(addresses.iter().cloned().chain(subscribers.then(|| "--subscribers".to_owned())));
        HelperProcess::start("sharded-host", &arguments)
    };
    let mut hosts = vec![start_host(1)?, start_host(2)?];
    let _plain_host = HelperProcess::start("plain-host", &[ports[3].to_string()])?;
    let node = echo::node(0, &addresses).start().await?;
    balanced(&node).await?;
    if subscribers {
        return audience::measure(&node).await;
    }

    let mut figures = compare_calls(&node, ports[3]).await?;
    figures.extend(flood(&node, &hosts).await?);
    for round in 0..6 {
        let index = round % 2 + 1;
        figures.push(fail_over(&node, index, hosts.remove(index - 1)).await?);
        hosts.insert(index - 1, start_host(index)?);
        balanced(&node).await?;
    }
    figures.push(idle_actors(&node, &hosts).await?);
    Ok(figures)
}

/// Measures the three kinds of actor in turns, and returns the medians of five rounds.
async fn compare_calls(node: &Node, plain_port: u16) -> Outcome<Vec<Figure>> {
    let (server, _) = Actor::spawn(None, echo::plain_server("caller", 0), ()).await?;
    ractor_cluster::client_connect(&server, ("127.0.0.1", plain_port)).await?;
    while ractor::pg::get_members(&GROUP.into()).len() < CALLERS {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    let plain = Vec::from_iter(ractor::pg::get_members(&GROUP.into()).into_iter().map(ActorRef::<Message>::from));
    let echoes = node.client().sharded::<Message>(ECHOES)?;
    let sharded: Vec<_> = (0..CALLERS).map(|key| echoes.actor(key.to_string())).collect::<Result<_, _>>()?;

    let mut figures = Vec::new();
    for callers in [1, CALLERS] {
        let mut rounds = [const { Vec::new() }; 3];
        for _ in 0..5 {
            for (references, rates) in [&plain, &sharded].into_iter().zip(&mut rounds) {
                let call = |actor: ActorRef<Message>| async move { call!(actor, Message::Echo, vec![0; 64]).is_ok() };
                rates.push(rate(&references[..callers], call).await?);
            }
            let keys = Vec::from_iter((0..callers).map(|key| (node.client(), key.to_string())));
            let call = |(client, key): (tenure::Client, String)| async move {
                client.to::<DurableEcho>(&key).echo("x".repeat(64)).await.is_ok()
            };
            rounds[2].push(rate(&keys, call).await?);
        }
        let [plain, sharded, durable] = rounds.map(median);
        for (name, rate) in [("plain", plain), ("sharded", sharded), ("durable", durable)] {
            figures.push(Figure::new(format!("sharded.call_{callers}.{name}"), rate, "1/s"));
        }
        figures.push(Figure::new(format!("sharded.call_{callers}.ratio"), sharded / plain, ""));
    }
    server.stop(None);
    Ok(figures)
}

/// Calls each target from a task of its own for a second, and returns the calls per second.
async fn rate<T: Clone + Send + 'static, F: Future<Output = bool> + Send + 'static>(
    targets: &[T],
    call: fn(T) -> F,
) -> Outcome<f64> {
    let began = Instant::now();
    let callers = targets.iter().cloned().map(|target| {
        tokio::spawn(async move {
            let mut calls = 0;
            while began.elapsed() < Duration::from_secs(1) {
                assert!(call(target.clone()).await, "a call has failed");
                calls += 1;
            }
            calls
        })
    });
    Ok(f64::from(future::try_join_all(callers).await?.iter().sum::<u32>()) / began.elapsed().as_secs_f64())
}

/// Casts a million messages of 1 KiB to an actor that handles a hundred per second.
async fn flood(node: &Node, hosts: &[HelperProcess]) -> Outcome<[Figure; 3]> {
    let pids = Vec::from_iter(hosts.iter().map(|host| host.0.id()).chain([std::process::id()]));
    let before: Vec<_> = pids.iter().map(|pid| memory_kib(*pid, "VmRSS")).collect::<Outcome<_>>()?;
    let epoch = async || node.status().await.map(|status| status.epoch);
    let (first_epoch, echoes) = (epoch().await, node.client().sharded::<Message>(ECHOES)?);
    let slow = echoes.actor("slow")?;
    for _ in 0..1000 {
        (0..1000).try_for_each(|_| cast!(slow, Message::Slow(vec![0; 1024])))?;
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    let growth = pids.iter().zip(before).map(|(pid, before)| Ok((memory_kib(*pid, "VmHWM")? - before) / 1024));
    let growth: Vec<u64> = growth.collect::<Outcome<_>>()?;
    Ok([
        Figure::new("sharded.flood.dropped", echoes.dropped() as f64, ""),
        Figure::new("sharded.flood.had_election", f64::from(u8::from(epoch().await != first_epoch)), ""),
        Figure::new("sharded.flood.rss_growth", growth.into_iter().max().unwrap_or_default() as f64, "MiB"),
    ])
}

/// Kills a host, and returns the time until one of its actors answers again.
async fn fail_over(node: &Node, index: usize, host: HelperProcess) -> Outcome<Figure> {
    let (client, name) = (node.client(), format!("n{index}"));
    let shards = client.shards("echo", 256);
    let set = shards.holders().await?;
    let is_there = |key: &String| set.holder(shards.shard_of(key)).is_some_and(|(host, _)| *host.value == name);
    let key = (0..10_000).map(|key| key.to_string()).find(is_there).ok_or("the host has no shard")?;
    let echoes = client.sharded::<Message>(ECHOES)?;
    let call = async || echoes.call(&key, |reply| Message::Echo(vec![0; 64], reply)).await;
    call().await?;
    let epoch = node.status().await.map(|status| status.epoch);

    let began = Instant::now();
    drop(host);
    while let Err(why) = call().await {
        if began.elapsed() > Duration::from_mins(1) {
            return Err(why.into());
        }
    }
    let (took, was_master) = (began.elapsed(), node.status().await.map(|status| status.epoch) != epoch);
    Ok(Figure::new(if was_master { "sharded.master_killed" } else { "sharded.host_killed" }, ms(took), "ms"))
}

/// Starts many actors, and returns the memory that each one takes on its host.
async fn idle_actors(node: &Node, hosts: &[HelperProcess]) -> Outcome<Figure> {
    const COUNT: u64 = 100_000;
    let memory = || hosts.iter().map(|host| memory_kib(host.0.id(), "VmRSS")).sum::<Outcome<u64>>();
    let (before, echoes) = (memory()?, node.client().sharded::<Message>(ECHOES)?);
    let start = |key| echoes.call(format!("idle-{key}"), |reply| Message::Echo(Vec::new(), reply));
    stream::iter(0..COUNT).map(start).buffer_unordered(CALLERS).try_for_each(async |_| Ok(())).await?;
    Ok(Figure::new("sharded.rss_each", (memory()? - before) as f64 / COUNT as f64, "KiB"))
}

/// Waits until each of the two hosts has half of the shards.
async fn balanced(node: &Node) -> Outcome {
    let shards = node.client().timeout(Duration::from_mins(1)).shards("echo", 256);
    while shards.holders().await?.members.iter().filter(|host| host.holding.grants.len() == 128).count() < 2 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

fn memory_kib(pid: u32, field: &str) -> Outcome<u64> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field)).ok_or("the kernel has no such field")?;
    Ok(line.split_whitespace().nth(1).unwrap_or_default().parse()?)
}

fn free_port() -> Outcome<u16> {
    Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.port())
}
