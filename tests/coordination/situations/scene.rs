//! A cluster with all clients attached, the changes that the test makes in it, and the checks of the clients' reports.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use axum::http::Method;
use serde_json::{Value, json};
use tenure_api::client::{Cluster, Request};
use tenure_api::types::{Holder, Keys, Right};

use super::clients::{CLIENTS, Client, Driver, ELECTION, GROUP, HOLDERS, Job, PREFIX, WAITERS, WATCHES};
use crate::support::{TIMEOUT, TestCluster, comes_true, lan, number_from, put};

pub struct Scene {
    // Must come before the cluster, so that the drivers stop first.
    drivers: Vec<Driver>,
    pub cluster: TestCluster,
    /// The nodes, in the order in which the clients try them.
    nodes: Vec<usize>,
    /// The client of the test itself.
    http: Cluster,
    /// The TTL of the clients' sessions.
    ttl: Duration,
    /// The session in which the test holds the locks and elections that clients wait for.
    blocker: String,
    /// The paths for changing the test's values in the watched group and election.
    observed: Vec<String>,
    /// The number of changes so far. Each one writes a key of its own.
    changes: u32,
}

/// One job of one client, with its reports so far.
#[derive(Debug)]
pub struct Cell {
    client: Client,
    job: Job,
    pub reports: Vec<String>,
}

impl Cell {
    pub fn last(&self) -> &str {
        self.reports.last().map_or("", String::as_str)
    }

    /// Returns the keys that a program knows from these reports, or `None` during a snapshot.
    fn keys(&self) -> Option<BTreeSet<&str>> {
        let (mut keys, mut is_complete) = (BTreeSet::new(), false);
        for report in &self.reports {
            match report.split_once(' ').unwrap_or((report, "")) {
                ("put", key) => drop(keys.insert(key)),
                ("delete", key) => drop(keys.remove(key)),
                ("snapshot-end", _) => is_complete = true,
                _ => (keys, is_complete) = (BTreeSet::new(), false),
            }
        }
        is_complete.then_some(keys)
    }
}

impl Scene {
    /// Starts a cluster and all clients. They first use the node that is `offset` places after the master.
    pub fn new(size: usize, offset: usize) -> Self {
        let cluster = TestCluster::with(|settings| {
            lan(settings);
            (settings.nodes, settings.has_partitions) = (size, size > 1);
        });
        let master = cluster.master_after(0).0;
        let nodes: Vec<usize> = (0..size).map(|step| (master + offset + step) % size).collect();
        // A busy machine needs more than the default of 6 s.
        let ttl = Duration::from_secs(number_from("TENURE_SESSION_TTL", 15));
        let drivers = CLIENTS.iter().map(|&client| Driver::start(client, &cluster, &nodes, ttl)).collect();
        let (http, blocker) = (cluster.client.clone(), cluster.open_session("blocker"));
        Self { drivers, cluster, nodes, http, ttl, blocker, observed: Vec::new(), changes: 0 }
    }

    pub fn first_node(&self) -> usize {
        self.nodes[0]
    }

    /// Sends the test's own requests to the other nodes from now on.
    pub fn avoid_first_node(&mut self) {
        let others = self.nodes[1..].iter().map(|&node| self.cluster.processes.http(node).to_string());
        self.http = Cluster::new(others).timeout(TIMEOUT).patient();
    }

    /// Starts all jobs, and waits until each has reached its steady state.
    pub fn start_all(&mut self) {
        self.take_observed_roles();
        self.change();
        self.block(WAITERS);
        self.start(&[Job::Registration], None);
        self.until_registered(&[]);
        self.start(&[WATCHES, HOLDERS, WAITERS].concat(), None);
        self.until_current(WATCHES);
        self.until_held(HOLDERS);
        self.until(WAITERS, "it waits", |cell| self.right(cell).waiting > 0);
    }

    /// Starts jobs in all clients. A watch of keys resumes after `position`.
    pub fn start(&self, jobs: &[Job], position: Option<u64>) {
        let position = position.map(|revision| format!(" {revision}")).unwrap_or_default();
        for (driver, job) in self.pairs(jobs) {
            let (action, _, name) = job.target(driver.client);
            driver.send(&format!("{job:?} {action} {name}{position}"));
        }
    }

    pub fn stop(&self, jobs: &[Job]) {
        for (driver, job) in self.pairs(jobs) {
            driver.send(&format!("{job:?} stop -"));
        }
    }

