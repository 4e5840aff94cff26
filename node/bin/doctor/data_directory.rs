//! The checks of `tenure doctor` for the data directory: its owner, its mode, and the format of the data in it.

use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;
use tenure_actors::store::{StoreError, StoredLog, inspect};

use super::finding::{Finding, FindingLevel};

/// The state of a data directory.
#[derive(Debug)]
pub(super) struct DirectoryState {
    path: PathBuf,
    /// `None` if the directory does not exist yet.
    owner: io::Result<Option<DirectoryOwner>>,
    contents: Result<StoredLog, StoreError>,
}

/// The owner and the mode of a directory.
#[derive(Clone, Copy, Debug)]
struct DirectoryOwner {
    /// The id of the user that runs the node: normally the owner of the directory.
    user: u32,
    mode: u32,
    is_directory: bool,
    /// True if the directory belongs to root, and its group may write. This is how a container gets a volume.
    is_volume: bool,
    /// The owner of a file in the directory, if it is another user.
    foreign_owner: Option<u32>,
}

impl DirectoryOwner {
    /// The first argument has the owner and the mode of the directory. `files` has the owners of the files in it, and
    /// `caller` is the user who runs this command.
    fn new((user, mode): (u32, u32), is_directory: bool, files: &[u32], caller: u32) -> Self {
        let may_group_write = mode & 0o020 != 0;
        let is_volume = user == 0 && may_group_write;
        // A volume belongs to root, so the node's user is taken from the files in it, or else is the caller.
        let user = if is_volume { files.iter().copied().find(|owner| *owner != 0).unwrap_or(caller) } else { user };
        let foreign_owner = files.iter().copied().find(|owner| *owner != user);
        Self { user, mode: mode & 0o777, is_directory, is_volume, foreign_owner }
    }
}

impl DirectoryState {
    /// Reads the state of the directory, and changes nothing.
    pub(super) fn read(path: &Path) -> Self {
        Self { path: path.to_owned(), owner: owner(path), contents: inspect(path) }
    }

    /// Returns false if the directory certainly does not exist.
    pub(super) fn exists(&self) -> bool {
        !matches!(self.owner, Ok(None))
    }

    /// Judges the state. `is_running` is true if a node listens at the address of this directory's node.
    pub(super) fn judge(&self, is_running: bool) -> Vec<Finding> {
        let path = self.path.display().to_string();
        let mut findings = match &self.owner {
            Ok(None) => Vec::new(),
            Ok(Some(owner)) if !owner.is_directory => {
                let file =
                    Finding::new(FindingLevel::Fault, "folder", &path, "not a directory").should_be("a directory");
                return vec![file.remedy("choose another directory with --data")];
            }
            Ok(Some(owner)) => judge_owner(&path, *owner, geteuid().as_raw()),
            Err(error) => {
                let unreadable =
                    Finding::new(FindingLevel::Fault, "folder", &path, error.to_string()).should_be("readable");
                return vec![unreadable.remedy("run this command as the user of the node")];
            }
        };
        findings.push(judge_contents(&path, &self.contents, is_running));
        findings
    }
}

fn owner(path: &Path) -> io::Result<Option<DirectoryOwner>> {
    let folder = match std::fs::metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        other => other?,
    };
    let files = std::fs::read_dir(path).into_iter().flatten().flatten().take(FILES_MAX);
    let files = files.filter(|file| file.file_name() != LOST_AND_FOUND).filter_map(|file| file.metadata().ok());
    let owners: Vec<u32> = files.map(|file| file.uid()).collect();
    Ok(Some(DirectoryOwner::new((folder.uid(), folder.mode()), folder.is_dir(), &owners, geteuid().as_raw())))
}

/// Judges the owner and the mode. `user` is the user who runs this command.
fn judge_owner(path: &str, owner: DirectoryOwner, user: u32) -> Vec<Finding> {
    let DirectoryOwner { user: node_user, mode, .. } = owner;
    let (level, value, wanted, remedy) = match owner.foreign_owner {
        Some(foreign_owner) => {
            let value = format!("user {node_user}, but some files in it belong to user {foreign_owner}");
            // Typically the node runs as a service user, and a command that root ran has left some files. So the proper
            // owner is the one that is not root.
            let service = if node_user == 0 { foreign_owner } else { node_user };
            (FindingLevel::Warning, value, service, format!("`chown -R {service} {path}`"))
        }
        None if node_user != user => (
            FindingLevel::Note,
            format!("user {node_user}"),
            user,
            format!("run the node and this command as user {node_user}"),
        ),
        None => (FindingLevel::Ok, format!("user {node_user}"), node_user, String::new()),
    };
    let owner_finding =
        Finding::new(level, "owner", format!("owner of {path}"), value).should_be(format!("user {wanted}"));
    // The node's files are private, so the directory may be readable. In a volume, the node writes through the group's
    // permissions. Permissions for other users are only a note there, because other users seldom have access to it.
    let (forbidden_bits, worst, wanted) =
        if owner.is_volume { (0o002, FindingLevel::Note, "770") } else { (0o022, FindingLevel::Warning, "700") };
    let level = if mode & forbidden_bits == 0 { FindingLevel::Ok } else { worst };
    let mode_finding = Finding::new(level, "mode", format!("mode of {path}"), format!("{mode:03o}"))
        .should_be(format!("{wanted}, so that no other user replaces the data"))
        .remedy(format!("`chmod {wanted} {path}`"));
    vec![owner_finding.remedy(remedy), mode_finding]
}

