//! The ports and proxies of one process (a *copy*) of the user's program in a test cluster. The process gets their
//! addresses in environment variables.

use std::net::SocketAddr;
use std::process::Command;

use tokio::net::TcpStream;
use tokio::sync::watch;

use crate::error::{StartError, io};
use crate::proxy::{Proxy, ProxyState};
use crate::settings::Application;
use crate::{ReservedPort, reserve_ports};

/// The ports and proxies of one copy. They stay the same when it restarts.
#[derive(Debug)]
pub(crate) struct Wiring {
    application: Application,
    ports: Vec<ReservedPort>,
    proxies: Vec<Proxy>,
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
