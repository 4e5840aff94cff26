//! The settings of a cluster of processes, and its start.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_harness::chaos::Timeline;
use tenure_harness::{Application, Processes, Rules, Settings, Testbed};
use tenure_protocol::Profile;
use tenure_sdk::error::StartError;

use super::supervised::Supervised;
use super::{CLUSTER, ProcessCluster, directory, failed, located};

/// The settings of a [`ProcessCluster`].
#[derive(Debug)]
#[must_use = "a cluster starts with `start()`"]
pub struct ProcessBuilder {
    program: PathBuf,
    nodes: usize,
    application: Application,
    profile: Profile,
    secret_file: Option<PathBuf>,
    timeout: Duration,
    fails_on_panic: bool,
}

impl ProcessCluster {
    /// Returns the settings for three copies of a program. In an integration test, `env!("CARGO_BIN_EXE_NAME")` is the
    /// path of your binary `NAME`.
    pub fn builder(program: impl Into<PathBuf>) -> ProcessBuilder {
        ProcessBuilder {
            program: program.into(),
            nodes: 3,
            application: Application::default(),
            profile: Profile::LAN,
            secret_file: None,
            timeout: Duration::from_mins(1),
            fails_on_panic: false,
        }
    }
}

impl ProcessBuilder {
    /// Sets the number of nodes. The default is three.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.nodes = nodes;
        self
    }

    /// Adds arguments for every process.
    pub fn args(mut self, arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Self {
        self.application.arguments.extend(arguments.into_iter().map(Into::into));
        self
    }

    /// Sets an environment variable for every process. The processes also inherit the environment of the test.
    pub fn env(mut self, name: impl Into<OsString>, value: impl Into<OsString>) -> Self {
        self.application.variables.push((name.into(), value.into()));
        self
    }

    /// Sets the working directory of every process. The default is the test's working directory.
    pub fn current_dir(mut self, directory: impl Into<PathBuf>) -> Self {
        self.application.directory = Some(directory.into());
        self
    }

    /// Gives every process a free TCP port in this environment variable, for a server of its own. A node counts as
    /// ready only when that server accepts connections at 127.0.0.1. [`ProcessCluster::address`] returns the address.
    pub fn port(mut self, variable: impl Into<String>) -> Self {
        self.application.ports.push(variable.into());
        self
    }

    /// Puts a TCP proxy between each copy and a service that it uses, such as its database. A schedule then also
    /// stalls, delays and resets those connections.
    ///
    /// `target` is `HOST:PORT`, or a URL with a host and a port. Each copy gets it in the environment variable, with
    /// the address of its own proxy in place of that host and port.
    ///
    /// ```no_run
    /// # use tenure::testing::ProcessCluster;
    /// let builder = ProcessCluster::builder("shop").proxy("DATABASE_URL", "postgres://shop@localhost:5432/test");
    /// ```
    #[expect(clippy::needless_pass_by_value, reason = "callers pass a `SocketAddr` as readily as a string")]
    pub fn proxy(mut self, variable: impl Into<String>, target: impl ToString) -> Self {
        self.application.proxies.push((variable.into(), target.to_string()));
        self
    }

    /// Fails the test if a copy logs a panic that it survives, such as one in a spawned task or in a task handler. By
    /// default, such a panic is only printed. Panics are recognised by the message of Rust's default panic hook.
    pub fn fail_on_panic(mut self) -> Self {
        self.fails_on_panic = true;
        self
    }

    /// Selects the timing profile of the nodes, of the test's client and of the faults. The default is `Profile::LAN`.
    /// A profile with timers of your own is not passed to the program, which must set it itself.
    pub fn profile(mut self, profile: Profile) -> Self {
        self.profile = profile;
        let names = [(Profile::DEV, "dev"), (Profile::LAN, "lan"), (Profile::WAN, "wan")];
        match names.into_iter().find(|(named, _)| *named == profile) {
            Some((_, name)) => self.env("TENURE_PROFILE", name),
            None => self,
        }
    }

    /// Gives this [cluster secret](crate::Builder::secret_file) to the nodes and to the test's client.
    pub fn secret_file(mut self, file: impl Into<PathBuf>) -> Self {
        let file = file.into();
        let file = std::path::absolute(&file).unwrap_or(file);
        self.secret_file = Some(file.clone());
        self.env("TENURE_SECRET_FILE", file)
    }

    /// Sets the time that a node may take to start, to recover from a fault, or to shut down. The default is a minute.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Starts the processes, and waits until all nodes are ready.
    ///
    /// # Errors
    ///
    /// [`StartError`] with the end of the log, if a process exits or is not ready in time. Nothing is left running.
    pub async fn start(self) -> Result<ProcessCluster, StartError> {
        crate::testing::in_process::check_size(self.nodes)?;
        let directory = directory::create().map_err(|error| {
            StartError::new(Diagnostic::new(Code::Config, format!("cannot create a directory for the test: {error}")))
        })?;
        let settings = Settings {
            program: located(self.program),
            folder: Some(directory.clone()),
            has_partitions: true,
            application: Some(self.application),
            ..Settings::new(CLUSTER, self.nodes).map_err(failed)?
        };
        let processes = Processes::start(settings, self.timeout).await;
        let processes = processes.inspect_err(|_| super::print_logs(&directory)).map_err(failed)?;
        let Self { profile, secret_file, timeout, fails_on_panic, .. } = self;
        let client = super::connect(&processes.links(), profile, secret_file.as_deref()).await?;
        let rules = Rules { profile, timeout, fails_on_panic, restarts_nodes: false };
        let timeline = Timeline::of_test();
        let testbed = Supervised::new(Testbed::new(processes, Some(client.clone()), rules, timeline.clone()).await);
        Ok(ProcessCluster { testbed, timeline, client, secret_file })
    }
}