    /// Takes the locks and elections of these jobs, so that the clients must wait.
    pub fn block(&self, jobs: &[Job]) {
        for (driver, job) in self.pairs(jobs) {
            let (_, kinds, name) = job.target(driver.client);
            self.send(Request::post(format!("/v1/{kinds}/{name}")).json(&json!({ "session": self.blocker })));
        }
    }

    pub fn unblock_waiters(&self) {
        self.end_session(&self.blocker);
    }

    /// Ends the test's own sessions that a backup has brought back.
    pub fn end_restored_sessions(&self) {
        for session in ["blocker", "observed"].into_iter().flat_map(|label| self.cluster.sessions(label)) {
            self.end_session(&session.session);
        }
    }

    fn end_session(&self, id: &str) {
        let request = Request::new(Method::DELETE, format!("/v1/sessions/{id}")).repeatable();
        // A repeated request finds that the session has ended.
        let _ = self.cluster.wait(self.http.send(request));
    }

    /// Joins the watched group, and wins the watched election.
    pub fn take_observed_roles(&mut self) {
        let session = self.cluster.open_session("observed");
        let claim = |path: String| {
            let claim = self.send(Request::post(path.clone()).json(&json!({ "session": session, "value": "v0" })));
            format!("{path}/claims/{}?session={session}", claim["claim"].as_str().expect("a claim has an id"))
        };
        self.observed = [format!("/v1/groups/{GROUP}"), format!("/v1/elections/{ELECTION}")].map(claim).into();
    }

    /// Changes everything that the clients watch, and returns the revision of the new key.
    pub fn change(&mut self) -> u64 {
        self.changes += 1;
        for path in &self.observed {
            self.send(Request::new(Method::PUT, path.clone()).bytes(format!("v{}", self.changes)));
        }
        self.send(put(&format!("{PREFIX}{}", self.changes), ""))["revision"].as_u64().expect("a write has a revision")
    }

    pub fn change_and_see_it(&mut self) {
        self.change();
        self.until_current(WATCHES);
    }

    /// Makes changes until each session has either been renewed or has expired.
    pub fn outlast_ttl(&mut self) {
        let end = Instant::now() + self.ttl;
        while Instant::now() < end {
            std::thread::sleep(self.ttl / 5);
            self.change_and_see_it();
        }
    }

    /// Writes more under the watched prefix than a node keeps for watches.
    pub fn overflow_history(&self) {
        let (key, value) = (format!("{PREFIX}large"), "x".repeat(1_000_000));
        for _ in 0..10 {
            self.send(put(&key, &value));
        }
        self.send(Request::new(Method::DELETE, format!("/v1/kv/{key}")));
    }

    pub fn raise_revision(&self) {
        for _ in 0..200 {
            self.send(put("other", ""));
        }
    }

    /// Waits until these watches show the current state.
    pub fn until_current(&self, watches: &[Job]) {
        let listed: Keys = self.cluster.wait(self.http.get(format!("/v1/kv?prefix={PREFIX}"))).expect("a list");
        let keys = listed.keys.iter().map(|key| key.key.as_str()).collect::<BTreeSet<_>>();
        let value = format!("v{}", self.changes);
        self.until(watches, "the change is reported", |cell| match cell.job {
            Job::KeyWatch => cell.keys().as_ref() == Some(&keys),
            _ => cell.last().split(' ').any(|word| word == value),
        });
    }

    /// Waits until the jobs hold their grants, both by their own reports and in the cluster.
    pub fn until_held(&self, jobs: &[Job]) {
        self.until(jobs, "it is held", |cell| self.holds(cell));
    }

    pub fn holds(&self, cell: &Cell) -> bool {
        let Some(fence) = cell.last().strip_prefix("held ") else { return false };
        self.right(cell).holders.iter().any(|holder| holder.fence.to_string() == fence)
    }

    pub fn until_lost(&self, jobs: &[Job]) {
        self.until(jobs, "the loss is reported", |cell| cell.last() == "lost");
    }

    /// Waits until each registration is listed once, and not with one of the `old` memberships.
    pub fn until_registered(&self, old: &[Holder]) {
        self.until(&[Job::Registration], "it is listed once", |cell| {
            let name = Some(format!("{:?}", cell.client));
            let listed: Vec<_> = self.registered().into_iter().filter(|holder| holder.value == name).collect();
            cell.reports.is_empty() && matches!(&listed[..], [one] if old.iter().all(|old| old.fence != one.fence))
        });
    }

