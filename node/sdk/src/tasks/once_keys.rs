//! Detects a once key that belongs to another kind of task.
//!
//! All kinds share their once keys, and a program may rely on that to start only one of several tasks. So such a
//! submission succeeds and is not fresh. Only the request for its result fails.

use protocol::TaskId;
use protocol::state::TaskSpec;

/// The once key and the kind of a submission.
#[derive(Clone, Debug)]
pub struct KeyUse {
    /// The once key.
    pub key: String,
    /// The submitted kind.
    pub kind: String,
}

impl KeyUse {
    /// Returns `None` for a task without a once key.
    #[must_use]
    pub fn of(spec: &TaskSpec) -> Option<Self> {
        Some(Self { key: spec.once_key.clone()?, kind: spec.kind.clone() })
    }

    /// Returns a message if the key has led to a task of another kind.
    #[must_use]
    pub fn conflict(&self, task: TaskId, found: &str) -> Option<String> {
        let Self { key, kind } = self;
        (kind != found)
            .then(|| format!("the once key `{key}` belongs to {task} of the kind `{found}`, so `{kind}` does not run"))
    }
}