fn judge_contents(path: &str, contents: &Result<StoredLog, StoreError>, is_running: bool) -> Finding {
    let (level, value, remedy) = match contents {
        Ok(StoredLog::Nothing) => (FindingLevel::Ok, "none yet".to_owned(), ""),
        Ok(StoredLog::Format(format)) => (FindingLevel::Ok, format!("format {format}"), ""),
        Ok(StoredLog::Unknown) => {
            (FindingLevel::Ok, "not closed cleanly; the node checks it at the next start".to_owned(), "")
        }
        Err(error @ StoreError::InUse { .. }) => {
            let level = if is_running { FindingLevel::Ok } else { FindingLevel::Note };
            (level, error.to_string(), "stop that process before you start another node, or choose another --data")
        }
        Err(error @ (StoreError::Format { .. } | StoreError::Engine { .. })) => {
            (FindingLevel::Fault, error.to_string(), "use the release that wrote the data, or a later release")
        }
        Err(error @ StoreError::Corrupt { .. }) => {
            (FindingLevel::Fault, error.to_string(), "`tenure node recover --dry-run` shows what can be read")
        }
        Err(error) => (FindingLevel::Fault, error.to_string(), "run this command as the user of the node"),
    };
    Finding::new(level, "data", format!("data in {path}"), value).remedy(remedy)
}

/// A directory at the top of a file system. It belongs to root, and does not count as a file of another user.
const LOST_AND_FOUND: &str = "lost+found";

/// Number of files in the directory whose owner is read.
const FILES_MAX: usize = 1000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_folder_belongs_to_the_user_of_the_node_alone() {
        let good = DirectoryOwner::new((7, 0o40700), true, &[7, 7], 7);
        let levels = |owner| judge_owner("data", owner, 7).iter().map(|finding| finding.level).collect::<Vec<_>>();
        assert_eq!(levels(good), [FindingLevel::Ok, FindingLevel::Ok]);
        assert_eq!(levels(DirectoryOwner { mode: 0o755, ..good }), [FindingLevel::Ok, FindingLevel::Ok]);
        assert_eq!(levels(DirectoryOwner { mode: 0o775, ..good }), [FindingLevel::Ok, FindingLevel::Warning]);
        assert_eq!(levels(DirectoryOwner { user: 8, ..good }), [FindingLevel::Note, FindingLevel::Ok]);
        assert_eq!(
            levels(DirectoryOwner::new((7, 0o700), true, &[7, 0], 7)),
            [FindingLevel::Warning, FindingLevel::Ok]
        );
    }

    #[test]
    fn a_volume_of_root_is_in_order_if_the_group_of_the_node_can_write() {
        let levels = |mode, files: &[u32]| {
            let findings = judge_owner("data", DirectoryOwner::new((0, mode), true, files, 7), 7);
            findings.iter().map(|finding| finding.level).collect::<Vec<_>>()
        };
        assert_eq!(levels(0o42770, &[]), [FindingLevel::Ok, FindingLevel::Ok], "before the first start");
        assert_eq!(levels(0o42777, &[7, 7]), [FindingLevel::Ok, FindingLevel::Note]);
        assert_eq!(levels(0o42770, &[0, 7]), [FindingLevel::Warning, FindingLevel::Ok]);
        assert_eq!(levels(0o40755, &[7]), [FindingLevel::Warning, FindingLevel::Ok], "the node cannot write here");
    }

    #[test]
    fn the_folder_of_a_file_system_is_no_file_of_another_user() {
        let disk = tempfile::tempdir().unwrap();
        let lost = disk.path().join(LOST_AND_FOUND);
        std::fs::create_dir(&lost).unwrap();
        // Only root can give it away. For other users, this shows only that the owner is read.
        let _ = std::os::unix::fs::chown(&lost, Some(12_345), None);
        assert_eq!(owner(disk.path()).unwrap().unwrap().foreign_owner, None);
    }

    #[test]
    fn data_of_a_later_release_is_a_fault() {
        let level = |contents, is_running| judge_contents("data", &contents, is_running).level;
        assert_eq!(level(Ok(StoredLog::Format(6)), false), FindingLevel::Ok);
        assert_eq!(
            level(Err(StoreError::Format { path: PathBuf::new(), found: 99, known: 8 }), false),
            FindingLevel::Fault
        );
        let in_use = || Err(StoreError::InUse { path: PathBuf::new(), pid: Some(1) });
        assert_eq!([level(in_use(), true), level(in_use(), false)], [FindingLevel::Ok, FindingLevel::Note]);
    }

    #[test]
    fn a_file_is_no_folder() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let findings = DirectoryState::read(file.path()).judge(false);
        assert_eq!(findings.iter().map(|finding| finding.level).collect::<Vec<_>>(), [FindingLevel::Fault]);
        let missing = DirectoryState::read(&file.path().with_extension("missing")).judge(false);
        assert!(missing.iter().all(|finding| finding.level == FindingLevel::Ok), "{missing:?}");
    }
}
