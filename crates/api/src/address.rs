//! Addresses of the form `host:port`, as users write them.

use std::net::{Ipv6Addr, SocketAddr};

/// Returns an error message if the text is not `host:port`. The host is not looked up.
pub fn check(text: &str) -> Result<(), String> {
    let (host, port) = match text.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') || (host.starts_with('[') && host.ends_with(']')) => (host, port),
        _ if text.parse::<Ipv6Addr>().is_ok() => {
            return Err("an IPv6 address needs brackets and a port, as in [::1]:7400".into());
        }
        _ => return Err("it has no port".into()),
    };
    if host.is_empty() {
        return Err("it has no host".into());
    }
    match port.parse::<u16>() {
        Ok(1..) => Ok(()),
        Ok(0) | Err(_) => Err(format!("`{}` is not a port; use a number from 1 to 65535", port.escape_debug())),
    }
}

/// Returns an error if a node cannot have this address. In addition to [`check`], it allows port 0, which stands for a
/// free one, and IPv6 addresses without brackets.
pub(crate) fn check_own(text: &str) -> Result<(), String> {
    let (host, port) = text.rsplit_once(':').unwrap_or_default();
    // The name of a network interface may follow after `%`.
    let is_unbracketed_ipv6 = host.split('%').next().is_some_and(|host| host.parse::<Ipv6Addr>().is_ok());
    match text.strip_suffix(":0") {
        _ if is_unbracketed_ipv6 && port.parse::<u16>().is_ok() => Ok(()),
        // `check` refuses port 0, so check the host with a valid port.
        Some(host) => check(&format!("{host}:1")),
        None => check(text),
    }
}

/// Returns the address with another port if its own is 0.
pub fn with_port(addr: SocketAddr, port: u16) -> SocketAddr {
    if addr.port() == 0 { SocketAddr::new(addr.ip(), port) } else { addr }
}

/// Returns the HTTP address that other nodes are told: `given` (`--advertise-http`), or else the address at which the
/// server listens. A server that listens at all addresses is reached at the host of `link`, the node's address for
/// links.
pub fn advertised_http(listen: SocketAddr, given: Option<SocketAddr>, link: SocketAddr) -> SocketAddr {
    match given {
        Some(given) => with_port(given, listen.port()),
        None if listen.ip().is_unspecified() => SocketAddr::new(link.ip(), listen.port()),
        None => listen,
    }
}

/// Returns the host of `host:port`. An IPv6 address is returned without its brackets.
pub fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Returns true if the host is this machine.
pub fn is_local(host: &str) -> bool {
    let bare = host.trim_start_matches('[').trim_end_matches(']');
    bare.eq_ignore_ascii_case("localhost") || bare.parse::<std::net::IpAddr>().is_ok_and(|ip| ip.is_loopback())
}

/// The beginning of the address of a Unix socket.
pub const UNIX: &str = "unix:";

/// Hint for an invalid address.
pub const WRITE_ADDRESS: &str = "write HOST:PORT, for example 127.0.0.1:7400";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn others_are_told_an_http_address_that_they_can_reach() {
        let addr = |text: &str| -> SocketAddr { text.parse().unwrap() };
        let told = |listen, given: Option<&str>| {
            advertised_http(addr(listen), given.map(addr), addr("[2001:db8::7]:7400")).to_string()
        };
        assert_eq!(told("127.0.0.1:7480", None), "127.0.0.1:7480");
        assert_eq!(told("[::]:7480", None), "[2001:db8::7]:7480");
        assert_eq!(told("0.0.0.0:7480", Some("192.0.2.1:80")), "192.0.2.1:80");
        assert_eq!(told("0.0.0.0:7480", Some("192.0.2.1:0")), "192.0.2.1:7480");
    }

    #[test]
    fn an_address_has_a_host_and_a_port() {
        for right in ["127.0.0.1:7400", "localhost:1", "[::1]:65535", "a.b-c_d:80"] {
            assert_eq!(check(right), Ok(()), "{right}");
        }
        for (wrong, why) in [
            ("nonsense", "it has no port"),
            ("", "it has no port"),
            ("::1", "an IPv6 address needs brackets and a port, as in [::1]:7400"),
            ("::1:7400", "an IPv6 address needs brackets and a port, as in [::1]:7400"),
            ("[::1]", "it has no port"),
            (":7400", "it has no host"),
            ("host:", "`` is not a port; use a number from 1 to 65535"),
            ("host:0", "`0` is not a port; use a number from 1 to 65535"),
            ("host:99999", "`99999` is not a port; use a number from 1 to 65535"),
            ("host:http", "`http` is not a port; use a number from 1 to 65535"),
        ] {
            assert_eq!(check(wrong), Err(why.into()), "{wrong}");
        }
        for right in ["a:1", "a:0", "[::1]:0", "::1:7400", "fe80::1%lo:7400"] {
            assert_eq!(check_own(right), Ok(()), "{right}");
        }
        for wrong in ["nonsense", "", "::1", "[::1]", ":0", "a:", "a:99999"] {
            assert!(check_own(wrong).is_err(), "{wrong}");
        }
    }
}
