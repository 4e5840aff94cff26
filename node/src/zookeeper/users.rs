//! The JAAS file with the users who may log in to the ZooKeeper port by SASL. It is reloaded when it changes.

use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use tenure_api::diagnostic::{Code, Diagnostic};
use tenure_api::parse;
use tenure_security::FileStamp;
use tenure_zookeeper::Input;
use tenure_zookeeper::jaas::Users;

use super::server::ZooKeeperServer;

/// The file, with the users that it had when it was opened.
#[derive(Debug)]
pub(super) struct UserFile {
    stamp: FileStamp,
    users: Users,
}

impl UserFile {
    pub(super) fn open(path: &Path) -> Result<Self, Diagnostic> {
        Ok(Self { stamp: FileStamp::new(path), users: read(path)? })
    }

    /// Gives the users to the gateway, and returns the task that does so again after each change.
    pub(super) fn follow(self, server: ZooKeeperServer) -> impl Future<Output = ()> {
        server.step(Input::Users(self.users));
        async move {
            loop {
                tokio::time::sleep(CHECK_INTERVAL).await;
                self.stamp.if_changed(|path| match read(path) {
                    Ok(users) => server.step(Input::Users(users)),
                    Err(error) => tracing::warn!("the old users stay in use: {}", error.message),
                });
            }
        }
    }
}

fn read(path: &Path) -> Result<Users, Diagnostic> {
    let unusable = |why: String| {
        Diagnostic::new(Code::Config, format!("cannot use {}: {why}", path.display()))
            .hint("--zookeeper-jaas needs a file like `Server { DigestLoginModule required user_ada=\"secret\"; };`")
    };
    let mut bytes = Vec::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(FILE_MAX).read_to_end(&mut bytes));
    read.map_err(|error| unusable(error.to_string()))?;
    String::from_utf8_lossy(&parse::text_of_file(&bytes)).parse().map_err(|why: &str| unusable(why.to_owned()))
}

/// The time between two checks of the file.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The number of bytes that are read of the file.
const FILE_MAX: u64 = 16 * 1024 * 1024;