    /// Returns the members of the watched group, except for the test itself.
    pub fn registered(&self) -> Vec<Holder> {
        let mut holders = self.read(&format!("/v1/groups/{GROUP}")).holders;
        holders.retain(|holder| !holder.value.as_ref().is_some_and(|value| value.starts_with('v')));
        holders
    }

    /// Checks that the registrations still have these memberships, and that no watch has ever shown other members.
    pub fn assert_still_registered(&self, before: &[Holder]) {
        assert_eq!(self.registered(), before);
        let names: Vec<_> = before.iter().filter_map(|holder| holder.value.as_deref()).collect();
        self.assert(&[Job::GroupWatch], "each list has all members once", |cell| {
            cell.reports.iter().all(|report| report.split(' ').skip(2).eq(names.iter().copied()))
        });
    }

    /// Checks that no watch has skipped, repeated or reordered a change. The test has waited for each one.
    pub fn assert_each_change_was_reported_once(&self) {
        let mut keys: Vec<_> = (1..=self.changes).map(|change| format!("put {PREFIX}{change}")).collect();
        keys.insert(1, "snapshot-end".to_owned());
        self.assert(&[Job::KeyWatch], "each change is reported once", |cell| cell.reports == keys);
        let values: Vec<_> = (1..=self.changes).map(|change| format!("v{change}")).collect();
        self.assert(&[Job::GroupWatch, Job::LeaderWatch], "the values are reported in order", |cell| {
            let mut seen: Vec<_> = cell.reports.iter().filter_map(|report| report.split(' ').nth(1)).collect();
            // A stream begins with the current state each time that its reader connects.
            seen.dedup_by(|one, other| one == other && cell.client == Client::EventStream);
            seen == values
        });
    }

    /// Waits until a condition holds for these jobs in all clients. Prints the cells that took long, for measurements.
    #[track_caller]
    pub fn until(&self, jobs: &[Job], what: &str, is_so: impl Fn(&Cell) -> bool) {
        let (begin, mut open) = (Instant::now(), self.pairs(jobs));
        comes_true(|| {
            open.retain(|&(driver, job)| {
                let is_done = is_so(&cell(driver, job));
                if is_done && begin.elapsed() > Duration::from_secs(1) {
                    println!("{what}: {job:?} of {:?} after {:.1?}", driver.client, begin.elapsed());
                }
                !is_done
            });
            open.is_empty()
        });
        fail_for(what, &open);
    }

    #[track_caller]
    fn assert(&self, jobs: &[Job], what: &str, is_so: impl Fn(&Cell) -> bool) {
        let mut wrong = self.pairs(jobs);
        wrong.retain(|&(driver, job)| !is_so(&cell(driver, job)));
        fail_for(what, &wrong);
    }

    /// Returns the primitive of a job, as the cluster has it.
    pub fn right(&self, cell: &Cell) -> Right {
        let (_, kinds, name) = cell.job.target(cell.client);
        self.read(&format!("/v1/{kinds}/{name}"))
    }

    /// Returns each client with each of these jobs that it can do.
    fn pairs(&self, jobs: &[Job]) -> Vec<(&Driver, Job)> {
        let all = self.drivers.iter().flat_map(|driver| jobs.iter().map(move |&job| (driver, job)));
        all.filter(|(driver, job)| driver.client.exemption(*job).is_none()).collect()
    }

    fn read(&self, path: &str) -> Right {
        self.cluster.wait(self.http.get(path)).expect("a node responds")
    }

    /// Executes a write once, even if it must be sent again.
    fn send(&self, request: Request) -> Value {
        let request = request.header("idempotency-key", &format!("{:032x}", rand::random::<u128>())).repeatable();
        self.cluster.wait(self.http.send(request)).and_then(|reply| reply.json()).expect("the write succeeds")
    }
}

fn cell(driver: &Driver, job: Job) -> Cell {
    Cell { client: driver.client, job, reports: driver.reports(job) }
}

/// Fails the test if there is any wrong cell, and shows all of them.
#[track_caller]
fn fail_for(what: &str, wrong: &[(&Driver, Job)]) {
    let cells: Vec<_> =
        wrong.iter().map(|&(driver, job)| format!("{:?}\n{}", cell(driver, job), driver.log())).collect();
    assert!(cells.is_empty(), "{what}: not true for\n{}", cells.concat());
}
