//! The CPU time and the memory that a command has used.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The CPU time and memory used by a command and all of its child processes. This is the field `usage` of the task's
/// output.
///
/// Only the command's own memory pages are counted, and each page is counted once. The page cache, swap and GPU memory
/// are not counted. A file is counted only if it is on a tmpfs, is newer than the command, and is mapped for writing. A
/// process that has called `setsid` is counted while its parent is running, or always if the task requests resources.
///
/// ```
/// use std::time::Duration;
/// use tenure::builtin::exec::Usage;
///
/// let usage = Usage::parse(br#"{"exit_code": 0, "usage": {"cpu_ms": 12}}"#).expect("it was measured");
/// assert_eq!((usage.cpu_time, usage.peak_memory), (Some(Duration::from_millis(12)), None));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "UsageText", into = "UsageText")]
#[non_exhaustive]
pub struct Usage {
    /// The total CPU time on all cores, in user and system mode.
    pub cpu_time: Option<Duration>,
    /// The highest resident memory that was sampled, in bytes. A very short command may exit before the first sample.
    pub peak_memory: Option<u64>,
    /// The memory limit in bytes, if the command was killed for exceeding it.
    pub exceeded_limit: Option<u64>,
}

impl Usage {
    /// Parses the output of an `exec` task. Returns `None` if nothing was measured, or if the bytes are not such an
    /// output.
    #[must_use]
    pub fn parse(output: &[u8]) -> Option<Self> {
        #[derive(Deserialize)]
        struct Output {
            usage: Option<Usage>,
        }
        serde_json::from_slice::<Output>(output).ok()?.usage.filter(|usage| !usage.is_empty())
    }

    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A [`Usage`] as JSON.
#[derive(Serialize, Deserialize)]
struct UsageText {
    #[serde(skip_serializing_if = "Option::is_none")]
    cpu_ms: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    peak_memory: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    exceeded_limit: Option<u64>,
}

impl From<UsageText> for Usage {
    fn from(UsageText { cpu_ms, peak_memory, exceeded_limit }: UsageText) -> Self {
        Self { cpu_time: cpu_ms.map(Duration::from_millis), peak_memory, exceeded_limit }
    }
}

impl From<Usage> for UsageText {
    fn from(Usage { cpu_time, peak_memory, exceeded_limit }: Usage) -> Self {
        Self { cpu_ms: cpu_time.and_then(|time| time.as_millis().try_into().ok()), peak_memory, exceeded_limit }
    }
}
