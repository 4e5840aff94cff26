//! Tests of the files of tasks: outputs, logs and the history.

mod copies;
mod disk;
mod erasure;
mod history;
mod leaving;
mod logs;
mod store;
