//! The classic master/worker system, built only from coordination primitives: an election, a group, a session and keys.
//! `docs/start-coordination.md` explains it step by step.
//!
//! Three identical processes form the cluster. Each process is a worker, and one of them is also elected leader. The
//! leader assigns jobs to idle workers, and takes a job back when its worker dies. All state is in three sets of keys:
//!
//! * `jobs/JOB` exists until the job is finished.
//! * `assignments/WORKER` names the job that this worker is running.
//! * `results/JOB` names the worker that finished the job.
//!
//! Without arguments, the program starts the three processes, kills a worker and then the leader, and checks that every
//! job was recorded exactly once. With a number from 1 to 3, it runs one of the processes.
//!
//! ```text
//! cargo run --example master_worker
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::net::TcpListener;
use std::pin::pin;
use std::process::{Child, Command};
use std::time::Duration;

use futures_util::StreamExt as _;
use tenure::Leadership;
use tenure::kv::{delete, held, put, rev_of};
use tenure::prelude::*;
use tokio::time::sleep;

const CLUSTER: &str = "master-worker";

/// The addresses of the three nodes when they are started by hand.
const TUTORIAL: [&str; 3] = ["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"];

/// The time that one job takes.
const JOB_TIME: Duration = Duration::from_secs(1);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    match std::env::args().skip(1).collect::<Vec<_>>().as_slice() {
        [] => kill_each_role().await,
        [number, addresses @ ..] => match number.parse() {
            Ok(number @ 1..=3) => run_process(number, addresses).await,
            _ => Err("usage: master_worker [1|2|3]".into()),
        },
    }
}

