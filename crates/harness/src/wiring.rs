//! The ports and proxies of one process of the user's program in a test cluster.
//!
//! Suppose that a test runs three processes of a web service that uses a database. Each process needs a free port to
//! listen on. Each also reaches the database through a proxy of its own, so that the test can inject faults into the
//! connections of one process. `Application` names the environment variables in which the program expects these ports
//! and addresses, and `configure` sets them.

use std::net::SocketAddr;
use std::process::Command;

use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::error::{StartError, io};
use crate::proxy::{Proxy, ProxyState};
use crate::settings::Application;
use crate::{ReservedPort, reserve_ports};

/// The ports and proxies of one process. They stay the same when it restarts.
#[derive(Debug)]
pub(crate) struct Wiring {
    application: Application,
    /// One port for each variable in `application.ports`, in the same order.
    ports: Vec<ReservedPort>,
    /// One proxy for each pair of a variable and a target address in `application.proxies`, in the same order.
    proxies: Vec<Proxy>,
    /// Tells all proxies of this process which fault to inject.
    pub(crate) proxy_state: watch::Sender<ProxyState>,
}

impl Wiring {
    pub(crate) fn new(application: Application) -> Result<Self, StartError> {
        let ports = reserve_ports(application.ports.len()).map_err(io("find free ports"))?;
        let proxy_state = watch::Sender::default();
        let start = |(variable, target): &(String, String)| {
            Proxy::start(target, proxy_state.subscribe()).map_err(io(format!("start the proxy for {variable}")))
        };
        let proxies = application.proxies.iter().map(start).collect::<Result<_, _>>()?;
        Ok(Self { application, ports, proxies, proxy_state })
    }

    /// Passes the arguments, the environment and the working directory of the program to its command.
    pub(crate) fn configure(&self, command: &mut Command) {
        let Application { arguments, variables, proxies, directory, .. } = &self.application;
        command
            .args(arguments)
            .envs(self.ports().map(|(variable, address)| (variable, address.port().to_string())))
            .envs(variables.iter().cloned())
            .envs(proxies.iter().zip(&self.proxies).map(|((variable, _), proxy)| (variable, &proxy.location)));
        if let Some(directory) = directory {
            command.current_dir(directory);
        }
    }

    /// Returns the address of each port, with its environment variable.
    pub(crate) fn ports(&self) -> impl Iterator<Item = (&str, SocketAddr)> {
        self.application.ports.iter().zip(&self.ports).map(|(variable, port)| (variable.as_str(), port.address))
    }

    pub(crate) fn has_proxies(&self) -> bool {
        !self.proxies.is_empty()
    }

    /// Returns the environment variables of the proxies that have never had a connection.
    pub(crate) fn unused_proxies(&self) -> Vec<&str> {
        let proxies = self.application.proxies.iter().zip(&self.proxies);
        proxies.filter(|(_, proxy)| !proxy.is_used()).map(|((variable, _), _)| variable.as_str()).collect()
    }

    /// Returns a port at which the program does not accept connections.
    pub(crate) async fn closed_port(&self) -> Option<SocketAddr> {
        for port in &self.ports {
            if TcpStream::connect(port.address).await.is_err() {
                return Some(port.address);
            }
        }
        None
    }
}
