//! The flags of a node for the ZooKeeper clients.

use std::path::PathBuf;
use std::time::Duration;

use tenure::ZooKeeperPort;
use tenure_api::parse;

/// The settings of the port.
#[derive(Clone, Debug, clap::Args)]
#[group(skip)]
pub(crate) struct Args {
    /// Serve ZooKeeper clients on this address, for example 127.0.0.1:2181
    #[arg(long, env = "TENURE_ZOOKEEPER", value_name = "ADDR")]
    pub(crate) zookeeper: Option<String>,
    /// Accept ZooKeeper clients only from these networks. Required unless --zookeeper is a loopback address, or every
    /// client must present a certificate or log in
    #[arg(long, env = "TENURE_ZOOKEEPER_ALLOW", value_delimiter = ',', value_name = "NETWORK,NETWORK,…")]
    zookeeper_allow: Vec<String>,
    /// Minimum session timeout granted to a ZooKeeper client
    #[arg(long, env = "TENURE_ZOOKEEPER_MIN_SESSION", value_parser = parse::duration, default_value = "4s", value_name = "TIME")]
    zookeeper_min_session: Duration,
    /// Maximum session timeout granted to a ZooKeeper client
    #[arg(long, env = "TENURE_ZOOKEEPER_MAX_SESSION", value_parser = parse::duration, default_value = "40s", value_name = "TIME")]
    zookeeper_max_session: Duration,
    /// Maximum size of a request and of a znode, up to 8MiB; corresponds to jute.maxbuffer on a ZooKeeper server
    #[arg(long, env = "TENURE_ZOOKEEPER_MAX_REQUEST", value_parser = parse::size, default_value = "1048575", value_name = "SIZE")]
    zookeeper_max_request: u64,
    /// Maximum size of the response to a ZooKeeper read; a read with a larger response fails
    #[arg(long, env = "TENURE_ZOOKEEPER_MAX_REPLY", value_parser = parse::size, default_value = "256MiB", value_name = "SIZE")]
    zookeeper_max_reply: u64,
    /// Use TLS for ZooKeeper clients, by default with this node's certificate [default: required if
    /// --zookeeper-tls-cert or --zookeeper-tls-ca is set, otherwise off]
    #[arg(long, env = "TENURE_ZOOKEEPER_TLS", value_enum, value_name = "NEED")]
    zookeeper_tls: Option<Need>,
    /// Certificate to present to ZooKeeper clients, in place of this node's certificate
    #[arg(long, env = "TENURE_ZOOKEEPER_TLS_CERT", requires = "zookeeper_tls_key", value_name = "FILE")]
    zookeeper_tls_cert: Option<PathBuf>,
    /// Private key for --zookeeper-tls-cert
    #[arg(long, env = "TENURE_ZOOKEEPER_TLS_KEY", requires = "zookeeper_tls_cert", value_name = "FILE")]
    zookeeper_tls_key: Option<PathBuf>,
    /// CA certificate with which the certificates of ZooKeeper clients are verified
    #[arg(long, env = "TENURE_ZOOKEEPER_TLS_CA", value_name = "FILE")]
    zookeeper_tls_ca: Option<PathBuf>,
    /// Ask ZooKeeper clients for a certificate [default: required if --zookeeper-tls-ca is set]
    #[arg(long, env = "TENURE_ZOOKEEPER_CLIENT_CERT", value_enum, requires = "zookeeper_tls_ca", value_name = "NEED")]
    zookeeper_client_cert: Option<Need>,
    /// JAAS file in ZooKeeper's format; its `Server` section lists the users who can log in with SASL
    #[arg(long, env = "TENURE_ZOOKEEPER_JAAS", value_name = "FILE")]
    zookeeper_jaas: Option<PathBuf>,
    /// Serve only ZooKeeper clients that log in with SASL
    #[arg(long, env = "TENURE_ZOOKEEPER_REQUIRE_SASL")]
    pub(super) zookeeper_require_sasl: bool,
    /// Superuser that bypasses all ACLs: sasl:NAME, x509:SUBJECT or digest:USER:HASH
    #[arg(long, env = "TENURE_ZOOKEEPER_SUPER", hide_env_values = true, value_name = "IDENTITY")]
    zookeeper_super: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Need {
    /// Clients without it are refused
    Required,
    /// Clients without it are accepted too
    Optional,
}

impl Args {
    /// Returns the settings, if the node has the port.
    pub(super) fn settings(self) -> Option<ZooKeeperPort> {
        let size = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let mut port = ZooKeeperPort::at(self.zookeeper?)
            .session_timeouts(self.zookeeper_min_session, self.zookeeper_max_session)
            .max_request(size(self.zookeeper_max_request))
            .max_reply(size(self.zookeeper_max_reply));
        port = self.zookeeper_allow.iter().flat_map(|networks| parse::list(networks)).fold(port, ZooKeeperPort::allow);
        port = match self.zookeeper_tls {
            Some(Need::Required) => port.tls(),
            Some(Need::Optional) => port.optional_tls(),
            None => port,
        };
        if let Some((certificate, key)) = self.zookeeper_tls_cert.zip(self.zookeeper_tls_key) {
            port = port.certificate(certificate, key);
        }
        if self.zookeeper_client_cert == Some(Need::Optional) {
            port = port.optional_client_certificates();
        }
        if self.zookeeper_require_sasl {
            port = port.require_sasl();
        }
        port = self.zookeeper_tls_ca.into_iter().fold(port, ZooKeeperPort::client_authority);
        port = self.zookeeper_jaas.into_iter().fold(port, ZooKeeperPort::jaas_file);
        Some(self.zookeeper_super.into_iter().fold(port, ZooKeeperPort::super_user))
    }
}
