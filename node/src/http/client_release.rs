//! Refuses Tenure's own clients and workers if they are more than one release behind this node.
//!
//! The command line and the packages name their release in `User-Agent`, as in `tenure-python/0.12.0`. Any other
//! request passes, because the HTTP API is open to all programs. That includes the releases up to 0.11.0, which do not
//! name themselves.

use axum::http::{HeaderMap, header};
use tenure_api::diagnostic::{Code, Diagnostic};

/// Returns an error if the client that has sent these headers is too old.
pub(super) fn check(headers: &HeaderMap) -> Result<(), Diagnostic> {
    let agent = headers.get(header::USER_AGENT).and_then(|agent| agent.to_str().ok());
    agent.and_then(refusal).map_or(Ok(()), Err)
}

fn refusal(agent: &str) -> Option<Diagnostic> {
    let (product, release) = agent.split(' ').next()?.split_once('/')?;
    let client = match product {
        "tenure" => "the program `tenure`",
        "tenure-python" => "the Python package `tenure`",
        "tenure-node" => "the npm package `tenure`",
        _ => return None,
    };
    let mut numbers = release.split('.').map(|number| number.parse::<u32>().ok());
    let (major, minor) = (numbers.next()??, numbers.next()??);
    ((major, minor) < PREVIOUS_RELEASE).then(|| {
        let node = env!("CARGO_PKG_VERSION");
        Diagnostic::new(Code::Usage, format!("a client of release {major}.{minor} is too old for a node of {node}"))
            .hint(format!("upgrade {client} on the client's machine to release {node}"))
    })
}

/// The major and the minor number of the oldest release whose clients are served.
const PREVIOUS_RELEASE: (u32, u32) = (0, 11);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_own_client_before_the_previous_release_is_told_to_upgrade() {
        for agent in ["tenure/0.10.3", "tenure-node/0.10.0", "tenure-python/0.9.0 (CPython 3.14)"] {
            assert!(refusal(agent).is_some_and(|refusal| refusal.hint.unwrap().starts_with("upgrade ")), "{agent}");
        }
        let own = concat!("tenure/", env!("CARGO_PKG_VERSION"));
        for agent in [own, "tenure", "tenure/0.11.0", "tenure/1.0.0", "tenure/x", "tenure-go/0.1.0", "curl/0.1", ""] {
            assert_eq!(refusal(agent), None, "{agent}");
        }
    }
}
