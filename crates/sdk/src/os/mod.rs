//! The operating system: processes, threads, files and ports.

pub mod child_signal;
pub mod open_files;
pub mod ports;
pub mod process_watch;
pub mod service_thread;
