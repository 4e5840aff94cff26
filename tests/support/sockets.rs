//! The connections between the nodes as the kernel sees them, without asking the nodes.

use std::collections::{BTreeMap, BTreeSet};

use super::TestCluster;

/// Returns, for every node, the other nodes to which it has an established connection. One end of the connection must
/// be open in each of the two processes.
pub fn links(cluster: &TestCluster) -> Vec<BTreeSet<usize>> {
    let pids = (0..cluster.processes.len()).map(|index| cluster.processes.pid(index).expect("it runs"));
    links_between(&pids.collect::<Vec<u32>>())
}

/// Does the same for the processes with these ids.
pub fn links_between(pids: &[u32]) -> Vec<BTreeSet<usize>> {
    let nodes = 0..pids.len();
    let established = established();
    let ends: Vec<BTreeSet<Ends>> = pids
        .iter()
        .map(|&pid| sockets(pid).into_iter().filter_map(|inode| established.get(&inode).cloned()).collect())
        .collect();
    let is_linked =
        |a: usize, b: usize| ends[a].iter().any(|(local, remote)| ends[b].contains(&(remote.clone(), local.clone())));
    nodes.clone().map(|a| nodes.clone().filter(|&b| a != b && is_linked(a, b)).collect()).collect()
}

/// The local and the remote address of a connection, as the kernel writes them.
type Ends = (String, String);

/// Returns both addresses of every established IPv4 connection on this machine, by the inode of its socket.
fn established() -> BTreeMap<u64, Ends> {
    let table = std::fs::read_to_string("/proc/net/tcp").expect("Linux has it");
    let parse = |line: &str| {
        let words: Vec<&str> = line.split_whitespace().collect();
        let is_established = words.get(3) == Some(&"01");
        let inode = words.get(9)?.parse().ok()?;
        is_established.then(|| (inode, (words[1].to_owned(), words[2].to_owned())))
    };
    table.lines().filter_map(parse).collect()
}

/// Returns the inodes of the sockets that a process has open.
fn sockets(pid: u32) -> Vec<u64> {
    let files = std::fs::read_dir(format!("/proc/{pid}/fd")).expect("it is our own child");
    let parse = |name: std::path::PathBuf| name.to_str()?.strip_circumfix("socket:[", ']')?.parse().ok();
    files.filter_map(|file| parse(std::fs::read_link(file.ok()?.path()).ok()?)).collect()
}
