//! The parts that all commands share: arguments, credentials, output, signals and exit codes.

pub mod context;
pub mod contexts;
pub mod credentials;
pub mod exit;
pub mod frame;
pub mod line_queue;
pub mod live_screen;
pub mod output;
pub mod parent;
pub mod printable;
pub(crate) mod progress_line;
pub mod question;
pub mod retry;
pub mod signals;
pub(crate) mod times;
pub mod value;
pub mod words;
