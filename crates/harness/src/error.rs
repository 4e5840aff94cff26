//! The reasons why a cluster or one of its nodes does not start.

use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};

/// The reason why a cluster did not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A call to the operating system failed.
    #[error("{what}: {error}")]
    Io {
        /// The action that failed.
        what: String,
        /// The error of the operating system.
        error: std::io::Error,
    },
    /// A node ended before it was ready.
    #[error("{label} ended before it was ready ({status})")]
    Ended {
        /// The name of the node.
        label: String,
        /// The exit status of the node.
        status: String,
        /// The last lines that the node printed.
        log: Vec<String>,
    },
    /// A node was not ready in time.
    #[error("{label} is not ready after {waited:?}")]
    NotReady {
        /// The name of the node.
        label: String,
        /// The time that the node had.
        waited: Duration,
        /// The last lines that the node printed, and its own report about its readiness.
        log: Vec<String>,
    },
}

impl From<StartError> for Diagnostic {
    fn from(error: StartError) -> Self {
        let diagnostic = Self::new(Code::Fatal, error.to_string());
        match error {
            StartError::Io { .. } => diagnostic,
            StartError::Ended { log, .. } | StartError::NotReady { log, .. } => {
                log.into_iter().fold(diagnostic, Self::cause)
            }
        }
    }
}

/// Adds the failed action to an error of the operating system.
pub(crate) fn io(what: impl Into<String>) -> impl FnOnce(std::io::Error) -> StartError {
    let what = what.into();
    move |error| StartError::Io { what: format!("cannot {what}"), error }
}
