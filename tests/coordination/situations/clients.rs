//! The clients and their jobs, and the drivers that run the jobs.
//!
//! A driver receives lines of the form `JOB ACTION NAME [REVISION]`, runs each job in the background, and reports lines
//! of the form `JOB REPORT`:
//!
//! | action | meaning | reports |
//! |---|---|---|
//! | `keys` | watch a prefix with a snapshot, or resume after a revision | `put KEY`, `delete KEY`, `snapshot-end`, `resync` |
//! | `groups`, `elections` | watch the holders | `holders`, followed by their values |
//! | `lock`, `campaign`, `join` | wait for a grant and hold it; a second time with the same object | `held FENCE`, then `lost` or `released` |
//! | `register` | stay in a group | none |
//! | `stop` | release what the job holds | |
//!
//! Any job can also report `error TEXT`. A client's value in a group or an election is the client's name.

use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use super::rust_driver::RustDriver;
use crate::support::{BINARY, Ledger, Running, TestCluster, command_of};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Client {
    Rust,
    Python,
    Asyncio,
    NodeJs,
    CommandLine,
    EventStream,
    LongPoll,
}

pub const CLIENTS: [Client; 7] = [
    Client::Rust,
    Client::Python,
    Client::Asyncio,
    Client::NodeJs,
    Client::CommandLine,
    Client::EventStream,
    Client::LongPoll,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    KeyWatch,
    GroupWatch,
    LeaderWatch,
    Lock,
    Leadership,
    Membership,
    /// Waits for a lock that the test holds.
    LockWaiter,
    /// Campaigns in an election that the test leads.
    Candidate,
    /// A membership that is restored whenever it ends.
    Registration,
}

pub const WATCHES: &[Job] = &[Job::KeyWatch, Job::GroupWatch, Job::LeaderWatch];
pub const HOLDERS: &[Job] = &[Job::Lock, Job::Leadership, Job::Membership];
pub const WAITERS: &[Job] = &[Job::LockWaiter, Job::Candidate];

/// The prefix, the group and the election that all clients watch. The registrations are in this group.
pub const PREFIX: &str = "config/";
pub const GROUP: &str = "web";
pub const ELECTION: &str = "scheduler";

impl Client {
    /// Returns the reason why this client cannot do a job.
    pub fn exemption(self, job: Job) -> Option<&'static str> {
        match (self, job) {
            (_, Job::KeyWatch | Job::GroupWatch | Job::LeaderWatch) => None,
            (Self::EventStream, _) => Some("a stream only observes; its reader claims with the requests of `LongPoll`"),
            (Self::LongPoll, Job::Registration) => Some("rejoining is the work of a library, not of the HTTP API"),
            _ => None,
        }
    }
}

impl Job {
    /// Returns the driver's action, the collection in the HTTP API, and the name on which a client does this job.
    pub fn target(self, client: Client) -> (&'static str, &'static str, String) {
        let own = format!("{self:?}-{client:?}");
        match self {
            Self::KeyWatch => ("keys", "kv", PREFIX.to_owned()),
            Self::GroupWatch => ("groups", "groups", GROUP.to_owned()),
            Self::LeaderWatch => ("elections", "elections", ELECTION.to_owned()),
            Self::Lock | Self::LockWaiter => ("lock", "locks", own),
            Self::Leadership | Self::Candidate => ("campaign", "elections", own),
            Self::Membership => ("join", "groups", own),
            Self::Registration => ("register", "groups", GROUP.to_owned()),
        }
    }
}

/// A running client. It is stopped when it is dropped.
pub struct Driver {
    pub client: Client,
    reports: Ledger,
    input: Input,
}

enum Input {
    Rust(Box<RustDriver>),
    Process(Running),
}

impl Driver {
    /// Starts a client that tries the nodes in the order of `nodes`.
    pub fn start(client: Client, cluster: &TestCluster, nodes: &[usize], ttl: Duration) -> Self {
        let reports = cluster.ledger(&format!("{client:?}.reports"));
        if client == Client::Rust {
            let driver = RustDriver::start(cluster, nodes, ttl, Ledger::new(reports.path().to_owned()));
            return Self { client, reports, input: Input::Rust(Box::new(driver)) };
        }
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let nodes: Vec<_> = nodes.iter().map(|&node| cluster.processes.http(node).to_string()).collect();
        let (interpreter, program) = match client {
            Client::NodeJs => ("node", "clients/typescript/test/driver.ts"),
            _ => ("python3", "tests/coordination/situations/drivers"),
        };
        let mut command = command_of(interpreter.as_ref(), &[], cluster.processes.folder());
        command
            .arg(root.join(program))
            .args([&format!("{client:?}"), &nodes.join(","), &ttl.as_secs().to_string(), BINARY])
            .env("PYTHONPATH", root.join("clients/python/src"))
            .env("PYTHONPYCACHEPREFIX", Path::new(env!("CARGO_TARGET_TMPDIR")).join("pycache"))
            .env_remove("PYTHONDONTWRITEBYTECODE")
            .stdin(Stdio::piped())
            .stdout(File::create(reports.path()).expect("the directory exists"))
            .stderr(File::create(reports.path().with_extension("log")).expect("the directory exists"));
        let process = command.spawn().unwrap_or_else(|error| panic!("cannot start `{interpreter}`: {error}"));
        Self { client, reports, input: Input::Process(Running(process)) }
    }

    /// Sends one line to the driver.
    pub fn send(&self, line: &str) {
        match &self.input {
            Input::Rust(driver) => driver.send(line),
            Input::Process(process) => {
                let mut stdin = process.0.stdin.as_ref().expect("it is a pipe");
                writeln!(stdin, "{line}").unwrap_or_else(|_| panic!("{:?} has ended: {}", self.client, self.log()));
            }
        }
    }

    /// Returns all reports of a job so far.
    pub fn reports(&self, job: Job) -> Vec<String> {
        let prefix = format!("{job:?} ");
        self.reports.lines().iter().filter_map(|line| line.strip_prefix(&prefix)).map(str::to_owned).collect()
    }

    /// Returns the driver's stderr.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.reports.path().with_extension("log")).unwrap_or_default()
    }
}
