//! Reads two facts about this machine from the kernel's text files: the type of the file system under a path, and the
//! memory limit of the control groups (cgroups) around a process.

use std::path::Path;

use super::field;

/// Returns the name of the file system that holds `path`. `mounts` is the content of `/proc/self/mountinfo`.
pub(super) fn file_system<'a>(mounts: &'a str, path: &Path) -> Option<&'a str> {
    let mount = |line: &'a str| {
        // A line looks like `22 1 8:1 / /srv rw - ext4 /dev/sda1 rw`. The fifth field is the mount point, and the type
        // of the file system follows the dash.
        let (mount_fields, file_system_fields) = line.split_once(" - ")?;
        // Blanks in the path are written as octal numbers.
        let mount_point = mount_fields.split(' ').nth(4)?.replace("\\040", " ");
        path.starts_with(&mount_point).then_some((mount_point.len(), file_system_fields.split(' ').next()?))
    };
    // The longest mount point is the innermost one. Of several mounts at the same point, the last one is visible.
    mounts.lines().filter_map(mount).max_by_key(|(length, _)| *length).map(|(_, name)| name)
}

/// Returns the lowest memory limit of the control groups around a process, in bytes. `root` is the directory of all
/// control groups, and `own` is the content of `/proc/PID/cgroup`.
pub(super) fn group_limit(root: &Path, own: &str) -> Option<u64> {
    let limits = own.lines().filter_map(|line| {
        // A line has the form `ID:CONTROLLERS:PATH`. The limits of a group's ancestors apply, too.
        let mut parts = line.splitn(3, ':').skip(1);
        let (controllers, path) = (parts.next()?, parts.next()?.trim_start_matches('/'));
        // Version 2 has one hierarchy for all controllers, and does not name them.
        let (root, limits) = match controllers {
            "" => (root.to_owned(), LIMITS_V2),
            "memory" => (root.join("memory"), LIMITS_V1),
            _ => return None,
        };
        let groups = Path::new(path).ancestors().map(|directory| root.join(directory));
        groups.flat_map(|group| limits.map(|(file, name)| read_limit(&group.join(file), name))).flatten().min()
    });
    limits.min()
}

/// Reads a limit. A group without one has the word `max`.
fn read_limit(file: &Path, name: &str) -> Option<u64> {
    field(&std::fs::read_to_string(file).ok()?, name)?.parse().ok()
}

/// The files with limits in cgroup version 1, each with the name that precedes the number in the file. `memory.stat`
/// includes the limits of parent groups that a container hides.
const LIMITS_V1: [(&str, &str); 2] = [("memory.limit_in_bytes", ""), ("memory.stat", "hierarchical_memory_limit")];

/// The files with limits in cgroup version 2. Above `memory.high`, the kernel throttles a group.
const LIMITS_V2: [(&str, &str); 2] = [("memory.max", ""), ("memory.high", "")];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_innermost_and_last_mount_holds_a_directory() {
        let mounts = "22 1 8:1 / / rw - ext4 /dev/sda1 rw\n\
                      23 22 0:5 / /srv rw shared:3 - xfs /dev/sdb rw\n\
                      24 22 0:6 / /srv rw - nfs4 host:/srv rw\n\
                      25 22 0:7 / /my\\040disk rw - tmpfs tmpfs rw\n";
        for (path, name) in [("/var", "ext4"), ("/srv/a/b", "nfs4"), ("/srvice", "ext4"), ("/my disk/a", "tmpfs")] {
            assert_eq!(file_system(mounts, Path::new(path)), Some(name), "{path}");
        }
        assert_eq!(file_system("", Path::new("/")), None);
    }

    #[test]
    fn the_narrowest_control_group_counts() {
        let root = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
        };
        write("a/memory.max", "2000\n");
        write("a/b/memory.max", "max\n");
        write("memory/c/memory.limit_in_bytes", "1000\n");
        assert_eq!(group_limit(root.path(), "0::/a/b\n"), Some(2000));
        assert_eq!(group_limit(root.path(), "4:cpu:/c\n3:memory:/c\n0::/a/b\n"), Some(1000));
        assert_eq!(group_limit(root.path(), "0::/elsewhere\n"), None);
        write("a/b/memory.high", "1500\n");
        write("memory/memory.stat", "cache 1\nhierarchical_memory_limit 700\n");
        assert_eq!(group_limit(root.path(), "0::/a/b\n"), Some(1500));
        assert_eq!(group_limit(root.path(), "3:memory:/hidden/parent\n"), Some(700));
    }
}
