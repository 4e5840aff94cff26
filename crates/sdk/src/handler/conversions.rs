//! The conversions between [`TaskError`] and the errors of applications.
//!
//! `?` must work on errors that are not `Send`, such as the error of `Mutex::lock`. So the general conversion starts
//! from `Box<dyn Error>`, and Rust's coherence rules allow no second one from `Box<dyn Error + Send + Sync>`.

use std::error::Error;
use std::{fmt, iter};

use crate::handler::task_error::TaskError;

impl<'a, E: Into<Box<dyn Error + 'a>>> From<E> for TaskError {
    fn from(error: E) -> Self {
        converted(&*error.into())
    }
}

impl TaskError {
    /// Converts a `Box<dyn Error + Send + Sync>`, as in `.map_err(TaskError::other)?`. For other error types, `?` alone
    /// is enough.
    #[must_use]
    pub fn other(error: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        converted(&*error.into())
    }
}

/// An error that a task or a step may return. The compiler infers `Via`, which keeps the implementations apart.
#[doc(hidden)]
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the error of a task or a step",
    note = "return a `TaskError`, an `anyhow::Error`, a boxed error, or a type that implements `Error`"
)]
pub trait IntoTaskError<Via> {
    /// Converts the error.
    fn into_task_error(self) -> TaskError;
}

impl<E: Into<TaskError>> IntoTaskError<TaskError> for E {
    fn into_task_error(self) -> TaskError {
        self.into()
    }
}

impl IntoTaskError<Self> for Box<dyn Error + Send + Sync> {
    fn into_task_error(self) -> TaskError {
        TaskError::other(self)
    }
}

/// Lets `?` put an error of ours that does not implement `Error` into the error types of applications.
macro_rules! wrappable {
    ($ours:ty) => {
        impl From<$ours> for anyhow::Error {
            fn from(error: $ours) -> Self {
                Self::new($crate::handler::conversions::Wrapper::new(error))
            }
        }

        impl From<$ours> for Box<dyn std::error::Error + Send + Sync> {
            fn from(error: $ours) -> Self {
                Box::new($crate::handler::conversions::Wrapper::new(error))
            }
        }
    };
}
pub(crate) use wrappable;

wrappable!(TaskError);

/// A [`TaskError`] as an `Error`. The `TaskError` itself is exposed as the wrapper's `source`. That lets `converted`
/// recover it from a chain of errors, in which only sources are `'static` and can be downcast.
#[derive(Debug)]
pub(crate) struct Wrapper(Original);

#[derive(Debug)]
struct Original(TaskError);

impl Wrapper {
    pub(crate) fn new(error: impl Into<TaskError>) -> Self {
        Self(Original(error.into()))
    }
}

impl fmt::Display for Wrapper {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.0.message())
    }
}

impl Error for Wrapper {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0)
    }
}

impl fmt::Display for Original {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.0.is_retryable() { "retryable" } else { "not retryable" })
    }
}

impl Error for Original {}

/// Returns the text of an error, followed by each cause that it does not quote itself.
pub(crate) fn text_with_causes(error: &dyn Error) -> String {
    let causes = causes(error).filter(|cause| !cause.is::<Original>()).map(ToString::to_string);
    causes.fold(error.to_string(), |text, cause| if text.contains(&cause) { text } else { format!("{text}: {cause}") })
}

/// Converts any error. If a [`TaskError`] is among its causes, the result is that error with the longer message.
fn converted(error: &dyn Error) -> TaskError {
    let message = text_with_causes(error);
    match causes(error).find_map(|cause| cause.downcast_ref()) {
        Some(Original(original)) => original.clone().with_message(message),
        None => TaskError::retry(message),
    }
}

fn causes(error: &dyn Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    iter::successors(error.source(), |&cause| cause.source()).take(CAUSES_MAX)
}

/// The number of causes that are read. A faulty error may be its own source.
const CAUSES_MAX: usize = 32;

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_types, reason = "applications use the locks of `std`")]

    use std::sync::Mutex;
    use std::time::Duration;

    use anyhow::anyhow;

    use super::*;

    #[test]
    fn a_message_has_each_cause_once() {
        let error = anyhow!("no such file").context("cannot read: no such file").context("cannot start");
        assert_eq!(TaskError::from(error).to_string(), "cannot start: cannot read: no such file");
    }

    #[test]
    fn texts_boxes_and_borrowing_errors_convert() {
        let expected = TaskError::retry("down");
        assert_eq!(TaskError::from("down"), expected);
        assert_eq!(TaskError::from(Box::<dyn Error>::from("down")), expected);
        assert_eq!(Box::<dyn Error + Send + Sync>::from("down").into_task_error(), expected);
        let mutex = Mutex::new(());
        let _held = mutex.lock().unwrap();
        assert!(TaskError::from(mutex.try_lock().unwrap_err()).is_retryable());
    }

    #[test]
    fn a_task_error_keeps_its_meaning_inside_another_error() {
        for original in [
            TaskError::stored("charge", "no".into()),
            TaskError::retry_after(Duration::from_secs(7), "no").with_output("half"),
            TaskError::pause("no"),
            TaskError::mistake("no"),
        ] {
            assert_eq!(TaskError::other(original.clone()), original);
            assert_eq!(TaskError::from(anyhow!(original.clone())), original);
            let back = TaskError::from(anyhow::Error::from(original.clone()).context("order 7"));
            assert_eq!((back.step(), back.fault()), (original.step(), original.fault()));
            assert_eq!(back, original.with_message("order 7: no".into()));
        }
    }
}
