//! The parent of submitted tasks, and the header and environment variable that pass it to other programs.
//!
//! The parent is sent as a header, because clients add it to their requests automatically.

use std::fmt::Display;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use tenure_protocol::Fence;
use tenure_state::Parent;

use crate::parse;

/// The HTTP header with the task and the fencing token of the calling attempt, such as `t42:1337`.
pub const HEADER: &str = "tenure-parent";

/// The environment variable with the same content. `TENURE_FENCE` cannot be used for this: if the task's command runs
/// `tenure lock`, that variable holds the fencing token of the lock instead.
const VARIABLE: &str = "TENURE_PARENT";

/// Returns the environment variable for the command of an attempt.
pub fn variable(task: impl Display, fence: u64) -> (&'static str, String) {
    (VARIABLE, format!("{task}:{fence}"))
}

/// Returns the header for the attempt to which this process belongs, if there is one.
pub(crate) fn of_environment() -> Option<HeaderValue> {
    std::env::var(VARIABLE).ok()?.try_into().ok()
}

/// Returns the parent that the headers of a request name.
#[must_use]
pub fn of_headers(headers: &HeaderMap) -> Option<Parent> {
    let value = headers.get(const { HeaderName::from_static(HEADER) })?;
    let (task, fence) = value.to_str().ok()?.split_once(':')?;
    Some(Parent { task: parse::task(task).ok()?, fence: Fence(fence.parse().ok()?) })
}

#[cfg(test)]
// Adds the header to the OpenAPI description of an endpoint.
pub(crate) fn document(operation: &mut crate::openapi::OpenApiOperation<'_>) {
    let about = "The calling attempt as `TASK:FENCE`, such as `t42:1337`. An unknown attempt is ignored.";
    operation.header("Tenure-Parent", about);
}

#[cfg(test)]
mod tests {
    use tenure_protocol::TaskId;

    use super::*;

    #[test]
    fn only_a_task_with_a_fence_is_a_parent() {
        let read = |text: &str| {
            let mut headers = HeaderMap::new();
            headers.insert(HEADER, HeaderValue::from_str(text).unwrap());
            of_headers(&headers)
        };
        assert_eq!(read(&variable(TaskId(42), 7).1), Some(Parent { task: TaskId(42), fence: Fence(7) }));
        assert_eq!(["", "t42", "t42:", "42:7", "t42:7:1", "t42:-7"].map(read), [None; 6]);
    }
}
