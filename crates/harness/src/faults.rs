//! The methods of `Processes` that inject faults: signals, lost disks and network partitions. `Processes` is a test
//! cluster whose nodes are child processes, and `index` is the position of a node in it. A node is *paused*, or frozen,
//! while it is stopped by SIGSTOP.
//!
//! A partition needs no firewall. Each node has a directory with one empty file for each peer that it must not reach,
//! named after that peer's port. The nodes of a test cluster read these directories themselves.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::error::{StartError, io};
use crate::processes::{Node, POLL, Processes};

impl Processes {
    /// Kills a node with SIGKILL, and waits until it has ended.
    pub fn kill(&mut self, index: usize) {
        // Dropping the child kills the process, and waits for it.
        (self.nodes[index].child, self.nodes[index].is_paused) = (None, false);
    }

    /// Kills all nodes with SIGKILL, before it waits for any of them.
    pub fn kill_all(&mut self) {
        let all: Vec<usize> = (0..self.nodes.len()).collect();
        self.kill_together(&all);
    }

    /// Kills these nodes with SIGKILL, before it waits for any of them.
    pub fn kill_together(&mut self, indexes: &[usize]) {
        for &index in indexes {
            self.signal(index, Signal::SIGKILL);
        }
        for &index in indexes {
            self.kill(index);
        }
    }

    /// Asks all nodes to shut down, and waits until they have ended. Kills the nodes that take longer than
    /// `timeout`. Returns true if all nodes ended successfully.
    pub async fn terminate(&mut self, timeout: Duration) -> bool {
        for index in 0..self.nodes.len() {
            // A frozen process gets the signal only when it continues.
            self.signal(index, Signal::SIGTERM);
            self.signal(index, Signal::SIGCONT);
        }
        let begin = Instant::now();
        while self.nodes.iter_mut().any(Node::is_alive) && begin.elapsed() < timeout {
            tokio::time::sleep(POLL).await;
        }
        let has_exited_cleanly = |node: &mut Node| {
            node.child.as_mut().is_none_or(|child| child.ended().is_some_and(|status| status.success()))
        };
        let all_exited_cleanly = self.nodes.iter_mut().all(has_exited_cleanly);
        self.kill_all();
        all_exited_cleanly
    }

    /// Freezes a node, whatever it is doing.
    pub fn pause(&mut self, index: usize) {
        self.signal(index, Signal::SIGSTOP);
        self.nodes[index].is_paused = self.nodes[index].child.is_some();
    }

    /// Continues a frozen node.
    pub fn resume(&mut self, index: usize) {
        self.signal(index, Signal::SIGCONT);
        self.nodes[index].is_paused = false;
    }

    /// Asks one node to shut down, and does not wait.
    pub fn ask_to_end(&mut self, index: usize) {
        self.signal(index, Signal::SIGTERM);
    }

    fn signal(&mut self, index: usize, signal: Signal) {
        if let Some(child) = &mut self.nodes[index].child {
            child.signal(signal);
        }
    }

    /// Asks a node to shut down, and waits until it has ended. Kills it after `timeout`, and then returns false.
    pub async fn shut_down(&mut self, index: usize, timeout: Duration) -> bool {
        self.ask_to_end(index);
        self.resume(index);
        let begin = Instant::now();
        while self.is_alive(index) && begin.elapsed() < timeout {
            tokio::time::sleep(POLL).await;
        }
        let has_ended = !self.is_alive(index);
        self.kill(index);
        has_ended
    }

    /// Kills a node and removes its data directory.
    ///
    /// # Errors
    ///
    /// If the directory cannot be removed.
    pub fn wipe(&mut self, index: usize) -> Result<(), StartError> {
        self.kill(index);
        remove(&self.data_directory(index))
    }

    /// Interrupts the network between these groups of nodes, in addition to earlier partitions. Nodes in no group, and
    /// clients, still reach all nodes.
    ///
    /// # Errors
    ///
    /// If the files that tell the nodes cannot be written.
    ///
    /// # Panics
    ///
    /// Without [`Settings::has_partitions`](crate::Settings::has_partitions).
    pub fn partition(&mut self, groups: &[&[usize]]) -> Result<(), StartError> {
        crate::chaos::pairs_across(groups).try_for_each(|pair| self.set_cut(pair, true).map(drop))
    }

    /// Interrupts or restores the network between two nodes. Returns true if it was interrupted before.
    pub(crate) fn set_cut(&mut self, (a, b): (usize, usize), is_cut: bool) -> Result<bool, StartError> {
        assert!(self.settings.has_partitions, "these nodes were started without partitions");
        let was_cut = self.nodes[a].unreachable.contains(&b);
        // Both directions get the same change, and only if there is one.
        for (one, other) in [(a, b), (b, a)].into_iter().filter(|_| is_cut != was_cut) {
            let directory = self.partition_directory(one);
            // `link` is the address at which the other node accepts links.
            let file = directory.join(self.link(other).port().to_string());
            if is_cut {
                let created = std::fs::create_dir_all(directory).and_then(|()| std::fs::write(&file, ""));
                created.map_err(io(format!("create {}", file.display())))?;
                self.nodes[one].unreachable.insert(other);
            } else {
                std::fs::remove_file(&file).map_err(io(format!("remove {}", file.display())))?;
                self.nodes[one].unreachable.remove(&other);
            }
        }
        Ok(was_cut)
    }

    /// Ends all partitions.
    ///
    /// # Errors
    ///
    /// If the files that tell the nodes cannot be removed.
    pub fn heal(&mut self) -> Result<(), StartError> {
        for index in 0..self.len() {
            if !std::mem::take(&mut self.nodes[index].unreachable).is_empty() {
                remove(&self.partition_directory(index))?;
            }
        }
        Ok(())
    }

    /// Returns true if a node is frozen.
    #[must_use]
    pub fn is_paused(&self, index: usize) -> bool {
        self.nodes[index].is_paused
    }

    /// Returns true if a node is stopped, frozen or partitioned from another one.
    pub(crate) fn has_fault(&self) -> bool {
        self.nodes.iter().any(|node| node.child.is_none() || node.is_paused || !node.unreachable.is_empty())
    }

    /// Ends all faults: heals the network, resumes frozen nodes, and restarts stopped ones. Does not wait for them.
    ///
    /// # Errors
    ///
    /// If a process cannot be started.
    pub fn recover(&mut self) -> Result<(), StartError> {
        self.heal()?;
        for index in 0..self.len() {
            if self.nodes[index].child.is_none() {
                self.restart(index)?;
            } else if self.is_paused(index) {
                self.resume(index);
            }
        }
        Ok(())
    }
}

fn remove(directory: &std::path::Path) -> Result<(), StartError> {
    match std::fs::remove_dir_all(directory) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(io(format!("remove {}", directory.display()))(error)),
        _ => Ok(()),
    }
}