/// Runs one of the three processes, with an embedded node. Without `addresses`, it uses the ports of the tutorial.
async fn run_process(number: usize, addresses: &[String]) -> Result<(), Box<dyn std::error::Error>> {
    let name = format!("n{number}");
    let builder = Node::builder(CLUSTER).label("name", name.clone()).data_dir(format!("data-{name}"));
    let builder = match addresses.get(number - 1) {
        Some(address) => builder.listen(address).join(addresses),
        None => builder.listen(TUTORIAL[number - 1]).join(TUTORIAL).http(format!("127.0.0.1:800{number}")),
    };
    let node = builder.start().await?;
    node.ready().await;

    let client = node.client();
    loop {
        tokio::select! {
            why = node.fatal() => return Err(why.into()),
            ended = serve(&client, &name) => ended.unwrap_or_else(|error| println!("{name} starts over: {error}")),
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Joins the workers and campaigns for leadership. Both roles end with the session.
async fn serve(client: &Client, name: &str) -> Result<(), Error> {
    let session = client.session(Duration::from_secs(6)).label(name).await?;
    let _membership = client.group("workers").join(name.to_owned()).session(&session).await?;
    println!("{name} has joined the workers");
    tokio::select! {
        ended = lead(client, &session, name) => ended?,
        ended = work(client, name) => ended?,
        why = session.lost() => println!("{name} has lost its session: {why}"),
    }
    Ok(())
}

/// Waits until this process is elected. Then updates the assignments whenever the workers or the jobs change.
async fn lead(client: &Client, session: &Session, name: &str) -> Result<(), Error> {
    let leadership = client.election("leader").campaign(name.to_owned()).session(session).await?;
    println!("{name} is the leader, with fencing token {}", leadership.fence());

    let mut job_changes = client.kv().watch("jobs/").with_snapshot().await?;
    let mut member_lists = pin!(client.group("workers").watch());
    let mut members = client.group("workers").members().await?;
    loop {
        tokio::select! {
            Some(list) = member_lists.next() => members = list?,
            Some(change) = job_changes.next() => drop(change?),
        }
        let workers = members.iter().map(|member| text(&member.value)).collect();
        assign(&client.kv(), &leadership, &workers).await?;
    }
}

/// Takes jobs back from workers that have left the group, and gives each idle worker a job.
async fn assign(kv: &Kv, leadership: &Leadership, workers: &BTreeSet<String>) -> Result<(), Error> {
    // The cluster applies these writes only while the leader's fencing token is current.
    let as_leader = |write| kv.txn().when(held(leadership)).then(write);

    let assignments = list(kv, "assignments/").await?;
    let (busy, abandoned): (BTreeMap<_, _>, BTreeMap<_, _>) =
        assignments.into_iter().partition(|(worker, _)| workers.contains(worker));
    for (worker, job) in abandoned {
        if as_leader(delete(format!("assignments/{worker}"))).await?.held {
            println!("the leader takes job {job} back from {worker}");
        }
    }

    let idle = workers.iter().filter(|worker| !busy.contains_key(*worker));
    let waiting = list(kv, "jobs/").await?.into_keys().filter(|job| !busy.values().any(|taken| taken == job));
    for (worker, job) in idle.zip(waiting) {
        as_leader(put(format!("assignments/{worker}"), job)).await?;
    }
    Ok(())
}

/// Runs the jobs that the leader assigns to this worker, one at a time.
async fn work(client: &Client, name: &str) -> Result<(), Error> {
    let (kv, key) = (client.kv(), format!("assignments/{name}"));
    let mut changes = kv.watch(&key).with_snapshot().await?;
    while changes.next().await.transpose()?.is_some() {
        let Some(assignment) = kv.get(&key).await? else { continue };
        let job = text(&assignment.value);
        sleep(JOB_TIME).await; // The real work goes here.

        // The result counts only if the leader has not taken the job back in the meantime.
        let outcome = kv
            .txn()
            .when(rev_of(&key).eq(assignment.modified))
            .then(put(format!("results/{job}"), name.to_owned()))
            .then(delete(format!("jobs/{job}")))
            .then(delete(&key))
            .await?;
        println!("{name} {} job {job}", if outcome.held { "has finished" } else { "was too late with" });
    }
    Ok(())
}

/// Returns the first page of the keys that begin with `prefix`, without the prefix, and their values.
async fn list(kv: &Kv, prefix: &str) -> Result<BTreeMap<String, String>, Error> {
    let entries = kv.list(prefix).await?.entries;
    Ok(entries.iter().map(|(key, entry)| (key[prefix.len()..].to_owned(), text(&entry.value))).collect())
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Starts three processes, kills a worker and then the leader in the middle of a job, and checks the results.
async fn kill_each_role() -> Result<(), Box<dyn std::error::Error>> {
    const JOBS_PER_ROUND: usize = 6;
    const POLL: Duration = Duration::from_millis(50);

    let (program, directory, addresses) = (std::env::current_exe()?, tempfile::tempdir()?, free_addresses(3)?);
    let start = |number: usize| {
        Command::new(&program).arg(number.to_string()).args(&addresses).current_dir(&directory).spawn().map(Process)
    };
    let mut processes = BTreeMap::from([(1, start(1)?), (2, start(2)?), (3, start(3)?)]);
    let client = Client::connect(CLUSTER, addresses.clone()).await?.timeout(Duration::from_secs(60));
    let (kv, election) = (client.kv(), client.election("leader"));

    for (round, role) in [("a", "worker"), ("b", "leader")] {
        while client.group("workers").members().await?.len() < 3 || election.leader().await?.is_none() {
            sleep(POLL).await;
        }
        let leader = text(&election.leader().await?.ok_or("there is no leader")?.value);
        let role_of = |number: usize| if format!("n{number}") == leader { "leader" } else { "worker" };
        let victim = (1..=3).find(|&number| role_of(number) == role).ok_or("no process has this role")?;

        for job in 1..=JOBS_PER_ROUND {
            kv.put(format!("jobs/{round}{job}"), "").await?;
        }
        sleep(JOB_TIME / 2).await;
        println!("--- kill -9 the {role} n{victim}");
        processes.remove(&victim);
        while !list(&kv, "jobs/").await?.is_empty() {
            sleep(POLL).await;
        }
        // The cluster needs two of its three nodes, so this one must be back before the next one is killed.
        processes.insert(victim, start(victim)?);
    }

    let results = kv.list("results/").await?.entries;
    assert_eq!(results.len(), 2 * JOBS_PER_ROUND, "every job has a result");
    assert!(results.iter().all(|(_, result)| result.created == result.modified), "no result was written twice");
    println!("--- all {} jobs were recorded exactly once", results.len());
    Ok(())
}

/// A child process that is killed when this value is dropped.
struct Process(Child);

impl Drop for Process {
    fn drop(&mut self) {
        // This fails only if the process has ended already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns free addresses, so that the check does not collide with a cluster from the tutorial.
fn free_addresses(count: usize) -> std::io::Result<Vec<String>> {
    let listeners = (0..count).map(|_| TcpListener::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    listeners.iter().map(|listener| Ok(listener.local_addr()?.to_string())).collect()
}
