//! A worker that joins a cluster with a token.

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;

use super::{Running, command};

/// A machine that does not have the secret. Its node has the name `w1`.
pub struct Machine {
    pub folder: PathBuf,
}

impl Machine {
    /// Starts its node with these flags, in addition to those that it always has.
    pub fn start(&self, flags: &[&str]) -> Running {
        let data = format!("--data={}", self.folder.join("data").display());
        let always = ["node", "--cluster=test", "--listen=127.0.0.1:0", "--http=127.0.0.1:0", "--allow-exec", &data];
        let more = ["--profile=wan", "--label=name=w1", "--label=place=edge"];
        let log = File::options().append(true).create(true).open(self.log()).expect("the folder is there");
        let mut node = command(&[&always[..], &more, flags].concat(), &self.folder);
        let node = node.env_remove("TENURE_SECRET_FILE").stdout(Stdio::null()).stderr(log).spawn();
        Running(node.expect("the binary is there"))
    }

    pub fn log(&self) -> PathBuf {
        self.folder.join("log")
    }
}
